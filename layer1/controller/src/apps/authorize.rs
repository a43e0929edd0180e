//! Decides what clients of gitreceive and the registry may do. These pass on the client's credential.

use controller_api::{Action, Authorization, AuthorizeRequest, Role};
use kit_http::{ApiError, Json};

use crate::apps::hold;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;

/// `POST /authorize`. The audit log has only the refusals, because allowed actions are checked again and again.
pub(crate) async fn post(
    controller: Controller,
    caller: Caller,
    JsonBody(AuthorizeRequest { action, app }): JsonBody<AuthorizeRequest>,
) -> Result<Json<Authorization>> {
    let (role, summary) = match action {
        Action::Login => return Ok(Json(Authorization::default())),
        // Repositories and images often contain secrets, so viewers cannot read them.
        Action::Pull => (Role::Deployer, "Pull code or an image"),
        Action::Push => (Role::Deployer, "Push code or an image"),
        Action::AddResource => (Role::Admin, "Add a database in a push"),
    };
    audit::set_action(summary);
    let name = app.as_deref();
    let name = name.ok_or_else(|| Error::field("app", "must be the name or ID of an app"))?;
    // A 404 without a body would mean that this endpoint does not exist.
    let missing =
        ApiError::object_not_found(format!("app {name:?} not found")).with_missing_kind("app");
    let app = caller.app(&controller.client().await?, name, Role::Viewer).await;
    let app = app.map_err(|error| error.if_not_found(missing.into()))?;
    audit::set_app(&app);
    caller.require(&app, role)?;
    // Their clients are shown the message only with this status.
    if action == Action::Push && store::hold::is_held(&controller.client().await?).await? {
        return Err(ApiError::forbidden(hold::message(&format!("push to {}", app.name))).into());
    }
    Ok(Json(Authorization { app: Some(app) }))
}
