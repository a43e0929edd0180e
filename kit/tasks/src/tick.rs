//! Timers for periodic checks. All ticks of a process are counted from one moment, so checks that are due in the same
//! second wake it once.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until [`next_tick`].
pub fn tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

/// The next multiple of `period`, which is at most `period` away. It can be very near, so this is not a minimum delay.
pub fn next_tick(period: Duration) -> Instant {
    let epoch = *EPOCH;
    next_multiple(epoch, Instant::now(), period)
}

fn next_multiple(epoch: Instant, now: Instant, period: Duration) -> Instant {
    let passed = now.duration_since(epoch).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    now + (period - Duration::from_nanos(u64::try_from(passed).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_of_different_periods_coincide() {
        let epoch = Instant::now();
        for (now, period, want) in
            [(0, 1000, 1000), (2001, 1000, 3000), (2999, 200, 3000), (7, 3000, 3000), (7, 0, 7)]
        {
            let [now, period, want] = [now, period, want].map(Duration::from_millis);
            assert_eq!(next_multiple(epoch, epoch + now, period), epoch + want);
        }
    }
}
