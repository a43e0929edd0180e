//! The simulated controller's and hosts' responses to requests for changes. They are found by comparison, because tests
//! change the world directly.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_api::{ChangeScope, ExpandedFormation, Job, JobState, JobUuid, SchedulerChange};
use host_api::{ActiveJob, ChangedJobs, JobJournal};
use kit_clock::Mono;
use kit_ids::{AppId, HostId};

use super::handle::Simulated;
use super::world::World;
use crate::cluster::Unavailable;
use crate::mirror::{AppRecords, ControllerMirror};
use crate::round::Scheduler;
use crate::scope::Scope;

#[derive(Debug, Default)]
pub(super) struct Feeds {
    /// The active formations of further apps.
    pub(super) other_formations: Vec<ExpandedFormation>,
    /// The controller refuses the records of this job.
    pub(super) refused_job: Option<JobUuid>,
    /// The controller refuses all records, as it does for an app that its database lacks.
    pub(super) refuses_records: bool,
    /// Requests for changes fail while another one is in progress.
    pub(super) is_overloaded: bool,
    pub(super) is_reading: bool,
    /// This many of the next requests for changes get no response.
    pub(super) hanging_reads: u32,
    /// The records of each transaction.
    pub(super) transactions: Vec<Vec<Job>>,
    apps: BTreeMap<Option<AppId>, AppRecords>,
    /// Every change of an app, in order. A cursor is a position in it.
    log: Vec<Option<AppId>>,
    hosts: BTreeMap<HostId, JobJournal<ActiveJob>>,
}

fn by_app(complete: Vec<SchedulerChange>) -> BTreeMap<Option<AppId>, AppRecords> {
    let mut mirror = ControllerMirror::default();
    mirror.apply(complete, Mono::ZERO).expect("a complete list");
    mirror.apps
}

impl World {
    fn complete_changes(&self) -> Vec<SchedulerChange> {
        let formations = [self.active(), self.feeds.other_formations.clone()].concat();
        let jobs = self.recorded.values().filter(|job| job.state.is_some_and(JobState::is_active));
        let mut changes = vec![SchedulerChange::Scope(ChangeScope::default())];
        changes.extend(formations.into_iter().map(Box::new).map(SchedulerChange::Formation));
        changes.extend(jobs.cloned().map(Box::new).map(SchedulerChange::Job));
        changes
            .extend(self.listed_volumes().into_iter().map(Box::new).map(SchedulerChange::Volume));
        changes
    }

    pub(super) fn changes(&mut self, since: &str, all: bool) -> Vec<SchedulerChange> {
        let complete = self.complete_changes();
        let current = by_app(complete.clone());
        let Feeds { apps: before, log, .. } = &mut self.feeds;
        let apps = current.keys().chain(before.keys());
        log.extend(apps.filter(|app| current.get(*app) != before.get(*app)).cloned());
        *before = current;
        let epoch = format!("{}/", self.database_epoch);
        let since = since.strip_prefix(&epoch).and_then(|at| at.parse::<usize>().ok());
        let changed: Option<Vec<AppId>> = since.and_then(|at| log[at..].iter().cloned().collect());
        let has_changed = |app: Option<&AppId>| {
            changed.as_ref().is_none_or(|changed| app.is_some_and(|app| changed.contains(app)))
        };
        let changes = complete.into_iter().filter_map(|change| match change {
            SchedulerChange::Scope(_) => Some(SchedulerChange::Scope(ChangeScope {
                cursor: format!("{epoch}{}", log.len()),
                apps: changed.clone().filter(|_| !all),
            })),
            SchedulerChange::Formation(mut it) if !has_changed(it.app.as_ref()?.id.as_ref()) => {
                let id = it.release.take()?.id;
                it.release = Some(controller_api::Release { id, ..Default::default() });
                it.artifacts.clear();
                all.then_some(SchedulerChange::KnownFormation(it))
            }
            SchedulerChange::Job(job) if !all && !has_changed(job.app.as_ref()) => None,
            SchedulerChange::Volume(volume) if !all && !has_changed(volume.app.as_ref()) => None,
            SchedulerChange::Formation(_)
            | SchedulerChange::KnownFormation(_)
            | SchedulerChange::Job(_)
            | SchedulerChange::Volume(_) => Some(change),
        });
        changes.collect()
    }

    pub(super) fn changed_jobs(&mut self, host: &HostId, since: &str) -> ChangedJobs {
        let jobs = self.hosts[host].listed_jobs();
        let journal = self.feeds.hosts.entry(host.clone()).or_insert_with(|| JobJournal::new(1));
        let mut changes =
            journal.changes(jobs.into_iter().map(Arc::new).collect(), |job| job, since);
        if self.hosts[host].daemon.broken_rule
            == Some(super::invariants::BrokenRule::ExitIsNoChange)
        {
            changes.jobs.retain(|active| !active.status.has_ended());
        }
        changes
    }

    /// One transaction of the controller.
    pub(super) fn store_records(&mut self, jobs: &[Job]) -> Result<(), Unavailable> {
        if self.feeds.refuses_records || jobs.iter().any(|job| job.uuid == self.feeds.refused_job) {
            return Err(Unavailable("invalid record".to_owned()));
        }
        for job in jobs {
            self.note_completion(job);
            let uuid = job.uuid.as_ref().map(ToString::to_string).unwrap_or_default();
            let exited = self.recorded.get(&uuid);
            let exited =
                exited.filter(|it| it.state == Some(JobState::Down) && job.state == it.state);
            let updated_at = exited.and_then(|known| known.updated_at).or_else(|| self.now());
            self.recorded.insert(uuid, Job { updated_at, completed: false, ..job.clone() });
        }
        self.feeds.transactions.push(jobs.to_vec());
        Ok(())
    }
}

impl Simulated {
    /// Checks a cluster that has converged: the mirrors equal complete reads, and a round that covers all apps finds
    /// nothing that the others have missed.
    pub(super) async fn assert_view_is_current(&self, scheduler: &mut Scheduler<Self>) {
        self.round(scheduler).await;
        {
            let world = self.world();
            assert_eq!(scheduler.cache.controller.apps, by_app(world.complete_changes()));
            for (id, host) in world.hosts.iter().filter(|(_, host)| !host.unresponsive) {
                let (jobs, _) = scheduler.cache.hosts[id].mirror.select(&Scope::All);
                assert_eq!(jobs, host.listed_jobs(), "the jobs of {id}");
            }
        }
        let before = self.world().feeds.transactions.len();
        scheduler.cache.due = Scope::All;
        self.round(scheduler).await;
        assert_eq!(self.world().feeds.transactions[before..], [] as [Vec<Job>; 0]);
    }
}
