//! How many routes an app can have, and how large they can be. Every router loads all routes, so these limits keep one
//! app from stopping the others' changes. Cluster admins are exempt, and routes that are already over a limit can be
//! changed in any way that does not make them larger.

use controller_api::Route;
use kit_http::{ApiError, ErrorCode};
use kit_ids::AppId;

use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

const MAX_ROUTES: i64 = 1000;
/// The paths, settings and uploaded certificates of all routes of an app.
const MAX_MIB: i64 = 8;
const MAX_PATH: usize = 1024;
const MAX_CHAIN: usize = 32 << 10;
const MAX_KEY: usize = 16 << 10;

/// An app's routes before one of them is stored.
pub(super) struct Usage<'a> {
    app: &'a AppId,
    /// Their number and bytes; `None` if no limit applies.
    before: Option<(i64, i64)>,
}

/// Checks the sizes of a normalized route that replaces `stored`. The lock on routes must be held. `caller` is `None`
/// for a route that the controller has chosen.
pub(super) async fn check<'a>(
    change: &Change<'_>,
    caller: Option<&Caller>,
    app: &'a AppId,
    route: &Route,
    stored: Option<&Route>,
) -> Result<Usage<'a>> {
    // An app always gets its default route, but a rename copies all paths of that domain.
    if caller.map_or(route.path == "/", Caller::is_cluster_admin) {
        return Ok(Usage { app, before: None });
    }
    if caller.is_some() {
        let before = stored.map(sizes).unwrap_or_default();
        let limits =
            [("path", MAX_PATH), ("certificate.cert", MAX_CHAIN), ("certificate.key", MAX_KEY)];
        for ((size, before), (field, limit)) in sizes(route).into_iter().zip(before).zip(limits) {
            if size > limit.max(before) {
                let text = format!("must have at most {limit} bytes, but has {size}");
                return Err(Error::field(field, text));
            }
        }
    }
    Ok(Usage { app, before: Some(store::routes::usage(change.tx(), app).await?) })
}

fn sizes(route: &Route) -> [usize; 3] {
    let pair = route.wanted_certificate();
    let (chain, key) = pair.map_or((0, 0), |pair| (pair.cert.len(), pair.key.expose().len()));
    [route.path.len(), chain, key]
}

impl Usage<'_> {
    /// Refuses the transaction's change if the app's routes have grown past a limit.
    pub(super) async fn check_growth(self, change: &Change<'_>) -> Result<()> {
        let Some((count_before, bytes_before)) = self.before else { return Ok(()) };
        let (count, bytes) = store::routes::usage(change.tx(), self.app).await?;
        let limit = if count > MAX_ROUTES.max(count_before) {
            format!("an app can have at most {MAX_ROUTES} routes")
        } else if bytes > (MAX_MIB << 20).max(bytes_before) {
            format!(
                "the paths, settings and certificates of an app's routes can have at most {MAX_MIB} MiB"
            )
        } else {
            return Ok(());
        };
        // Unlike `ApiError::rate_limited`, this does not make clients retry.
        let text = format!("{limit}: remove some routes, or ask a cluster admin");
        Err(ApiError::new(ErrorCode::RateLimited, text).into())
    }
}
