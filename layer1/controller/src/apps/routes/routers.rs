//! Waits until the routers serve an app's routes as they are stored.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{Route, RouterConfirmation};
use discoverd_api::Instance;
use futures_util::future::join_all;
use kit_backoff::Backoff;
use kit_http::{Json, Query, Request};
use kit_ids::{AppId, JobId};
use serde::Deserialize;
use tokio::time::{Instant, timeout};

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;

/// The service in which every router registers its API.
const SERVICE: &str = "router-api";

/// Longer than the registration of a lost router lasts, and shorter than the timeout of clients.
pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The query parameter `wait`, in seconds.
#[derive(Debug, Deserialize)]
pub(crate) struct Wait {
    wait: Option<u64>,
}

impl Wait {
    pub(super) fn timeout(&self) -> Result<Duration> {
        let timeout = self.wait.map_or(DEFAULT_WAIT, Duration::from_secs);
        if timeout > DEFAULT_WAIT {
            let limit = DEFAULT_WAIT.as_secs();
            return Err(Error::field("wait", format!("must be at most {limit} seconds")));
        }
        Ok(timeout)
    }
}

/// Why a router has not confirmed the routes.
struct Unconfirmed {
    text: String,
    /// Whether waiting cannot help.
    is_final: bool,
}

/// `GET /apps/A/routers`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
    Query(query): Query<Wait>,
) -> Result<Json<RouterConfirmation>> {
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    let unconfirmed = wait(&controller, &app, query.timeout()?).await?;
    Ok(Json(RouterConfirmation { unconfirmed }))
}

/// Returns a sentence about each router that has not confirmed the app's routes in time. Routes and routers are listed
/// again for each attempt, since both may change.
pub(crate) async fn wait(
    controller: &Controller,
    app: &AppId,
    within: Duration,
) -> Result<Vec<String>> {
    let deadline = Instant::now() + within;
    let mut pause =
        Backoff::new(Duration::from_millis(20), Duration::from_millis(500), rand::random());
    loop {
        let stored = store::routes::of_app(&controller.client().await?, app).await?;
        let unconfirmed = match list(controller).await {
            Ok(routers) => {
                let checks = routers.iter().map(|router| check(controller, router, app, &stored));
                join_all(checks).await.into_iter().flatten().collect()
            }
            Err(problem) => vec![problem],
        };
        if unconfirmed.iter().all(|router| router.is_final) || Instant::now() >= deadline {
            return Ok(unconfirmed.into_iter().map(|router| router.text).collect());
        }
        tokio::time::sleep(pause.next_delay()).await;
    }
}

async fn list(controller: &Controller) -> Result<Vec<Instance>, Unconfirmed> {
    let problem = |text: &str, is_final| Unconfirmed { text: text.to_owned(), is_final };
    let unavailable = "cannot list the routers: discoverd is unavailable";
    let discoverd = controller.config().discoverd.as_ref().ok_or(problem(unavailable, true))?;
    match timeout(REQUEST_TIMEOUT, discoverd.instances(SERVICE)).await {
        Ok(Ok(routers)) if routers.is_empty() => Err(problem("no router is running", false)),
        Ok(Ok(routers)) => Ok(routers),
        Ok(Err(_)) | Err(_) => Err(problem(unavailable, false)),
    }
}

async fn check(
    controller: &Controller,
    router: &Instance,
    app: &AppId,
    stored: &[Route],
) -> Option<Unconfirmed> {
    let url = format!("http://{}/routes?parent_ref={}", router.addr, store::routes::parent(app));
    let request = Request::get(&url).timeout(REQUEST_TIMEOUT);
    let reason = match controller.http().call::<Vec<Route>>(request).await {
        Ok(applied) if versions(&applied) == versions(stored) => return None,
        Ok(_) => "still serves the previous routes".to_owned(),
        Err(error) => format!("is not responding: {error}"),
    };
    let job = router.meta.get("FLYNN_JOB_ID").and_then(|id| id.parse::<JobId>().ok());
    let host = job.map(|job| format!(" on {}", job.host_part())).unwrap_or_default();
    Some(Unconfirmed {
        text: format!("the router{host} at {} {reason}", router.addr),
        is_final: false,
    })
}

/// What identifies the state of routes.
fn versions(routes: &[Route]) -> Vec<impl Ord + use<>> {
    let version = |route: &Route| {
        let options = (route.redirect_to.clone(), route.strip_prefix, route.maintenance.is_some());
        (route.id.clone(), route.updated_at, options, route.router_log, route.rate_limit.clone())
    };
    let mut versions: Vec<_> = routes.iter().map(version).collect();
    versions.sort();
    versions
}
