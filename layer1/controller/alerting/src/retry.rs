//! When a failed delivery is repeated.

use std::time::Duration;

const FIRST: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(600);

/// The delay after a failure that followed `earlier_failures` others. `requested` is the receiver's `Retry-After`.
pub fn retry_delay(earlier_failures: u32, requested: Option<Duration>) -> Duration {
    let doubled = FIRST.saturating_mul(2_u32.saturating_pow(earlier_failures));
    doubled.max(requested.unwrap_or_default()).min(LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_a_limit() {
        let seconds = |failures, requested: Option<u64>| {
            retry_delay(failures, requested.map(Duration::from_secs)).as_secs()
        };
        assert_eq!([0, 1, 5, 6, u32::MAX].map(|it| seconds(it, None)), [10, 20, 320, 600, 600]);
        assert_eq!([0, 45, u64::MAX].map(|it| seconds(0, Some(it))), [10, 45, 600]);
    }
}
