//! Records the jobs that hosts start in place of exited ones.
//!
//! The last job of a lineage is recorded before the exit of its predecessor. From then on it is known like a job that
//! the scheduler ordered: it keeps the name, its completion reduces the count once, and a stop can be recorded for it.

use std::collections::BTreeMap;

use controller_api::{Job, JobState, JobUuid};
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_clock::{Mono, Wall};
use kit_ids::JobId;
use placement::{Retry, UnplacedReason};

use super::Scheduler;
use crate::cluster::Cluster;
use crate::view::View;
use crate::{lineage, records};

impl<C: Cluster> Scheduler<C> {
    /// Queues the first records of successors. It must precede the states of their predecessors.
    pub(super) fn collect_successors(&self, view: &mut View) {
        for host in self.responding_hosts() {
            let mut found = BTreeMap::<&JobId, Job>::new();
            for active in host.report.jobs.iter().filter(|active| active.successor.is_some()) {
                let known = view.recorded.get(&active.job.id);
                if known.is_none() && !active.awaits_restart() {
                    continue;
                }
                let last = lineage::last(host, active);
                let id = lineage::current_id(last);
                if *id != active.job.id
                    && !view.recorded.contains_key(id)
                    && self.cache.reported.get(id) != Some(&JobState::Down)
                    && (known.is_some() || !found.contains_key(id))
                {
                    found.extend(first_record(last, &active.job.id, known).map(|job| (id, job)));
                }
            }
            for (id, job) in found {
                view.recorded.insert(id.clone(), job.clone());
                view.unrecorded.push(job);
            }
        }
    }

    /// Hands the restarts that hosts have cancelled to the planner, with their back-off. Their records are not sent
    /// to the host like other pending ones, because the reason may be that the job no longer belongs there.
    pub(super) fn collect_cancelled_restarts(&mut self, view: &mut View, now: Mono, wall: Wall) {
        for (id, job) in &mut view.recorded {
            let is_awaited = matches!(job.state, Some(JobState::Pending | JobState::Stopping))
                && job.meta.contains_key(META_PREDECESSOR);
            let host = records::host_of(job).filter(|host| {
                is_awaited
                    && self.cache.hosts.get(host).is_some_and(|it| it.unresponsive_since.is_none())
                    && !self.cache.lists(id)
            });
            let Some((host, formation)) = host.zip(records::key_of(job)) else { continue };
            if let Some(run_at) = job.run_at.and_then(controller_api::Timestamp::wall) {
                let retry = Retry {
                    formation,
                    process: job.process_type.as_str().into(),
                    host,
                    restarts: job.restarts.unwrap_or(0).unsigned_abs(),
                    not_before: now + run_at.since_epoch().saturating_sub(wall.since_epoch()),
                };
                let is_known = |known: &Retry| {
                    *known == Retry { not_before: known.not_before, ..retry.clone() }
                };
                if !self.cache.retries.iter().any(is_known) {
                    self.cache.retries.push(retry);
                }
            }
            // Without this state, its removal would count as a crash.
            if job.state.replace(JobState::Stopping) == Some(JobState::Pending) {
                view.unrecorded.push(job.clone());
            }
        }
    }
}

/// The record of `last`, or of the successor that it awaits. `known` is the record of its `ancestor`.
fn first_record(last: &ActiveJob, ancestor: &JobId, known: Option<&Job>) -> Option<Job> {
    let mut job = records::record_of(last, &records::owner(&last.job)?, None, JobState::Starting)?;
    job.meta.insert(META_PREDECESSOR.to_owned(), ancestor.to_string());
    job.exit_status = None;
    job.host_error = None;
    if last.awaits_restart() {
        job.id = None;
        job.uuid = Some(JobUuid::try_from(lineage::current_id(last)).ok()?);
        job.state = Some(JobState::Pending);
        if let Some(restarts) = lineage::backed_off_restarts(last) {
            let reason = UnplacedReason::BackingOff { restarts, until: Mono::ZERO };
            job.host_error = Some(reason.to_string());
            job.restarts = records::restart_count(restarts);
            job.run_at = last.restart_at;
        }
    }
    if let Some(known) = known {
        job.name.clone_from(&known.name);
        if known.state == Some(JobState::Stopping) {
            job.state = known.state;
        }
    }
    Some(job)
}
