//! Who may use a resource. Every attached app has its credentials, so a role on any of them allows reading it. Only the
//! admins of its owner may change, share or remove it.

use controller_api::{App, Resource, Role};
use kit_http::ApiError;
use kit_ids::{AppId, ProviderId};
use kit_pg::GenericClient;
use serde_json::{Value, json};

use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::{Caller, Visible};
use crate::store;
use crate::store::resources::Owned;

/// The only keys of a provider's configuration that are not reserved for cluster admins.
const RESTORE: &str = "restore";
const LOCALE: &str = "locale";

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// This role on any of the resource's apps.
    User(Role),
    /// The role admin on its owner.
    Owner,
}

/// Fails with `NotFound` if the caller sees none of the resource's apps. The teams of all of them get the audit entry.
pub(crate) async fn require(
    db: &impl GenericClient,
    caller: &Caller,
    owned: &Owned,
    need: Need,
) -> Result<()> {
    audit::add_apps(owned.apps());
    if caller.is_cluster_admin() {
        return Ok(());
    }
    let mut best = None;
    for app in owned.apps() {
        best = best.max(caller.role_on_app_id(db, app).await?.map(|role| (role, app)));
    }
    let (_, best) = best.ok_or(Error::NotFound)?;
    let (app, role, whose) = match need {
        Need::User(role) => (Some(best), role, "an app of the resource"),
        Need::Owner => (owned.owner.as_ref(), Role::Admin, "the app that owns the resource"),
    };
    let has = match app {
        Some(app) => caller.role_on_app_id(db, app).await?,
        None => None,
    };
    if has < Some(role) {
        let error = ApiError::forbidden(format!("this requires the role {role} on {whose}"));
        return Err(error.with_detail(json!({ "role": role })).into());
    }
    // This ends the request's streams when the app moves to another team.
    if let Some(app) = live_app(db, app).await? {
        caller.require(&app, role)?;
    }
    if need == Need::Owner {
        for (user, _) in store::resources::users(db, &owned.resource.external_id).await? {
            if live_app(db, Some(&user)).await?.is_some_and(|app| app.is_system()) {
                return caller.require_cluster_admin("changing a resource that the platform uses");
            }
        }
    }
    Ok(())
}

/// Attributes the request's audit entry to the resource's owner.
pub(crate) async fn note_in_audit(db: &impl GenericClient, owned: &Owned) -> Result<()> {
    audit::note("resource", &owned.resource.id);
    if let Some(owner) = live_app(db, owned.owner.as_ref()).await? {
        audit::set_app(&owner);
    }
    Ok(())
}

/// The lookup also matches names, and an app may be named like a deleted app's ID.
async fn live_app(db: &impl GenericClient, id: Option<&AppId>) -> Result<Option<App>> {
    let Some(id) = id else { return Ok(None) };
    let app = optional(store::apps::find(db, id.as_str()).await)?;
    Ok(app.filter(|app| app.id.as_ref() == Some(id)))
}

/// The resource without hidden apps and, below the role deployer, without the values of its variables.
pub(super) fn shown(visible: &Visible, owned: Owned) -> Resource {
    let is_deployer = |app: &AppId| visible.can(app, Role::Deployer);
    let has_secrets = visible.is_all() || owned.apps().any(is_deployer);
    let mut resource = owned.resource;
    resource.apps.retain(|app| visible.can(app, Role::Viewer));
    if !has_secrets {
        clear_values(&mut resource);
    }
    resource
}

pub(crate) fn clear_values(resource: &mut Resource) {
    resource.env.values_mut().for_each(String::clear);
}

/// Refuses to attach a resource to an app outside its owner's team, even if the owner was deleted.
pub(super) async fn check_link(
    db: &impl GenericClient,
    caller: &Caller,
    owned: &Owned,
    app: &App,
) -> Result<()> {
    let Some(owner) = &owned.owner else { return Ok(()) };
    let owner = store::apps::find_any(db, owner.as_str()).await?;
    check_one_team(caller, [&owner, app].into_iter())
}

fn check_one_team<'a>(caller: &Caller, mut apps: impl Iterator<Item = &'a App>) -> Result<()> {
    let team = apps.next().map(App::team_name);
    if apps.all(|app| Some(app.team_name()) == team) {
        return Ok(());
    }
    caller.require_cluster_admin("sharing a resource between teams")
}

/// Checks a request for a new or restored resource. The caller is an admin of all `apps`.
pub(super) async fn check_provision(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &ProviderId,
    apps: &[App],
    config: &Value,
) -> Result<()> {
    if let Some(id) = config.get(RESTORE).and_then(Value::as_str) {
        super::kept::refuse_old_copy(db, caller, provider, id).await?;
    }
    if caller.is_cluster_admin() {
        if let Some(id) = config.get(RESTORE).and_then(Value::as_str) {
            let removed = optional(store::resources::find_removed(db, provider, id).await)?;
            audit::add_apps(removed.iter().flat_map(Owned::apps));
        }
        return Ok(());
    }
    if apps.is_empty() {
        return caller.require_cluster_admin("a resource without an app");
    }
    check_one_team(caller, apps.iter())?;
    let config = config.as_object().ok_or_else(|| Error::field("config", "must be an object"))?;
    if let Some(key) = config.keys().find(|key| *key != RESTORE && *key != LOCALE) {
        return caller.require_cluster_admin(&format!("the key {key:?} in config"));
    }
    // A provider would ignore a request that it cannot parse, with all its other keys.
    if config.get(LOCALE).is_some_and(|locale| !locale.is_string()) {
        return Err(Error::field(LOCALE, "must be a string"));
    }
    let Some(id) = config.get(RESTORE) else { return Ok(()) };
    let id = id.as_str().ok_or_else(|| Error::field(RESTORE, "must be a string"))?;
    let checked = async {
        let removed = store::resources::find_removed(db, provider, id).await?;
        require(db, caller, &removed, Need::Owner).await
    };
    let unknown =
        "does not name a removed resource of your apps: it was already restored or destroyed";
    checked.await.map_err(|error| error.if_not_found(Error::field(RESTORE, unknown)))
}
