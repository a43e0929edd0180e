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
pub struct Budget {
    /// The size of the server's volume.
    disk: u64,
    grace: Duration,
    received: u64,
    stored: u64,
}

impl Budget {
    pub fn new(disk: u64, grace: Duration) -> Self {
        Self { disk, grace, received: 0, stored: 0 }
    }

    /// Counts more bytes, before and after compression. `elapsed` leaves out the time that the backup's receiver took.
    pub fn spend(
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
