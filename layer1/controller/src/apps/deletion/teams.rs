//! Deletes an empty team with its database servers.

use access::Role;
use axum::extract::Path;
use controller_api::DEFAULT_TEAM;
use kit_http::{ApiError, Json, Query};
use serde_json::Value;

use super::restorable::{Guard, Options};
use crate::apps::resources::servers::removed::Servers;
use crate::error::{Error, Result};
use crate::identity::accounts::{begin, done, scope};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// `DELETE /teams/T`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    Query(options): Query<Options>,
) -> Result<Json<Value>> {
    if name == DEFAULT_TEAM {
        return Err(Error::invalid(format!("the team {name:?} cannot be deleted")));
    }
    let servers = Servers { team: name.clone(), name: None };
    let guard = Guard::new(&controller, &caller, servers, &options).await?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let scope = scope::team(change.tx(), &caller, &name, Role::Admin).await?;
    store::team_servers::lock(&change).await?;
    let apps = store::teams::lock_and_count_apps(&change, &name).await?;
    let members = store::grants::of_scope(change.tx(), &scope).await?.len();
    if apps > 0 || members > 0 {
        let text = format!(
            "team {name:?} is not empty (apps: {apps}, members: {members}): move or delete its apps and \
             remove its members first"
        );
        return Err(ApiError::conflict(text).into());
    }
    if store::groups::count(change.tx(), &name).await? > 0 {
        let text = format!("team {name:?} still has groups: delete them with `flynn group remove`");
        return Err(ApiError::conflict(text).into());
    }
    if !store::variables::of_team(change.tx(), &name).await?.is_empty() {
        let text = format!(
            "team {name:?} still has shared variables: remove them with `flynn env shared unset`"
        );
        return Err(ApiError::conflict(text).into());
    }
    let mut servers = store::team_servers::list(change.tx()).await?;
    servers.retain(|server| server.team_name() == name);
    for server in &servers {
        if !store::team_servers::resources(change.tx(), &server.name).await?.is_empty() {
            let text = format!(
                "team {name:?} still has databases on its server {}: remove them, or move them to the teams of their apps",
                server.name
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    guard.check(&change).await?;
    // The controller deletes marked servers within seconds, with the removed databases that they keep.
    for server in &servers {
        store::team_servers::mark_removed(&change, &store::apps::id(server)?).await?;
    }
    store::teams::delete(&change, &name).await?;
    change.commit().await?;
    Ok(done())
}
