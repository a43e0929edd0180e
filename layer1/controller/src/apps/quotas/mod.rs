//! Quotas of teams: their endpoints. `checks` enforces them.

mod checks;

use axum::extract::Path;
use controller_api::{QuotaLimits, Role, TeamQuota};
use kit_http::Json;
use kit_pg::GenericClient;
use serde::Deserialize;

pub(crate) use self::checks::{
    cancel_job, check_memory, check_moved_app, check_new_app, check_new_database,
    check_next_database, check_planned, check_servers, free_memory, memory_of, reserve_job,
};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The body of `PUT /teams/T/quota`. An omitted limit is removed, so a misspelled one is an error.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewLimits {
    apps: Option<u64>,
    memory: Option<u64>,
    databases: Option<u64>,
    database_disk: Option<u64>,
}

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
    JsonBody(NewLimits { apps, memory, databases, database_disk }): JsonBody<NewLimits>,
) -> Result<Json<TeamQuota>> {
    for (field, limit) in [
        ("apps", apps),
        ("memory", memory),
        ("databases", databases),
        ("database_disk", database_disk),
    ] {
        if limit.is_some_and(|limit| i64::try_from(limit).is_err()) {
            return Err(Error::field(field, format!("must be at most {}", i64::MAX)));
        }
    }
    let limits = QuotaLimits { apps, memory, databases, database_disk };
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
