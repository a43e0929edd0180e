//! Creates and lists teams. `apps::deletion::teams` deletes them.

use access::Role;
use axum::extract::Path;
use controller_api::{NewTeam, Team};
use kit_http::{ApiError, Json};

use super::{begin, input, not_found};
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::grants::Filter;

const MAX_TEAMS: i64 = 1000;

/// `GET /teams`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Team>>> {
    visible(&controller, &caller, None).await.map(Json)
}

/// `GET /teams/T`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Team>> {
    let team = visible(&controller, &caller, Some(&name)).await?.pop();
    team.map(Json).ok_or_else(|| not_found("team", &name))
}

/// The teams on which the caller has a role. With `only`, at most the one with that name.
async fn visible(
    controller: &Controller,
    caller: &Caller,
    only: Option<&str>,
) -> Result<Vec<Team>> {
    let client = controller.client().await?;
    let teams = store::teams::list(&client).await?.into_iter().filter_map(|(name, created_at)| {
        let role =
            caller.rights.role_on_team(&name).filter(|_| only.is_none_or(|it| it == name))?;
        Some(Team { name, role, apps: Vec::new(), members: Vec::new(), created_at })
    });
    let mut teams: Vec<_> = teams.collect();
    let names = teams.iter().map(|team| team.name.clone()).collect();
    let grants =
        store::grants::list(&client, &Filter { teams: names, ..Filter::default() }).await?;
    let mut apps = store::apps::list(&client, &caller.rights.grants).await?;
    apps.retain(|app| !app.is_system());
    apps.sort_by(|a, b| a.name.cmp(&b.name));
    for team in &mut teams {
        let members = grants.iter().filter(|grant| grant.team.as_ref() == Some(&team.name));
        team.members = members.cloned().collect();
        let own = apps.iter().filter(|app| app.team_name() == team.name);
        team.apps = own.map(|app| app.name.clone()).collect();
    }
    Ok(teams)
}

/// `POST /teams`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    JsonBody(NewTeam { name }): JsonBody<NewTeam>,
) -> Result<Json<Team>> {
    input::team_name(&name)?;
    audit::note("team", &name);
    audit::add_team(&name);
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let Some(created_at) = store::teams::insert(&change, &name).await? else {
        return Err(ApiError::object_exists(format!("team {name:?} already exists")).into());
    };
    if store::teams::count(change.tx()).await? > MAX_TEAMS {
        let text =
            format!("the cluster has {MAX_TEAMS} teams, which is the limit: delete one first");
        return Err(ApiError::conflict(text).into());
    }
    change.commit().await?;
    let role = caller.rights.role_on_team(&name).unwrap_or(Role::ClusterAdmin);
    Ok(Json(Team { name, role, apps: Vec::new(), members: Vec::new(), created_at }))
}
