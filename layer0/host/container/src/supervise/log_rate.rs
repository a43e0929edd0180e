//! Limits how fast a job's output is read for the log. Storing and forwarding lines takes processor time of the
//! platform, outside of the job's share. A program that prints faster waits; no line is lost.

use std::time::{Duration, Instant};

/// 10,000 lines or 2 MB per second.
const TIME_PER_LINE: Duration = Duration::from_micros(100);
const TIME_PER_BYTE: Duration = Duration::from_nanos(500);
/// The output of this much time may come at once.
const BURST: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct LogRate {
    /// When the output so far would have ended at the highest allowed rate.
    used_until: Instant,
}

impl LogRate {
    pub(super) fn new(now: Instant) -> Self {
        Self { used_until: now }
    }

    pub(super) fn count(&mut self, output: &[u8], now: Instant) {
        let lines = output.split(|byte| *byte == b'\n').count() - 1;
        let time = |each: Duration, count| each * u32::try_from(count).unwrap_or(u32::MAX);
        let used = time(TIME_PER_LINE, lines).max(time(TIME_PER_BYTE, output.len()));
        self.used_until = self.used_until.max(now) + used;
    }

    /// When more may be read, unless that is now.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        let excess = self.used_until.saturating_duration_since(now + BURST);
        (!excess.is_zero()).then(|| now + excess)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_and_bytes_wait_after_a_burst() {
        for output_of_a_second in [b"x\n".repeat(10_000), vec![b'x'; 2_000_000]] {
            let started = Instant::now();
            let mut rate = LogRate::new(started);
            // An hour of silence allows no larger burst.
            let now = started + Duration::from_secs(3600);
            for _ in 0..11 {
                assert_eq!(rate.paused_until(now), None);
                rate.count(&output_of_a_second, now);
            }
            let later = now + Duration::from_secs(1);
            assert_eq!((rate.paused_until(now), rate.paused_until(later)), (Some(later), None));
        }
    }
}
