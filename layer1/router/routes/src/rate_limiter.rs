//! Counts the requests of each client of one route in fixed windows.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

/// A client's window begins with its first request and lasts one period. All windows have the same length, so they
/// expire in the order in which they began. With more clients than its capacity, the limiter forgets the oldest
/// window: refusing new clients instead would let somebody with many addresses lock everybody out.
#[derive(Debug)]
pub struct RateLimiter {
    requests: u32,
    period: Duration,
    capacity: usize,
    windows: BTreeMap<IpAddr, Window>,
    /// The keys of `windows`, oldest first.
    order: VecDeque<IpAddr>,
}

#[derive(Debug)]
struct Window {
    end: Duration,
    admitted: u32,
}

impl RateLimiter {
    /// Admits `requests` per `period` from each client, and remembers `capacity` clients.
    pub fn new(requests: u32, period: Duration, capacity: usize) -> Self {
        Self { requests, period, capacity, windows: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Counts a request at the time `now`. The error is the time until the client's next request is admitted.
    pub fn admit(&mut self, client: IpAddr, now: Duration) -> Result<(), Duration> {
        while self.oldest().is_some_and(|window| window.end <= now) {
            self.forget_oldest();
        }
        match self.windows.get_mut(&client) {
            Some(window) if window.admitted >= self.requests => {
                return Err(window.end.saturating_sub(now));
            }
            Some(window) => window.admitted += 1,
            None => {
                if self.order.len() >= self.capacity {
                    self.forget_oldest();
                }
                self.windows.insert(client, Window { end: now + self.period, admitted: 1 });
                self.order.push_back(client);
            }
        }
        Ok(())
    }

    /// Changes the number of clients that are remembered, and frees the memory of the others.
    pub fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
        while self.order.len() > capacity {
            self.forget_oldest();
        }
        self.order.shrink_to(capacity);
    }

    fn oldest(&self) -> Option<&Window> {
        self.windows.get(self.order.front()?)
    }

    fn forget_oldest(&mut self) {
        if let Some(client) = self.order.pop_front() {
            self.windows.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: u32) -> IpAddr {
        IpAddr::from(number.to_be_bytes())
    }

    #[test]
    fn each_client_has_a_window_that_refusals_do_not_extend() {
        let mut limiter = RateLimiter::new(2, Duration::from_secs(60), 10);
        for (number, second, want) in [
            (1, 0, Ok(())),
            (1, 10, Ok(())),
            (1, 20, Err(40)),
            (2, 30, Ok(())),
            (2, 30, Ok(())),
            (1, 59, Err(1)),
            (1, 60, Ok(())),
            (2, 60, Err(30)),
            (1, 61, Ok(())),
            (1, 62, Err(58)),
        ] {
            let got = limiter.admit(client(number), Duration::from_secs(second));
            assert_eq!(got, want.map_err(Duration::from_secs), "{number} at {second}");
        }
    }

    #[test]
    fn memory_is_bounded_and_new_clients_are_admitted() {
        let mut limiter = RateLimiter::new(1, Duration::from_secs(60), 100);
        let sizes = |limiter: &RateLimiter| (limiter.windows.len(), limiter.order.len());
        assert!((0..10_000).all(|number| limiter.admit(client(number), Duration::ZERO).is_ok()));
        assert_eq!(sizes(&limiter), (100, 100));
        limiter.set_capacity(10);
        assert_eq!(sizes(&limiter), (10, 10));
        assert!(limiter.admit(client(9_999), Duration::ZERO).is_err());
        assert!(limiter.admit(client(9_999), Duration::from_secs(60)).is_ok());
        assert_eq!(sizes(&limiter), (1, 1));
    }
}
