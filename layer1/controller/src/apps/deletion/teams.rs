//! Deletes an empty team with its database servers.

use access::Role;
use axum::extract::Path;
use controller_api::{DEFAULT_TEAM, REASON_RESTORABLE_DATABASES};
use kit_http::{ApiError, Json, Query};
use serde::Deserialize;
use serde_json::Value;

use crate::apps::resources::servers::removed;
use crate::error::{Error, Result};
use crate::identity::accounts::{begin, done, scope};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

#[derive(Deserialize)]
pub(crate) struct Options {
    #[serde(default)]
    confirm: bool,
}

/// `DELETE /teams/T`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    Query(Options { confirm }): Query<Options>,
) -> Result<Json<Value>> {
    if name == DEFAULT_TEAM {
        return Err(Error::invalid(format!("the team {name:?} cannot be deleted")));
    }
    // The servers are queried before any lock is taken, because they may be slow.
    let expired = removed::expired(&controller, &name).await?;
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
    let restorable = removed::of_other_teams(change.tx(), &name).await?;
    // The controller deletes marked servers within seconds, with the removed databases that they keep.
    for server in store::team_servers::list(change.tx()).await? {
        if server.team_name() != name {
            continue;
        }
        if !store::team_servers::resources(change.tx(), &server.name).await?.is_empty() {
            let text = format!(
                "team {name:?} still has databases on its server {}: remove them, or move them to the teams of their apps",
                server.name
            );
            return Err(ApiError::conflict(text).into());
        }
        store::team_servers::mark_removed(&change, &store::apps::id(&server)?).await?;
    }
    let restorable = restorable.iter().filter(|it| !expired.contains(&it.record.id));
    let lost = Vec::from_iter(restorable.map(|it| format!("{} ({})", it.app, it.record.provider)));
    if !confirm && !lost.is_empty() {
        let text = format!(
            "deleting team {name:?} would destroy removed databases that apps of other teams can still restore: {}. \
             Restore and move them first, or confirm with `flynn team remove {name} --yes`",
            lost.join(", ")
        );
        return Err(ApiError::conflict(text).with_reason(REASON_RESTORABLE_DATABASES).into());
    }
    audit::note("destroyed", Some(&lost).filter(|it| !it.is_empty()));
    store::teams::delete(&change, &name).await?;
    change.commit().await?;
    Ok(done())
}
