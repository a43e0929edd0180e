//! Limits the dump of a database on a team's server. The team may control its provider, and must not be able to hold
//! up a cluster backup or fill its storage.

use std::time::Duration;

use kit_units::Bytes;

/// In bytes per second: a dump must reach this rate after its grace period.
const MIN_RATE: u64 = 256 << 10;
/// A dump may take as long as reading the whole volume at this rate.
const VOLUME_RATE: u64 = 2 << 20;
/// The compressed dump may be this many times as large as the volume.
const SIZE_FACTOR: u64 = 2;

#[derive(Debug)]
pub(super) struct Budget {
    /// The size of the server's volume.
    disk: u64,
    grace: Duration,
    received: u64,
    stored: u64,
}

impl Budget {
    pub(super) fn new(disk: u64, grace: Duration) -> Self {
        Self { disk, grace, received: 0, stored: 0 }
    }

    /// Counts more bytes, before and after compression. `elapsed` leaves out the time that the backup's receiver took.
    pub(super) fn spend(
        &mut self,
        received: usize,
        stored: usize,
        elapsed: Duration,
    ) -> Result<(), String> {
        self.received += received as u64;
        self.stored += stored as u64;
        let max = self.disk.saturating_mul(SIZE_FACTOR);
        if self.stored > max {
            return Err(format!("its dump exceeds {}, twice its server's disk", Bytes(max)));
        }
        let earned = (self.received / MIN_RATE).min(self.disk / VOLUME_RATE);
        if elapsed > self.grace + Duration::from_secs(earned) {
            let (size, seconds) = (Bytes(self.received).rounded(), elapsed.as_secs());
            return Err(format!("its dump takes too long: it wrote {size} in {seconds} s"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_that_trickles_or_never_ends_is_stopped() {
        const GIB: usize = 1 << 30;
        for (received, stored, seconds, is_allowed) in [
            (1, 1, 600, true),
            (1, 1, 601, false),
            (8 * GIB, 4 * GIB, 1624, true),
            (8 * GIB, 4 * GIB + 1, 1, false),
            (1000 * GIB, GIB, 1625, false),
        ] {
            let mut budget = Budget::new(2 << 30, Duration::from_secs(600));
            let spent = budget.spend(received, stored, Duration::from_secs(seconds));
            assert_eq!(spent.is_ok(), is_allowed, "{received} {stored} {seconds}: {spent:?}");
        }
    }
}
