//! Counts the requests that an app receives during a deployment, as the difference of two readings of all routers.
//!
//! The result is exact or absent: it is absent if a router does not respond in time or was started or
//! stopped in between, and if another worker takes the deployment over.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use controller_api::DeploymentRequests;
use discoverd_api::Client as Discoverd;
use futures_util::future::join_all;
use kit_ids::{AppId, DeploymentId};
use router_api::{RouteCounters, RouterCounters};

use super::Worker;
use crate::store;

const ROUTER_SERVICE: &str = "router-api";
/// The first reading runs beside the deployment. The second one is part of it, and takes milliseconds unless a router
/// has just failed.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The counts of an app by router process and route.
pub type Reading = BTreeMap<String, BTreeMap<String, RouteCounters>>;

/// The request count of one deployment. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestMeter(Arc<OnceLock<(Discoverd, AppId, Reading)>>);

impl RequestMeter {
    /// Takes the first reading, if the deployment is only just beginning.
    pub(super) async fn start(&self, worker: &Worker, id: &DeploymentId) -> Option<()> {
        let discoverd = worker.0.config.discoverd.clone()?;
        let app = {
            let client = worker.client().await.ok()?;
            store::deployments::start_counting(&client, id).await.ok()??
        };
        let first = read(&discoverd, &app).await?;
        self.0.set((discoverd, app, first)).ok()
    }

    /// The requests since the first reading.
    pub(super) async fn count(&self) -> Option<DeploymentRequests> {
        let (discoverd, app, first) = self.0.get()?;
        difference(first, &read(discoverd, app).await?)
    }
}

async fn read(discoverd: &Discoverd, app: &AppId) -> Option<Reading> {
    let all = async {
        let routers = discoverd.instances(ROUTER_SERVICE).await.ok()?;
        let readings = routers.iter().map(|router| read_router(&router.addr, app));
        join_all(readings).await.into_iter().collect::<Option<Reading>>()
    };
    tokio::time::timeout(TIMEOUT, all).await.ok()?.filter(|routers| !routers.is_empty())
}

async fn read_router(addr: &str, app: &AppId) -> Option<(String, BTreeMap<String, RouteCounters>)> {
    let router = kit_http::Client::new(&format!("http://{addr}")).ok()?;
    let counters: RouterCounters = router.get_json(&format!("/counters?app={app}")).await.ok()?;
    let routes = counters.routes.into_iter().map(|route| (route.route.clone(), route));
    Some((counters.instance, routes.collect()))
}

pub fn difference(first: &Reading, last: &Reading) -> Option<DeploymentRequests> {
    if !first.keys().eq(last.keys()) {
        return None;
    }
    let mut requests = DeploymentRequests::default();
    for (before, after) in first.values().zip(last.values()) {
        // The counters of a deleted route are gone.
        if !before.keys().all(|route| after.contains_key(route)) {
            return None;
        }
        for (route, after) in after {
            let before = before.get(route).cloned().unwrap_or_default();
            requests.total += after.requests.total().checked_sub(before.requests.total())?;
            requests.failed += after.requests.failed().checked_sub(before.requests.failed())?;
            requests.incomplete += after.incomplete.checked_sub(before.incomplete)?;
            requests.total += after.hanging;
            requests.incomplete += after.hanging;
        }
    }
    Some(requests)
}
