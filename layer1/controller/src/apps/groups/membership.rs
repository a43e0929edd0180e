//! Adds an app to a group under short names, and removes it.

use std::collections::BTreeSet;

use axum::extract::Path;
use controller_api::{
    App, EventType, Group, MAX_GROUP_MEMBERS, MAX_SHORT_NAMES, MembershipChange, MembershipUpdate,
    Role, short_name,
};
use kit_http::{ApiError, Json};
use kit_ids::{AppId, GroupId};
use kit_pg::GenericClient;

use crate::apps::routes::ClusterDomain;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// Every job of a group carries all its names that contain a dot.
const MAX_DOTTED_NAMES: usize = 32;

/// `PUT /apps/A/group`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(MembershipUpdate { group, mut names }): JsonBody<MembershipUpdate>,
) -> Result<Json<MembershipChange>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let old = store::apps::find(change.tx(), &app).await?;
    check_right(&caller, old.team_name())?;
    let group = super::find_named(change.tx(), &caller, &group).await?;
    if names.is_empty() {
        names = default_names(&old, &group);
    }
    let names = check_names(&controller, change.tx(), &names).await?;
    audit::note("group", &group.name);
    audit::note("names", &names);
    let app = join(&mut change, &caller, &store::apps::id(&old)?, &group.id, &names).await?;
    let effect = match &old.group {
        None => Some("are not in the group"),
        Some(before) => (before.names != names).then_some("keep their old short names"),
    };
    finish(change, app, effect).await
}

/// `DELETE /apps/A/group`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<MembershipChange>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let old = store::apps::find(change.tx(), &app).await?;
    let app = leave(&mut change, &caller, &store::apps::id(&old)?).await?;
    audit::note("group", old.group.as_ref().map(|group| &group.name));
    finish(change, app, old.group.map(|_| "stay in the group")).await
}

/// Commits. `effect` is what running jobs do, since a job gets its group when it starts.
async fn finish(
    change: Change<'_>,
    app: App,
    effect: Option<&str>,
) -> Result<Json<MembershipChange>> {
    let is_running = store::teams::has_running_jobs(change.tx(), &store::apps::id(&app)?).await?;
    let warning = effect.filter(|_| is_running).map(|effect| {
        format!(
            "running jobs {effect} until they are replaced: run `flynn -a {} restart`",
            app.name
        )
    });
    change.commit().await?;
    Ok(Json(MembershipChange { app, warnings: Vec::from_iter(warning) }))
}

fn default_names(app: &App, group: &Group) -> Vec<String> {
    match &app.group {
        Some(membership) => membership.names.clone(),
        None => {
            let name = app.name.strip_prefix(&format!("{}-", group.name)).unwrap_or(&app.name);
            vec![name.to_owned()]
        }
    }
}

/// A member receives the connections that the group's other apps open to its names. A role on the app alone is
/// therefore not enough, while a deployer of the team can already change all those apps.
pub(crate) fn check_right(caller: &Caller, team: &str) -> Result<()> {
    super::require_on_team(caller, team, Role::Deployer, "changing the apps of a group")
}

/// Validates short names or host aliases, and returns them in lower case, sorted and without duplicates.
pub(crate) async fn check_names(
    controller: &Controller,
    db: &impl GenericClient,
    names: &[String],
) -> Result<Vec<String>> {
    let names = normalize(names)?;
    let cluster = ClusterDomain::load(controller.config(), db).await?;
    match names.iter().find(|name| cluster.contains(name)) {
        Some(name) => Err(Error::invalid(format!(
            "invalid short name {name:?}: names in the cluster's domain resolve to the router"
        ))),
        None => Ok(names),
    }
}

fn normalize(names: &[String]) -> Result<Vec<String>> {
    let names: Result<BTreeSet<_>, _> = names.iter().map(|name| short_name(name)).collect();
    Ok(Vec::from_iter(names.map_err(|error| Error::invalid(error.to_string()))?))
}

/// Adds an app to a group, or replaces a member's names. If nothing differs, it needs no right.
pub(crate) async fn join(
    change: &mut Change<'_>,
    caller: &Caller,
    id: &AppId,
    group: &GroupId,
    names: &[String],
) -> Result<App> {
    let names = normalize(names)?;
    let group = store::groups::lock(change, group).await?;
    let app = store::apps::lock(change, id).await?;
    if app.group.as_ref().is_some_and(|own| own.id == group.id && own.names == names) {
        return Ok(app);
    }
    check_right(caller, app.team_name())?;
    if let Some(reason) = refusal(&app, &group, &names) {
        let text = format!("cannot add {} to group {}: {reason}", app.name, group.name);
        return Err(ApiError::conflict(text).into());
    }
    store::groups::set_membership(change, id, Some(&group.id), &names).await?;
    announce(change, id).await
}

/// Why the app cannot be in the group under these names.
fn refusal(app: &App, group: &Group, names: &[String]) -> Option<String> {
    let others = group.members.iter().filter(|member| app.id.as_ref() != Some(&member.app));
    let taken = others.clone().find_map(|member| {
        Some((names.iter().find(|name| member.names.contains(name))?, &member.app_name))
    });
    let all_names = others.clone().flat_map(|member| &member.names).chain(names);
    Some(if app.is_system() {
        "it is part of the platform".to_owned()
    } else if app.is_preview() {
        "a preview is isolated from other apps".to_owned()
    } else if app.team_name() != group.team {
        format!("the group belongs to team {:?}, and the app to {:?}", group.team, app.team_name())
    } else if let Some(own) = app.group.as_ref().filter(|own| own.id != group.id) {
        format!("it is in group {}. First run `flynn -a {} group leave`", own.name, app.name)
    } else if let Some((name, owner)) = taken {
        format!("{owner} already has the short name {name:?}. Choose another name")
    } else if names.len() > MAX_SHORT_NAMES {
        format!("an app can have at most {MAX_SHORT_NAMES} short names, got {}", names.len())
    } else if others.count() >= MAX_GROUP_MEMBERS {
        format!("the group has {MAX_GROUP_MEMBERS} apps, which is the limit")
    } else if all_names.filter(|name| name.contains('.')).count() > MAX_DOTTED_NAMES {
        format!("a group can have at most {MAX_DOTTED_NAMES} short names with a dot")
    } else {
        return None;
    })
}

/// Removes an app from its group, if it has one.
pub(crate) async fn leave(change: &mut Change<'_>, caller: &Caller, id: &AppId) -> Result<App> {
    let app = store::apps::find(change.tx(), id.as_str()).await?;
    check_right(caller, app.team_name())?;
    let Some(group) = app.group_id() else { return Ok(app) };
    store::groups::lock(change, group).await?;
    let app = store::apps::lock(change, id).await?;
    // The app may have left its group and moved to another team while the locks were awaited.
    check_right(caller, app.team_name())?;
    let action = format!("remove {} from its group", app.name);
    crate::apps::volumes::sharing::check_leave(change.tx(), &app, &action).await?;
    store::groups::set_membership(change, id, None, &[]).await?;
    announce(change, id).await
}

async fn announce(change: &mut Change<'_>, id: &AppId) -> Result<App> {
    let app = store::apps::find(change.tx(), id.as_str()).await?;
    change.announce(Some(id), EventType::App, id, Op::Update, &app)?;
    Ok(app)
}
