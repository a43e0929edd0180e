//! Moves jobs that keep failing to another host. The job is stopped, and its retry prefers any other host.

use std::collections::BTreeMap;

use super::Planner;
use crate::demand::ProcessDemand;
use crate::job_index::PlacedJob;
use crate::{Retry, StopReason, is_due_to_move};

/// A host to avoid is ranked as if it had this many jobs of the type.
const AVOIDED: u32 = u32::MAX / 2;

impl<'a> Planner<'a> {
    /// Stops the failing jobs that another host can take. Jobs with data stay.
    pub(super) fn move_failing(&mut self, demand: ProcessDemand<'a>, jobs: &[PlacedJob<'a>]) {
        for placed in jobs {
            let can_take = |number| number != placed.host && self.fits(demand, number);
            if self.snapshot.failing.contains(&placed.job.id)
                && !demand.process.keeps_data()
                && (0..self.fleet.len()).any(can_take)
            {
                self.stop(placed.job, StopReason::KeepsFailing);
            }
        }
    }

    /// Ranks the hosts last that these retries are due to leave.
    pub(super) fn avoid_failing_hosts(
        &self,
        retries: impl Iterator<Item = &'a Retry>,
        same_type: &mut BTreeMap<usize, u32>,
    ) {
        let moving = retries.filter(|retry| is_due_to_move(retry.restarts));
        let hosts = moving.filter_map(|retry| self.fleet.number(&retry.host));
        same_type.extend(hosts.map(|host| (host, AVOIDED)));
    }
}
