//! Changes a route's service without failing a request.
//!
//! A router follows only the services that routes point to, so it knows no backend of a route's new service at first.
//! The route is therefore served as before until that service has been listed. The former service is then followed for a
//! little longer, because requests that matched the previous table have yet to choose a backend.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kit_ids::RouteId;
use router_api::Route;
use tokio::time::Instant;

/// How long each of the two steps may take. A service that does not exist may never be listed.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Routes = BTreeMap<RouteId, Arc<Route>>;

#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The routes whose new service is awaited, and until when.
    waiting: BTreeMap<RouteId, Instant>,
    /// Previous versions of routes, and until when their services are followed.
    former: Vec<(Arc<Route>, Instant)>,
}

impl Handovers {
    /// The version of each wanted route to serve now.
    pub(super) fn advance(
        &mut self,
        wanted: &Routes,
        served: &Routes,
        is_listed: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Routes {
        self.former.retain(|(_, deadline)| *deadline > now);
        let waiting = std::mem::take(&mut self.waiting);

        let mut routes = wanted.clone();
        for (id, route) in &mut routes {
            let Some(previous) =
                served.get(id).filter(|previous| previous.service != route.service)
            else {
                continue;
            };
            let deadline = waiting.get(id).copied().unwrap_or(now + STEP_TIMEOUT);
            if is_listed(&route.service) || deadline <= now {
                self.former.push((previous.clone(), now + STEP_TIMEOUT));
            } else {
                self.waiting.insert(id.clone(), deadline);
                *route = previous.clone();
            }
        }
        routes
    }

    /// The routes that are no longer served, but whose services must still be followed.
    pub(super) fn former(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.former.iter().map(|(route, _)| route)
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns when a step has timed out.
    pub(super) async fn due(&self) {
        let deadlines =
            self.waiting.values().chain(self.former.iter().map(|(_, deadline)| deadline));
        match deadlines.min() {
            Some(deadline) => tokio::time::sleep_until(*deadline).await,
            None => std::future::pending().await,
        }
    }
}
