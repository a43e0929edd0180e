//! The audit log: `recorder` writes the entries of a request, and `chain` verifies them.

mod chain;
mod recorder;

use access::Role;
use controller_api::{AuditEntry, AuditFilter, AuditVerification};
use kit_http::{Json, Query};
use serde::Deserialize;

pub(crate) use self::recorder::{
    Recorder, add_apps, add_team, as_platform, note, set_action, set_actor, set_app, set_app_id,
    set_failed, set_server, set_unaudited,
};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::audit::Selection;

const DEFAULT_COUNT: i64 = 100;
const MAX_COUNT: i64 = 1000;

/// `GET /audit`: cluster admins see all entries, and others those of the apps and teams on which they are admins.
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Query(filter): Query<AuditFilter>,
) -> Result<Json<Vec<AuditEntry>>> {
    let count = filter.count.unwrap_or(DEFAULT_COUNT);
    if !(1..=MAX_COUNT).contains(&count) {
        return Err(Error::field("count", format!("must be from 1 to {MAX_COUNT}")));
    }
    let client = controller.client().await?;
    let apps = match &filter.app {
        None => caller.visible(&client).await?.ids_with(Role::Admin),
        Some(app) => Some(match caller.app(&client, app, Role::Admin).await {
            // Entries outlive their app.
            Err(Error::NotFound) if caller.is_cluster_admin() && !app.contains('\0') => {
                store::audit::apps_named(&client, app).await?
            }
            Err(Error::NotFound) => Vec::new(),
            found => vec![store::apps::id(&found?)?.to_string()],
        }),
    };
    let teams = if filter.app.is_none() { caller.administered_teams() } else { Vec::new() };
    match (&filter.app, &apps) {
        (Some(app), Some(apps)) if apps.is_empty() => return Err(missing_app(app)),
        (None, Some(apps)) if apps.is_empty() && teams.is_empty() => {
            let text = "reading the audit log requires the role admin on an app, or cluster-admin";
            return Err(kit_http::ApiError::forbidden(text).into());
        }
        _ => {}
    }
    let before = filter.before_id.unwrap_or(i64::MAX);
    let selection = Selection { apps, teams, actor: filter.actor, before, count };
    store::audit::list(&client, &selection).await.map(Json)
}

fn missing_app(name: &str) -> Error {
    kit_http::ApiError::object_not_found(format!("app {name:?} not found")).into()
}

#[derive(Debug, Deserialize)]
pub(crate) struct VerifyParams {
    checkpoint: Option<String>,
}

/// `GET /audit/verify`
pub(crate) async fn verify(
    controller: Controller,
    Query(params): Query<VerifyParams>,
) -> Result<Json<AuditVerification>> {
    let checkpoint = params.checkpoint.as_deref().map(str::parse).transpose();
    let checkpoint =
        checkpoint.map_err(|()| Error::field("checkpoint", "must have the form ID:HASH"))?;
    let mut client = controller.client().await?;
    chain::verify(&kit_pg::snapshot(&mut client).await?, checkpoint.as_ref()).await.map(Json)
}
