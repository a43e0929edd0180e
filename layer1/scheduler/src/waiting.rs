//! Records jobs that are wanted and have no host: each has the state `pending` and a reason, which `flynn ps`
//! shows. When a host is found, the job takes over such a record.

use std::collections::BTreeMap;

use controller_api::{Job, JobState, Timestamp};
use futures_util::StreamExt as _;
use kit_clock::{Mono, Wall};
use placement::{FormationKey, Plan, ProcessName, Unplaced};

use crate::cluster::Cluster;
use crate::records;
use crate::round::Scheduler;
use crate::view::View;

/// Most records for one process type, however many of its jobs wait.
const RECORDS_PER_TYPE: usize = 20;
/// Records written in one round; the next round continues.
const RECORDS_PER_ROUND: usize = 500;
/// How many records are written at a time.
const CONCURRENT_WRITES: usize = 16;

type TypeKey = (FormationKey, ProcessName);

impl<C: Cluster> Scheduler<C> {
    /// Updates the records of waiting jobs to the plan's unplaced jobs.
    pub(crate) async fn report_waiting(&self, view: &View, plan: &Plan, at: (Mono, Wall)) {
        let mut unplaced = BTreeMap::<TypeKey, Vec<&Unplaced>>::new();
        for one in &plan.unplaced {
            unplaced.entry((one.formation.clone(), one.process.clone())).or_default().push(one);
        }
        let none = Vec::new();
        let mut changes = Vec::new();
        for (key, records) in &view.waiting {
            let reasons = unplaced.remove(key).unwrap_or_default();
            changes.extend(self.changes(view, records, &reasons, at));
        }
        for reasons in unplaced.values() {
            changes.extend(self.changes(view, &none, reasons, at));
        }
        changes.truncate(RECORDS_PER_ROUND);
        futures_util::stream::iter(changes)
            .for_each_concurrent(CONCURRENT_WRITES, |record| async move {
                if let Err(error) = self.cluster.record(&record).await {
                    tracing::warn!(%error, "cannot record why a job is pending, retrying");
                }
            })
            .await;
    }

    /// The records of one process type that have to be written: new ones, changed reasons, and the end of
    /// those that no longer wait.
    fn changes(
        &self,
        view: &View,
        records: &[Job],
        reasons: &[&Unplaced],
        at: (Mono, Wall),
    ) -> Vec<Job> {
        let mut records = records.iter();
        let mut changes = Vec::new();
        let reported = reasons.iter().filter(|one| !one.reason.is_transient());
        let reported =
            reported.flat_map(|one| (0..one.count).map(move |_| one)).take(RECORDS_PER_TYPE);
        for one in reported {
            let Some(formation) = view.formations.get(&one.formation) else { continue };
            let known = records.next();
            let uuid = known.and_then(|job| job.uuid.clone());
            let fresh = || self.cluster.fresh_name().to_string().parse().ok();
            let Some(uuid) = uuid.or_else(fresh) else { continue };
            let run_at = one.reason.until().map(|until| run_at(until, at));
            let record = Job { run_at, ..records::waiting(formation, one, &uuid) };
            if known.is_none_or(|known| known.host_error != record.host_error) {
                changes.push(record);
            }
        }
        // A job that waits only for another one to end is not recorded, and existing records are kept for it.
        let stopping = reasons.iter().filter(|one| one.reason.is_transient());
        let stopping: u32 = stopping.map(|one| one.count).sum();
        let over = records.skip(stopping as usize);
        changes.extend(over.map(|job| Job { state: Some(JobState::Down), ..job.clone() }));
        changes
    }
}

/// The time of the next try, as shown to users.
fn run_at(until: Mono, (now, wall): (Mono, Wall)) -> Timestamp {
    Timestamp::from(Wall::from_epoch(wall.since_epoch() + now.until(until)))
}
