//! Decides what clients of gitreceive and the registry may do. These pass on the client's credential.

use controller_api::{Action, Authorization, AuthorizeRequest, Role};
use kit_http::{ApiError, Json};
use serde_json::Value;

use crate::auth::Caller;
use crate::check;
use crate::error::{Error, Result};
use crate::state::Controller;

pub(crate) const ACTIONS: [&str; 5] = ["login", "pull", "push", "add-resource", "legacy-push"];

/// `POST /authorize`
pub(crate) async fn post(
    controller: Controller,
    caller: Caller,
    Json(body): Json<Value>,
) -> Result<Json<Authorization>> {
    let mut body = check::object(body)?;
    check::always_one_of(&body, "action", &ACTIONS)?;
    // `check::read` drops a name in this field.
    let app = body.remove("app").filter(|app| !app.is_null());
    let AuthorizeRequest { action, .. } = check::read(body)?;
    let role = match action {
        Action::Login => return Ok(Json(Authorization::default())),
        Action::LegacyPush => {
            caller.require_cluster_admin("the push API of older clients")?;
            return Ok(Json(Authorization::default()));
        }
        // Repositories and images often contain secrets, so viewers cannot read them.
        Action::Pull | Action::Push => Role::Deployer,
        Action::AddResource => Role::Admin,
    };
    let name = app.as_ref().and_then(Value::as_str);
    let name = name.ok_or_else(|| Error::field("app", "must be the name or ID of an app"))?;
    // A 404 without a body would mean that this endpoint does not exist.
    let missing =
        ApiError::object_not_found(format!("app {name:?} not found")).with_missing_kind("app");
    let app = caller.app(&controller.client().await?, name, role).await;
    let app = app.map_err(|error| error.if_not_found(missing.into()))?;
    Ok(Json(Authorization { app: Some(app) }))
}
