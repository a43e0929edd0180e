//! The builds of pushes. gitreceive has their source and their client's credential, so they bypass the queue: they
//! take no slot, and neither replace nor delay another build. Reports, output and recovery are those of all builds.

use axum::extract::Path;
use controller_api::{Build, BuildKind, NewPush, PushClaim};
use kit_http::{ApiError, Json};

use super::{KEPT, claims, recovery};
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;

/// Running builds are never deleted, so their number has its own limit.
const MAX_RUNNING: i64 = 20;

/// `POST /apps/A/pushes`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(push): JsonBody<NewPush>,
) -> Result<Json<Option<PushClaim>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find(change.tx(), &app).await?;
    if app.is_system() {
        return Ok(Json(None));
    }
    let id = store::apps::id(&app)?;
    store::builds::lock(&change).await?;
    if store::builds::count_attached(change.tx(), &id).await? >= MAX_RUNNING {
        let text = format!("{} already has {MAX_RUNNING} running pushes", app.name);
        return Err(ApiError::conflict(text).into());
    }
    let (kind, source) = match push.commit {
        Some(_) => (BuildKind::Git, Build::PUSHED),
        None => (BuildKind::Archive, "archive"),
    };
    let new = store::builds::NewBuild {
        app: &id,
        key_app: &id,
        kind,
        source,
        commit: "",
        input: None,
        requester: &Principal::new(&caller),
    };
    let Build { id, number, .. } = store::builds::insert(&change, &new, KEPT).await?;
    let token = auth::new_secret("claim_");
    // Without an attempt left, the build is not queued when it is abandoned.
    store::builds::attach(&change, &id, &auth::digest(&token), recovery::MAX_ATTEMPTS).await?;
    store::builds::renew(&change, &id, claims::LEASE).await?;
    if let Some(commit) = &push.commit {
        claims::set_commit(&change, &id, commit).await?;
    }
    audit::note("build", number);
    change.commit().await?;
    Ok(Json(Some(PushClaim { id, number, token })))
}
