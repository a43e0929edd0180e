//! The hold of a restored copy: it starts no app and contacts nothing outside until a cluster admin releases it.
//!
//! Only a restore sets the hold, before the controller first starts, and a release is final. Background tasks therefore
//! wait for the release once, when they start ([`after_release`]). The rest is enforced at four points: the scheduler
//! gets no counts of held apps (`store::formations`), workers claim none of their deployments (`store::queue`), there
//! is no egress policy (`egress::policy`), and there is no client for outside providers (`resources::provisioning`).
//! Requests that would otherwise wait for the release are refused with [`refuse`] or [`refuse_for`].

use std::time::Duration;

use controller_api::{App, Hold, Provider};
use kit_http::{ApiError, Json};
use kit_pg::{GenericClient, Pool};

use crate::error::Result;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `GET /hold`
pub(crate) async fn get(controller: Controller) -> Result<Json<Hold>> {
    let since = store::hold::since(&controller.client().await?).await?;
    Ok(Json(Hold { held: since.is_some(), since }))
}

/// `DELETE /hold`
pub(crate) async fn release(controller: Controller) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    // The original has the same domain and keys, so a client can easily reach the wrong cluster.
    if !store::hold::release(&change).await? {
        let text = "this cluster is not held. If its domain still resolves to the original, run \
             `flynn-host cli cluster hold release` on a host of the copy";
        return Err(ApiError::conflict(text).into());
    }
    change.commit().await?;
    tracing::info!("the hold was released");
    Ok(())
}

/// Runs `work` once the cluster is known not to be held.
pub(crate) fn after_release(
    pool: Pool,
    work: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    // These futures are large, and an async block stores its argument twice: unboxed, they overflow the stack.
    let work = Box::pin(work);
    async move {
        let is_held = async || store::hold::is_held(&pool.client().await?).await;
        while is_held().await.unwrap_or(true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        work.await;
    }
}

/// Why `action` is refused.
pub(crate) fn message(action: &str) -> String {
    format!(
        "cannot {action}: this cluster is a held copy, which starts no apps and contacts nothing outside until a \
         cluster admin runs `flynn cluster hold release`"
    )
}

/// Fails if the cluster is held. The error is not a conflict, because clients repeat a deployment after one.
pub(crate) async fn refuse(db: &impl GenericClient, action: &str) -> Result<()> {
    if store::hold::is_held(db).await? {
        return Err(ApiError::precondition_failed(message(action)).into());
    }
    Ok(())
}

/// Fails if the app is held. Its name completes `action`.
pub(crate) async fn refuse_for(db: &impl GenericClient, app: &App, action: &str) -> Result<()> {
    if Hold::applies_to(app) { refuse(db, &format!("{action} {}", app.name)).await } else { Ok(()) }
}

/// Whether a provider may serve the original too. A name in discoverd always belongs to this cluster.
pub(crate) fn is_outside(provider: &Provider) -> bool {
    let url = provider.url.parse::<http::Uri>().ok();
    !url.as_ref().and_then(http::Uri::host).is_some_and(|host| host.ends_with(".discoverd"))
}
