//! Lists and changes the variables of a team. A change deploys nothing, so that a wrong value cannot stop all apps at
//! once: the apps that refer to the variable are listed as outdated until they are deployed with it (`uses`).

use std::collections::BTreeSet;

use axum::extract::Path;
use controller_api::{Role, SharedEnvChange, SharedVariable};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::identity::accounts::scope;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The number of variables of one team.
pub(super) const MAX_VARIABLES: usize = 200;

/// `GET /teams/T/env`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
) -> Result<Json<Vec<SharedVariable>>> {
    let client = controller.client().await?;
    scope::team(&client, &caller, &team, Role::Viewer).await?;
    let may_read = caller.rights.role_on_team(&team) >= Some(Role::Deployer);
    describe(&client, &team, may_read).await.map(Json)
}

async fn describe(
    db: &impl GenericClient,
    team: &str,
    may_read: bool,
) -> Result<Vec<SharedVariable>> {
    let variables = store::variables::of_team(db, team).await?;
    let uses = store::variables::uses_in_team(db, team).await?;
    let uses = super::uses::describe(db, uses, &variables).await?;
    let described = variables.into_iter().map(|(name, variable)| SharedVariable {
        uses: uses.iter().filter(|it| it.shared == name).cloned().collect(),
        name,
        value: (may_read && !variable.write_only).then_some(variable.value),
        write_only: variable.write_only,
        updated_at: variable.updated_at,
    });
    Ok(described.collect())
}

/// `PATCH /teams/T/env`
pub(crate) async fn change(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
    JsonBody(SharedEnvChange { set, write_only, unset }): JsonBody<SharedEnvChange>,
) -> Result<Json<Vec<SharedVariable>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    scope::team(change.tx(), &caller, &team, Role::Deployer).await?;
    let mut names = BTreeSet::new();
    for name in set.keys().chain(write_only.keys()).chain(&unset) {
        super::check_name(name)?;
        if !names.insert(name) {
            return Err(super::named_twice(name));
        }
    }
    if names.is_empty() {
        return Err(Error::invalid("the request names no variable: use set, write_only or unset"));
    }
    audit::note("variables", &names);
    store::variables::lock_team(&change, &team).await?;
    let before = store::variables::of_team(change.tx(), &team).await?;
    let uses = store::variables::uses_in_team(change.tx(), &team).await?;
    for name in &unset {
        if !before.contains_key(name) {
            return Err(Error::invalid(format!("team {team:?} has no shared variable {name}")));
        }
        let users = uses.iter().filter(|it| it.shared == *name);
        let users: Vec<String> = users.map(|it| format!("{} of {}", it.name, it.app)).collect();
        if !users.is_empty() {
            return Err(ApiError::conflict(format!(
                "cannot unset {name} while apps refer to it: first unset {}",
                users.join(", ")
            ))
            .into());
        }
        store::variables::delete(&change, &team, name).await?;
    }
    let added = names.iter().filter(|name| !before.contains_key(**name)).count();
    if before.len() + added - unset.len() > MAX_VARIABLES {
        let text = format!("a team can have at most {MAX_VARIABLES} shared variables");
        return Err(Error::invalid(text));
    }
    for (values, is_write_only) in [(&set, false), (&write_only, true)] {
        for (name, value) in values {
            super::check(name, value)?;
            let stays = before.get(name).is_some_and(|it| it.write_only);
            store::variables::put(&change, &team, name, value, is_write_only || stays).await?;
        }
    }
    let described = describe(change.tx(), &team, true).await?;
    change.commit().await?;
    Ok(Json(described))
}
