//! Groups: creation, listing and deletion. `membership` adds and removes their apps.

pub(crate) mod aliases;
pub(crate) mod membership;

use access::AppRef;
use axum::extract::Path;
use controller_api::{Group, NewGroup, Role};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

const MAX_GROUPS_PER_TEAM: i64 = 100;

/// `GET /groups`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Group>>> {
    let groups = store::groups::list(&controller.client().await?, &caller.rights.grants).await?;
    Ok(Json(groups.into_iter().filter_map(|group| visible(&caller, group)).collect()))
}

/// `GET /groups/G`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Group>> {
    find_named(&controller.client().await?, &caller, &name).await.map(Json)
}

/// `POST /groups`
pub(crate) async fn post(
    controller: Controller,
    caller: Caller,
    JsonBody(new): JsonBody<NewGroup>,
) -> Result<Json<Group>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let group = create(&change, &caller, &new).await?;
    note(&group);
    change.commit().await?;
    Ok(Json(group))
}

/// `DELETE /groups/G`
pub(crate) async fn remove(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let group = find_named(change.tx(), &caller, &name).await?;
    note(&group);
    delete(&change, &caller, &group).await?;
    Ok(change.commit().await?)
}

fn note(group: &Group) {
    audit::note("group", &group.name);
    audit::note("team", &group.team);
    audit::add_team(&group.team);
}

/// A group with the members that the caller can see. A hidden one is `NotFound`.
pub(crate) async fn find(
    db: &impl GenericClient,
    caller: &Caller,
    id_or_name: &str,
) -> Result<Group> {
    visible(caller, store::groups::find(db, id_or_name).await?).ok_or(Error::NotFound)
}

/// Like [`find`], with an error that names the group.
async fn find_named(db: &impl GenericClient, caller: &Caller, name: &str) -> Result<Group> {
    let found = optional(find(db, caller, name).await)?;
    found.ok_or_else(|| ApiError::object_not_found(format!("group {name:?} not found")).into())
}

/// A group is visible to its team, and to those who have a role on one of its apps.
fn visible(caller: &Caller, mut group: Group) -> Option<Group> {
    let team = group.team.as_str();
    group.members.retain(|member| {
        caller.rights.role_on_app(AppRef { id: &member.app, team, is_system: false }).is_some()
    });
    (caller.rights.role_on_team(team).is_some() || !group.members.is_empty()).then_some(group)
}

/// Checks the name and the caller's role, and returns the new group's team.
pub(crate) async fn check_create(
    db: &impl GenericClient,
    caller: &Caller,
    NewGroup { name, team }: &NewGroup,
) -> Result<String> {
    let is_valid = (1..=check::MAX_APP_NAME).contains(&name.len())
        && controller_api::valid_app_name(name) == *name
        && store::rows::uuid_form(name).is_none();
    if !is_valid {
        return Err(Error::invalid(format!(
            "invalid group name {name:?}: expected at most {} lowercase letters and digits, with single dashes \
             between them, and not an ID",
            check::MAX_APP_NAME
        )));
    }
    super::team::choose_for("a group", db, caller, team).await
}

pub(crate) async fn create(change: &Change<'_>, caller: &Caller, new: &NewGroup) -> Result<Group> {
    let team = check_create(change.tx(), caller, new).await?;
    if store::groups::lock_and_count(change, &team).await? >= MAX_GROUPS_PER_TEAM {
        let text = format!(
            "team {team:?} has {MAX_GROUPS_PER_TEAM} groups, which is the limit: delete one first"
        );
        return Err(ApiError::conflict(text).into());
    }
    let exists = || ApiError::object_exists(format!("group {:?} already exists", new.name)).into();
    store::groups::insert(change, &new.name, &team).await?.ok_or_else(exists)
}

/// Deletes a group that has no apps.
pub(crate) async fn delete(change: &Change<'_>, caller: &Caller, group: &Group) -> Result<()> {
    require_on_team(caller, &group.team, Role::Admin, "deleting a group")?;
    let Group { id, name, members, .. } = store::groups::lock(change, &group.id).await?;
    if !members.is_empty() {
        let apps: Vec<_> = members.iter().map(|member| member.app_name.as_str()).collect();
        let text = format!(
            "group {name:?} still has apps ({}): delete them, or remove each with `flynn -a APP group leave`",
            apps.join(", ")
        );
        return Err(ApiError::conflict(text).into());
    }
    store::groups::delete(change, &id).await
}

/// For a caller who already sees the team's name, through a group or an app.
fn require_on_team(caller: &Caller, team: &str, role: Role, action: &str) -> Result<()> {
    if caller.rights.role_on_team(team) >= Some(role) {
        return Ok(());
    }
    let error = ApiError::forbidden(format!("{action} requires the role {role} on team {team:?}"));
    Err(error.with_detail(serde_json::json!({ "role": role })).into())
}
