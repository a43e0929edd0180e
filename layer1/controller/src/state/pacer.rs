//! The pause between the rounds of a background loop.

use std::time::Duration;

use kit_pg::{Listener, Pool};
use tokio::time::sleep;

use super::Controller;
use crate::store::due::{self, Work};

/// The longest pause after the interval, in case a change has sent no notification.
const FALLBACK: Duration = Duration::from_secs(30);

/// Paces a loop so that it reacts as fast as one that polls, but sleeps while it has no work.
///
/// The loop polls at its interval while work is due, while the database is unavailable, and while notifications cannot
/// arrive. Otherwise it sleeps until the next due time or notification. Create the pacer before the first round, so that
/// it misses no change.
#[derive(Debug)]
pub(crate) struct Pacer {
    pool: Pool,
    listener: Listener,
    work: Work,
    interval: Duration,
}

impl Pacer {
    pub(crate) fn new(controller: &Controller, work: Work, interval: Duration) -> Self {
        let listener = controller.notifications().subscribe(work.channel());
        Self { pool: controller.pool().clone(), listener, work, interval }
    }

    /// Waits for at least the interval.
    pub(crate) async fn wait(&mut self) {
        sleep(self.interval).await;
        let until_due = async {
            let time =
                async { due::time_until(&self.pool.client().await?, self.work, FALLBACK).await };
            sleep(time.await.unwrap_or_default()).await;
        };
        tokio::select! {
            biased;
            () = self.listener.woken_or_disconnected() => {}
            () = until_due => {}
        }
    }

    /// Like [`wait`](Self::wait), but only for the interval after a failed round.
    pub(crate) async fn wait_after(&mut self, has_succeeded: bool) {
        if has_succeeded { self.wait().await } else { sleep(self.interval).await }
    }
}
