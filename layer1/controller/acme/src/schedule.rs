//! When the next order of a domain begins. Pure: results are delays from now, and the jitter comes from a seed.
//!
//! Let's Encrypt allows five failed validations per domain, account and hour, and answers further orders with a
//! time to wait. The delays keep below that, so that an owner who mends the DNS records is never locked out.

use std::time::Duration;

use kit_backoff::Backoff;

use crate::{Cause, ChallengeKind};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// After this the authority is asked again, whatever time to wait it named.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(8 * 24 * 3600);

/// A limit that many subscribers share, such as that of a trial domain, refills within seconds. A `Retry-After` below
/// this is therefore followed, for [`QUICK_RETRIES`] attempts.
const SHORT_RETRY_AFTER: Duration = Duration::from_secs(30 * 60);
/// The delays before them are at least 1, 2, 4, … 512 s.
const QUICK_RETRIES: u32 = 10;

/// The delay until a certificate is renewed: when two thirds of its life are over, which leaves a month to mend
/// what is wrong in the case of 90 days.
pub fn renewal_delay(now: Duration, not_before: Duration, not_after: Duration) -> Duration {
    let life = not_after.saturating_sub(not_before);
    (not_before + life * 2 / 3).saturating_sub(now)
}

/// Failed orders in a row that have one cause. Another cause begins a new row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    /// None before the first failure.
    pub cause: Option<Cause>,
    pub count: u32,
}

impl Failures {
    /// The row after one more failure.
    #[must_use]
    pub fn and(self, cause: Cause) -> Self {
        let count = if self.cause == Some(cause) { self.count.saturating_add(1) } else { 1 };
        Self { cause: Some(cause), count }
    }

    /// The delay from the last failure to the next order.
    pub fn retry_delay(self, retry_after: Option<Duration>, seed: u64) -> Duration {
        let short = retry_after.filter(|wait| *wait < SHORT_RETRY_AFTER);
        let (first, longest, count) = match self.cause {
            None => return Duration::ZERO,
            // Nothing was asked of the authority.
            Some(Cause::NoAddress) => (MINUTE, 30 * MINUTE, self.count),
            Some(Cause::Unreachable) => (2 * MINUTE, 60 * MINUTE, self.count),
            // The second attempt uses the other challenge.
            Some(Cause::Validation) if self.count < 2 => (MINUTE, MINUTE, 1),
            Some(Cause::Validation) => (10 * MINUTE, DAY, self.count - 1),
            Some(Cause::RateLimited) => match short {
                Some(wait) if self.count <= QUICK_RETRIES => {
                    return wait.max(Duration::from_secs(1 << self.count.saturating_sub(1)));
                }
                // The quick attempts do not count for the backoff.
                _ => (60 * MINUTE, DAY, self.count.saturating_sub(QUICK_RETRIES)),
            },
            Some(Cause::Refused) => (60 * MINUTE, DAY, self.count),
            Some(Cause::OverBudget) => (60 * MINUTE, 60 * MINUTE, 1),
        };
        let doubled = first.saturating_mul(1_u32 << count.saturating_sub(1).min(16));
        let half = doubled.min(longest) / 2;
        // The jitter is a quarter of the step.
        let delay = half + Backoff::new(half, half, seed).next_delay();
        delay.max(retry_after.unwrap_or_default().min(LONGEST_RETRY_AFTER))
    }

