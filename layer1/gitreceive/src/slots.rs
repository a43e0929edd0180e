//! The slots for concurrent pushes or reads. One team can occupy two thirds of them.

use std::sync::Arc;

use kit_shares::{Share, Shares};
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Slots {
    shares: Shares,
    freed: Arc<Notify>,
}

/// An occupied slot, until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    share: Option<Share>,
    freed: Arc<Notify>,
}

impl Slots {
    pub(crate) fn new(total: usize) -> Self {
        Self { shares: Shares::new(total, total - total / 3), freed: Arc::default() }
    }

    /// Waits until the team can have a slot.
    pub(crate) async fn take(&self, team: &str) -> Slot {
        loop {
            let freed = self.freed.notified();
            if let Ok(share) = self.shares.try_take(team) {
                return Slot { share: Some(share), freed: self.freed.clone() };
            }
            freed.await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        drop(self.share.take());
        self.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_team_waits_for_its_own_share_while_others_continue() {
        let slots = Slots::new(3);
        let mut red = vec![slots.take("red").now_or_never(), slots.take("red").now_or_never()];
        let mut third = Box::pin(slots.take("red"));
        assert!(red.iter().all(Option::is_some) && third.as_mut().now_or_never().is_none());
        let blue = slots.take("blue").now_or_never();
        assert!(blue.is_some() && slots.take("green").now_or_never().is_none());
        red.pop();
        assert!(third.now_or_never().is_some());
    }
}
