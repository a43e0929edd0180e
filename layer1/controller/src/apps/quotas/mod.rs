//! Quotas of teams: their endpoints. `checks` enforces them.

mod checks;

use axum::extract::Path;
use controller_api::{QuotaLimits, Role, TeamQuota};
use kit_http::Json;
use kit_pg::GenericClient;
use serde_json::Value;

pub(crate) use self::checks::{
    cancel_job, check_memory, check_moved_app, check_new_app, check_new_database,
    check_next_database, memory_of, reserve_job,
};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

const FIELDS: [&str; 3] = ["apps", "memory", "databases"];

/// `GET /teams/T/quota`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
) -> Result<Json<TeamQuota>> {
    caller.require_team(&team, Role::Viewer)?;
    find(&controller.client().await?, team).await.map(Json)
}

/// `PUT /teams/T/quota`: a limit may be below the usage. Nothing is stopped, but the usage cannot grow.
pub(crate) async fn put(
    controller: Controller,
    Path(team): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<TeamQuota>> {
    let limits = read(body)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let quota = find(change.tx(), team).await?;
    store::quotas::set(&change, &quota.team, &limits).await?;
    audit::note("team", &quota.team);
    audit::note("limits", limits);
    change.commit().await?;
    Ok(Json(TeamQuota { limits, ..quota }))
}

async fn find(db: &impl GenericClient, team: String) -> Result<TeamQuota> {
    if team.contains('\0') {
        return Err(Error::NotFound);
    }
    let limits = store::quotas::limits(db, &team).await?;
    Ok(TeamQuota { usage: store::quotas::usage(db, &team, None).await?, team, limits })
}

/// An omitted limit is removed, so a misspelled one is an error.
fn read(body: Value) -> Result<QuotaLimits> {
    let body = check::object(body)?;
    for (field, value) in &body {
        if !FIELDS.contains(&field.as_str()) {
            let text = format!("unknown quota {field:?}: expected apps, memory or databases");
            return Err(Error::invalid(text));
        }
        if !value.is_null() && value.as_i64().is_none_or(i64::is_negative) {
            let text = format!("must be null or a whole number from 0 to {}", i64::MAX);
            return Err(Error::field(field, text));
        }
    }
    check::read(body)
}
