//! The number of requests that a route admits from one client address in a period.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::RouteRefusal;

const MAX_REQUESTS: u32 = 1_000_000;
/// The periods, with their length in seconds.
const UNITS: [(&str, u64); 3] = [("s", 1), ("m", 60), ("h", 3600)];

/// A limit such as `100/m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    requests: u32,
    unit: (&'static str, u64),
}

impl RateLimit {
    pub fn requests(self) -> u32 {
        self.requests
    }

    pub fn period(self) -> Duration {
        Duration::from_secs(self.unit.1)
    }
}

impl FromStr for RateLimit {
    type Err = RouteRefusal;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once('/').and_then(|(requests, unit)| {
            let requests = requests.parse().ok().filter(|it| (1..=MAX_REQUESTS).contains(it))?;
            Some(Self { requests, unit: UNITS.into_iter().find(|(name, _)| *name == unit)? })
        });
        parsed.ok_or(RouteRefusal::Invalid(
            "a rate limit must be 1 to 1000000 requests per s, m or h, for example 100/m",
        ))
    }
}

impl fmt::Display for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.requests, self.unit.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_has_a_count_and_a_unit() {
        for (text, requests, seconds) in [("1/s", 1, 1), ("100/m", 100, 60), ("7/h", 7, 3600)] {
            let limit: RateLimit = text.parse().unwrap();
            assert_eq!((limit.requests(), limit.period().as_secs()), (requests, seconds));
            assert_eq!(limit.to_string(), text);
        }
        for text in ["", "100", "0/m", "-1/m", "1.5/s", "1000001/h", "1/d", "1/m/s", "/m", "1/"] {
            assert!(text.parse::<RateLimit>().is_err(), "{text}");
        }
    }
}