    /// How the next order proves that the domain is served here. The kinds alternate after failed validations,
    /// since either port may be closed.
    pub fn next_challenge(self) -> ChallengeKind {
        match self.cause {
            Some(Cause::Validation) if self.count % 2 == 1 => ChallengeKind::TlsAlpn,
            _ => ChallengeKind::Http,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(cause: Cause, count: u32) -> Failures {
        Failures { cause: Some(cause), count }
    }

    fn hours(hours: u64) -> Duration {
        Duration::from_secs(hours * 3600)
    }

    #[test]
    fn certificates_are_renewed_when_a_third_of_their_life_is_left() {
        let day = |day: u64| hours(24 * day);
        assert_eq!(renewal_delay(day(1000), day(1000), day(1090)), day(60));
        assert_eq!(renewal_delay(day(1059), day(1000), day(1090)), day(1));
        assert_eq!(renewal_delay(day(1061), day(1000), day(1090)), Duration::ZERO);
        assert_eq!(renewal_delay(day(1000), day(1000), day(1006)), day(4));
        assert_eq!(renewal_delay(day(5), day(9), day(3)), day(4), "dates in the wrong order");
    }

    #[test]
    fn failed_validations_stay_below_the_limit_of_each_hour() {
        for seed in 0..50 {
            let mut attempts = vec![Duration::ZERO];
            for failures in 1..12 {
                let delay = failed(Cause::Validation, failures).retry_delay(None, seed);
                attempts.push(*attempts.last().unwrap() + delay);
            }
            for begin in &attempts {
                let in_an_hour = |at: &&Duration| **at >= *begin && **at < *begin + hours(1);
                let count = attempts.iter().filter(in_an_hour).count();
                assert!(count <= 5, "seed {seed}: {count} attempts in an hour: {attempts:?}");
            }
            let last = failed(Cause::Validation, 40).retry_delay(None, seed);
            assert!(last <= DAY && last >= DAY / 2, "{last:?}");
        }
    }

    #[test]
    fn the_authority_decides_how_long_to_wait() {
        let limited = |after| failed(Cause::RateLimited, 1).retry_delay(Some(after), 7);
        assert_eq!(limited(hours(30)), hours(30));
        assert_eq!(limited(hours(24 * 365)), LONGEST_RETRY_AFTER);
    }

    #[test]
    fn a_short_retry_after_is_followed_at_first() {
        let limited = |count, seconds: Option<u64>| {
            let wait = seconds.map(Duration::from_secs);
            failed(Cause::RateLimited, count).retry_delay(wait, 7).as_secs()
        };
        let quick: Vec<_> = (1..=QUICK_RETRIES).map(|count| limited(count, Some(1))).collect();
        assert_eq!(quick, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512]);
        assert_eq!((limited(1, Some(0)), limited(3, Some(200))), (1, 200));
        for (count, seconds) in [(QUICK_RETRIES + 1, Some(1)), (1, None)] {
            assert!((1800..=3600).contains(&limited(count, seconds)), "{count}, {seconds:?}");
        }
        assert!(limited(u32::MAX, Some(1)) >= 12 * 3600);
        let refused = failed(Cause::Refused, 1).retry_delay(Some(Duration::from_secs(1)), 7);
        assert!(refused >= 30 * MINUTE);
    }

    #[test]
    fn an_owner_who_mends_dns_waits_minutes_only() {
        let delay = |cause, count| failed(cause, count).retry_delay(None, 7);
        assert_eq!(Failures::default().retry_delay(None, 7), Duration::ZERO);
        assert!(delay(Cause::NoAddress, 1) <= MINUTE);
        assert!(delay(Cause::NoAddress, 90) <= 30 * MINUTE);
        let then = failed(Cause::NoAddress, 90).and(Cause::Validation);
        assert_eq!(then, failed(Cause::Validation, 1), "another cause begins anew");
        assert!(then.retry_delay(None, 7) <= MINUTE);
    }

    #[test]
    fn both_ports_are_tried_in_turn() {
        let kinds = |cause| [1, 2, 3].map(|count| failed(cause, count).next_challenge());
        let (http, tls) = (ChallengeKind::Http, ChallengeKind::TlsAlpn);
        assert_eq!(kinds(Cause::Validation), [tls, http, tls]);
        assert_eq!(kinds(Cause::NoAddress), [http, http, http]);
        assert_eq!(Failures::default().next_challenge(), http);
    }
}
