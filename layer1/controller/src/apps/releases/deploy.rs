//! The endpoint that deploys a stored release, which may be a rollback.

use axum::extract::Path;
use controller_api::{Deployment, ProcessCounts};
use kit_http::Json;
use serde::Deserialize;
use serde_json::Value;

use super::{Author, rollback};
use crate::apps::architecture;
use crate::apps::autoscaling::changes;
use crate::apps::deployments::{refuse_outdated_base, start};
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// What a request for a deployment holds besides the release.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    /// The release that the new one is based on; empty when the app had none.
    base: Option<String>,
    /// Counts for an app without running jobs.
    processes: Option<ProcessCounts>,
    /// The token of the preview that the client has confirmed.
    preview: Option<String>,
}

/// `POST /apps/A/deploy`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    Json(body): Json<Value>,
) -> Result<Json<Deployment>> {
    let fields = check::object(body.clone())?;
    check::counts(&fields, "processes")?;
    let request: Request = check::read(fields)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &app).await?;
    let release = super::named_in(&change, &caller, &app, body).await?;
    let base = match &request.base {
        Some(base) => {
            let id = store::releases::resolve(change.tx(), &store::apps::id(&app)?, base).await;
            Some(crate::error::optional(id)?.unwrap_or_else(|| base.clone()))
        }
        None => None,
    };
    refuse_outdated_base(&app, base.as_deref())?;
    let plan = rollback::Plan::new(change.tx(), &app, release).await?;
    plan.refuse_stale(request.preview.as_deref())?;
    let rollback = plan.record(&author);
    let release = plan.prepare(&mut change, &caller, &app, &author).await?;
    if rollback.is_some() {
        architecture::check_release(change.tx(), &release).await?;
    }
    let requested = request.processes.unwrap_or_default();
    let asleep = changes::asleep(&change, &store::apps::id(&app)?).await?;
    let deployment =
        Deployment { rollback, ..start(&mut change, &caller, &app, &release, requested).await? };
    if deployment.rollback.is_some() {
        store::deployments::set_rollback(&change, &deployment).await?;
        changes::keep_stopped(&change, &asleep).await?;
    }
    change.commit().await?;
    Ok(Json(Deployment { deploy_batch_size: None, ..deployment }))
}
