//! The slots of a queue's workers, of which one team can occupy only a share. The queue's claim skips the teams that
//! have used theirs, so a team with slow work delays only itself. The platform's own work has the empty team name.

use std::sync::Arc;

use kit_shares::{Share, Shares};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// One loop uses it, and fills or drops each vacancy before it waits for the next.
#[derive(Debug)]
pub struct TeamSlots {
    total: Arc<Semaphore>,
    shares: Shares,
    freed: Arc<Notify>,
}

/// A slot that no team holds yet.
#[derive(Debug)]
pub struct Vacancy<'a> {
    slots: &'a TeamSlots,
    permit: Option<OwnedSemaphorePermit>,
    /// The teams whose work must not be claimed for it.
    pub busy_teams: Vec<String>,
}

/// An occupied slot, until it is dropped.
#[derive(Debug)]
pub struct Slot {
    _permit: Option<OwnedSemaphorePermit>,
    share: Option<Share>,
    freed: Arc<Notify>,
}

impl TeamSlots {
    pub fn new(total: usize, share: usize) -> Self {
        let shares = Shares::new(total, share);
        Self { total: Arc::new(Semaphore::new(total)), shares, freed: Arc::default() }
    }

    pub async fn vacancy(&self) -> Vacancy<'_> {
        let permit = self.total.clone().acquire_owned().await.ok();
        Vacancy { slots: self, permit, busy_teams: self.shares.exhausted() }
    }

    /// Returns when a slot has become free, since work that was skipped may then be claimed.
    pub async fn freed(&self) {
        self.freed.notified().await;
    }
}

impl Vacancy<'_> {
    pub fn fill(self, team: &str) -> Slot {
        let share = self.slots.shares.try_take(team).ok();
        Slot { _permit: self.permit, share, freed: self.slots.freed.clone() }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.share = None;
        self.freed.notify_one();
    }
}
