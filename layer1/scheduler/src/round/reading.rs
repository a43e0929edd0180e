//! The first half of a round: updates the mirrors of the controller and the hosts.

use std::time::Duration;

use controller_api::SchedulerChange;
use kit_clock::{Mono, Wall};
use tokio::time::{Instant, timeout};

use super::{Scheduler, no_answer};
use crate::cluster::{Cluster, Unavailable};
use crate::hosts;
use crate::view::{self, View};

/// The controller is read again if the hosts took longer than this, so that no plan follows outdated formations.
const MAX_READ_AGE: Duration = Duration::from_secs(1);

impl<C: Cluster> Scheduler<C> {
    /// How long the hosts may go unchecked while a round waits for the controller.
    pub(super) fn controller_timeout(&self) -> Duration {
        self.policy.lost_after / 6
    }

    /// Gets a fencing token and reads the cluster. `now` and `wall` advance while the controller is slow.
    pub(super) async fn read_view(
        &mut self,
        now: &mut Mono,
        wall: &mut Wall,
    ) -> Result<View, Unavailable> {
        // The token makes sure that no scheduler with an older plan changes what is read from here on.
        let token = timeout(self.controller_timeout(), self.cluster.acquire_token());
        if token.await.map_err(|_| no_answer())?? {
            // Another scheduler may have reported job states in the meantime.
            self.cache.reported.clear();
            self.cache.due = crate::scope::Scope::All;
        }
        self.read_controller(now, wall).await?;
        let read_at = Instant::now();
        hosts::query(&*self.cluster, &mut self.cache, &self.policy, *now).await?;
        if read_at.elapsed() > MAX_READ_AGE {
            self.read_controller(now, wall).await?;
        }
        let read = view::read(&*self.cluster, &mut self.cache, &self.policy, *now);
        timeout(self.policy.lost_after, read).await.map_err(|_| no_answer())?
    }

    /// Waits for the changes, and keeps replacing the jobs of lost hosts meanwhile.
    ///
    /// The first request continues, because the controller may only be slow. Others are tried beside it, because its
    /// connection may be to a host that is down.
    async fn read_controller(
        &mut self,
        now: &mut Mono,
        wall: &mut Wall,
    ) -> Result<(), Unavailable> {
        let cluster = self.cluster.clone();
        let cursor = self.cache.controller.cursor.clone();
        let all = self.cache.controller.is_full_read_due(*now);
        let mut first =
            std::pin::pin!(timeout(self.policy.lost_after, cluster.changes(&cursor, all)));
        let mut counted_until = Instant::now();
        let mut is_retry = false;
        let changes = loop {
            tokio::select! {
                biased;
                changes = &mut first => break changes.map_err(|_| no_answer())?,
                Ok(changes) = cluster.changes(&cursor, all), if is_retry => break Ok(changes),
                () = tokio::time::sleep(self.controller_timeout()) => is_retry = true,
            }
            let elapsed = std::mem::replace(&mut counted_until, Instant::now()).elapsed();
            *now = *now + elapsed;
            *wall = Wall::from_epoch(wall.since_epoch() + elapsed);
            self.round_without_controller(*now, *wall).await;
        };
        self.apply_changes(changes?, *now)
    }

    /// Reads the controller while another scheduler leads. If the controller is unavailable when this one becomes the
    /// leader, it knows what to start.
    pub(crate) async fn read_for_standby(&mut self, now: Mono) -> Result<(), Unavailable> {
        let mirror = &self.cache.controller;
        let changes = self.cluster.changes(&mirror.cursor, mirror.is_full_read_due(now));
        let changes = timeout(self.controller_timeout(), changes).await.map_err(|_| no_answer())?;
        self.apply_changes(changes?, now)
    }

    fn apply_changes(
        &mut self,
        changes: Vec<SchedulerChange>,
        now: Mono,
    ) -> Result<(), Unavailable> {
        let changed = self.cache.controller.apply(changes, now)?;
        self.cache.due.merge(changed);
        self.cache.last_view = None;
        Ok(())
    }
}
