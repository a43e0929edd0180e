//! Resolves the team or app that a request names, and decides which grants, tokens and invitations a caller sees.

use access::{Role, Scope};
use controller_api::App;
use kit_pg::GenericClient;

use super::{not_found, own_user};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::grants::Filter;

/// The scope of a team on which the caller has the role.
pub(crate) async fn team(
    db: &impl GenericClient,
    caller: &Caller,
    name: &str,
    needed: Role,
) -> Result<Scope> {
    if caller.rights.role_on_team(name).is_none() || !store::teams::is_present(db, name).await? {
        return Err(not_found("team", name));
    }
    caller.require_team(name, needed)?;
    audit::note("team", name);
    audit::add_team(name);
    Ok(Scope::Team(name.to_owned()))
}

/// An app on which the caller has the role, and which can have grants of its own.
pub(crate) async fn app(
    db: &impl GenericClient,
    caller: &Caller,
    name: &str,
    needed: Role,
) -> Result<App> {
    let app = caller.app(db, name, needed).await;
    let app = app.map_err(|error| error.if_not_found(not_found("app", name)))?;
    if app.is_system() {
        let text = format!("{} is part of the platform: only cluster admins have access", app.name);
        return Err(Error::invalid(text));
    }
    audit::set_app(&app);
    Ok(app)
}

/// The scope that a body names. On a team or an app, the caller must have the role; the cluster is not checked.
pub(super) async fn resolve(
    db: &impl GenericClient,
    caller: &Caller,
    (team_name, app_name): (Option<&str>, Option<&str>),
    needed: Role,
) -> Result<Scope> {
    match (team_name, app_name) {
        (None, None) => Ok(Scope::Cluster),
        (Some(name), None) => team(db, caller, name, needed).await,
        (None, Some(name)) => {
            Ok(Scope::App(store::apps::id(&app(db, caller, name, needed).await?)?))
        }
        (Some(_), Some(_)) => Err(Error::invalid("specify a team or an app, not both")),
    }
}

/// Checks that a user can hold the role on the cluster, or else on a team or an app.
pub(super) fn check_role(is_cluster: bool, role: Role) -> Result<()> {
    match (is_cluster, role == Role::ClusterAdmin) {
        (true, false) => Err(Error::field("role", format!("{role} requires a team or an app"))),
        (false, true) => {
            Err(Error::field("role", "cluster-admin cannot be limited to a team or an app"))
        }
        (true, true) | (false, false) => Ok(()),
    }
}

/// Selects the caller's own tokens and invitations, and those of the teams and apps that the caller administers.
pub(super) async fn administered(db: &impl GenericClient, caller: &Caller) -> Result<Filter> {
    Ok(filter(db, caller, Role::Admin).await?.0)
}

/// Selects the grants that the caller sees: their own, those on their teams, and those on the apps that they
/// administer and on these apps' teams. Other users are visible through these grants only.
pub(super) async fn visible_grants(db: &impl GenericClient, caller: &Caller) -> Result<Filter> {
    let (mut filter, apps) = filter(db, caller, Role::Viewer).await?;
    filter.teams.extend(apps.iter().map(|app| app.team_name().to_owned()));
    filter.teams.sort();
    filter.teams.dedup();
    Ok(filter)
}

/// Selects the teams on which the caller has `team_role` and the apps that the caller administers, and returns
/// these apps too.
async fn filter(
    db: &impl GenericClient,
    caller: &Caller,
    team_role: Role,
) -> Result<(Filter, Vec<App>)> {
    if caller.is_cluster_admin() {
        return Ok((Filter { all: true, ..Filter::default() }, Vec::new()));
    }
    let teams = store::teams::list(db).await?.into_iter().map(|(name, _)| name);
    let teams = teams.filter(|name| caller.rights.role_on_team(name) >= Some(team_role)).collect();
    let mut apps = store::apps::list(db, &caller.rights.grants).await?;
    apps.retain(|app| caller.can(app, Role::Admin));
    let ids = apps.iter().filter_map(|app| app.id.as_ref()).map(ToString::to_string).collect();
    Ok((Filter { all: false, teams, apps: ids, user: own_user(caller).map(str::to_owned) }, apps))
}

/// Adds the scope and role of a stored token or invitation to the request's audit entry.
pub(super) async fn note(
    db: &impl GenericClient,
    (team, app): (Option<&str>, Option<&str>),
    role: Option<Role>,
) -> Result<()> {
    for (key, value) in [("team", team), ("role", role.map(Role::as_str))] {
        if let Some(value) = value {
            audit::note(key, value);
        }
    }
    team.into_iter().for_each(audit::add_team);
    if let Some(app) = app {
        audit::set_app(&store::apps::find(db, app).await?);
    }
    Ok(())
}
