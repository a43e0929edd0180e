//! A job with a restart policy and the successors that its host starts form a lineage. Only its last job counts.
//!
//! A job that awaits its restart stands for its successor, whose ID the host has chosen already: the planner, the
//! records and the volumes all use that ID.

use std::time::Duration;

use controller_api::JobState;
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_ids::JobId;

use crate::cache::{Cache, KnownHost};
use crate::records;
use crate::view::View;

/// The ID of the successor that a job awaits, or else its own.
pub(crate) fn current_id(active: &ActiveJob) -> &JobId {
    active.successor.as_ref().filter(|_| active.awaits_restart()).unwrap_or(&active.job.id)
}

/// Whether a job runs or awaits its restart.
pub(crate) fn is_live(active: &ActiveJob) -> bool {
    !active.status.has_ended() || active.awaits_restart()
}

/// Whether its host would start a successor, at least after a boot.
pub(crate) fn may_be_restarted(active: &ActiveJob) -> bool {
    is_live(active) && active.job.restart.is_some() && !active.force_stop
}

fn find<'a>(host: &'a KnownHost, id: &str) -> Option<&'a ActiveJob> {
    host.report.jobs.iter().find(|active| active.job.id.as_str() == id)
}

/// The last job of a lineage that its host lists.
pub(crate) fn last<'a>(host: &'a KnownHost, active: &'a ActiveJob) -> &'a ActiveJob {
    let next = |active: &&'a ActiveJob| find(host, active.successor.as_ref()?.as_str());
    let lineage = std::iter::successors(Some(active), next);
    lineage.take(host.report.jobs.len()).last().unwrap_or(active)
}

/// The IDs of a job and its predecessors, the latest first, as far as its host lists them.
pub(crate) fn ancestry<'a>(
    host: &'a KnownHost,
    active: &'a ActiveJob,
) -> impl Iterator<Item = JobId> {
    let previous = |active: &&'a ActiveJob| find(host, active.job.meta(META_PREDECESSOR)?);
    let listed = std::iter::successors(Some(active), previous).take(host.report.jobs.len());
    let earlier = listed.filter(|active| !active.job.resurrect);
    let earlier = earlier.filter_map(|active| active.job.meta(META_PREDECESSOR)?.parse().ok());
    [current_id(active).clone(), active.job.id.clone()].into_iter().chain(earlier)
}

/// The restart count of the successor that a job awaits, if that has to wait for a back-off.
pub(crate) fn backed_off_restarts(active: &ActiveJob) -> Option<u32> {
    let restarts = active.job.restart?.restarts;
    let next = host_job::backoff(restarts, records::ran_for(active), host_job::STABLE_AFTER);
    let is_delayed = next.delay > Duration::ZERO && active.restart_at? > active.ended_at;
    is_delayed.then_some(next.restarts)
}

/// Whether a job is to stop, and its host's last report does not show that it knows.
pub(crate) fn has_undelivered_stop(host: &KnownHost, view: &View, cache: &Cache) -> bool {
    let mut stopping = view.recorded.iter().filter(|(id, job)| {
        let is_stopping = job.state == Some(JobState::Stopping)
            || cache.reported.get(*id) == Some(&JobState::Stopping);
        is_stopping && !job.process_type.is_empty() && id.host_part() == host.info.id.as_str()
    });
    stopping.any(|(id, _)| {
        let listed = host.report.jobs.iter().find(|it| it.job.id == *id || current_id(it) == id);
        listed.is_none_or(|active| may_be_restarted(last(host, active)))
    })
}
