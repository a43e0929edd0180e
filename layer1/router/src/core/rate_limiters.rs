//! The rate limiters of routes, which keep their counts from one table to the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use kit_ids::RouteId;
use parking_lot::Mutex;
use router_api::{RateLimit, Route};
use routes::RateLimiter;

use crate::table::RouteRateLimit;

/// The clients that the limiters of all routes remember together, with about 100 bytes each. Apps get equal shares, so
/// that the routes and clients of one app cannot displace those of another.
const CLIENTS: usize = 200_000;

#[derive(Debug, Default)]
pub(super) struct RateLimiters(BTreeMap<RouteId, Arc<RouteRateLimit>>);

impl RateLimiters {
    /// Keeps the limiters of unchanged limits, and drops those that no route has any more.
    pub(super) fn update(&mut self, routes: &[&Route], problems: &mut Vec<String>) {
        let mut by_app: BTreeMap<&str, Vec<(&RouteId, RateLimit)>> = BTreeMap::new();
        for route in routes {
            let Some(id) = &route.id else { continue };
            match route.parsed_rate_limit() {
                Ok(Some(limit)) => by_app.entry(&route.parent_ref).or_default().push((id, limit)),
                Ok(None) => {}
                Err(error) => problems.push(format!("route {id} has no rate limit: {error}")),
            }
        }
        let mut before = std::mem::take(&mut self.0);
        for limits in by_app.values() {
            let capacity = (CLIENTS / by_app.len() / limits.len()).max(1);
            for &(id, limit) in limits {
                let kept = before.remove(id).filter(|kept| kept.limit == limit);
                let of_route = kept.unwrap_or_else(|| {
                    let limiter = RateLimiter::new(limit.requests(), limit.period(), capacity);
                    Arc::new(RouteRateLimit { limit, limiter: Mutex::new(limiter) })
                });
                of_route.limiter.lock().set_capacity(capacity);
                self.0.insert(id.clone(), of_route);
            }
        }
    }

    pub(super) fn get(&self, id: &RouteId) -> Option<Arc<RouteRateLimit>> {
        self.0.get(id).cloned()
    }
}
