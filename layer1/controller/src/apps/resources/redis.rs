//! The settings of an app's Redis. Its servers are a system app, on which the app's admins have no role.

use access::Rights;
use appliance_api::redis::{
    DEFAULT_MEMORY, EVENT_CLASSES, EVENTS_VARIABLE, POLICIES, POLICY_VARIABLE, max_memory,
};
use axum::extract::Path;
use controller_api::{
    App, DatabaseEngine, META_DATABASE_OF, Provider, RedisSettings, RedisSettingsChange, Release,
    Resource, Role,
};
use host_api::ResourceKind;
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use kit_units::Bytes;

use super::rights::Need;
use super::{find_of_app, find_of_provider, provisioning};
use crate::apps::releases::Author;
use crate::apps::releases::edit::Edit;
use crate::apps::{protection, quotas, releases};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The process type of the servers.
const PROCESS: &str = "redis";
const MIN_MEMORY: Bytes = Bytes::mib(256);
const MAX_MEMORY: Bytes = Bytes::gib(64);

/// `GET /apps/A/resources/:id/settings`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<RedisSettings>> {
    let (_, provider, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::User(Role::Viewer)).await?;
    let client = controller.client().await?;
    let id = store::apps::id(&servers(&client, &provider, &resource).await?)?;
    let deployments = store::deployments::of_app(&client, &id).await?;
    let is_restarting = deployments.iter().any(|deployment| deployment.finished_at.is_none());
    // The app is read last, so that it has the release of a deployment that has just finished.
    let servers = store::apps::find(&client, id.as_str()).await?;
    let release = releases::current_or_empty(&client, &servers).await?;
    Ok(Json(settings(&release, is_restarting)))
}

/// `PATCH /apps/A/resources/:id/settings`: returns the new settings, and restarts the servers with them.
pub(crate) async fn change(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
    author: Author,
    JsonBody(wanted): JsonBody<RedisSettingsChange>,
) -> Result<Json<RedisSettings>> {
    let (_, provider, resource) = find_of_app(&controller, &caller, &app, &id, Need::Owner).await?;
    let (_, owned) =
        find_of_provider(&controller, &caller, &provider.name, &id, Need::Owner).await?;
    let servers = servers(&controller.client().await?, &provider, &resource).await?;
    validate(&wanted)?;
    if let Some(limit) = wanted.memory_limit {
        let current = releases::current_or_empty(&controller.client().await?, &servers).await?;
        if limit < settings(&current, false).memory_limit {
            check_data_fits(&controller, &provider, &resource, limit).await?;
        }
    }

    let mut client = controller.client().await?;
    protection::data::check_resource_overwrite(&client, &resource).await?;
    let mut change = Change::begin(&mut client).await?;
    let mut edit = Edit::begin(&change, &store::apps::id(&servers)?).await?;
    apply(&wanted, &mut edit.release)?;
    let mut new = settings(&edit.release, false);
    if new == settings(&edit.base, false) {
        return Ok(Json(new));
    }
    let before = match &owned.owner {
        Some(owner) => quotas::memory_of(&change, owner).await?,
        None => None,
    };
    // Only the three settings differ from the current release.
    let mut platform = caller.clone();
    platform.rights = Rights::all();
    new.is_restarting =
        edit.deploy(&mut change, &platform, &author).await?.deployment.finished_at.is_none();
    if let Some(owner) = &owned.owner {
        quotas::check_memory(&change, owner, before).await?;
    }
    audit::note("settings", &wanted);
    change.commit().await?;
    Ok(Json(new))
}

/// The system app that runs the resource's servers.
async fn servers(db: &impl GenericClient, provider: &Provider, resource: &Resource) -> Result<App> {
    let app = match resource.env.get(DatabaseEngine::REDIS.marker) {
        Some(name) => optional(store::apps::find(db, name).await)?,
        None => None,
    };
    app.filter(|app| app.is_system() && app.meta.get(META_DATABASE_OF) == Some(&provider.name))
        .ok_or_else(|| Error::invalid("only the platform's Redis databases have settings"))
}

fn settings(release: &Release, is_restarting: bool) -> RedisSettings {
    let process = release.processes.get(PROCESS);
    let variable = |name: &str| {
        process.and_then(|it| it.env.get(name)).or_else(|| release.env.get(name)).cloned()
    };
    let limit = process.and_then(|it| it.resources.get(ResourceKind::Memory).limit);
    RedisSettings {
        maxmemory_policy: variable(POLICY_VARIABLE).unwrap_or_else(|| POLICIES[0].to_owned()),
        keyspace_events: variable(EVENTS_VARIABLE).unwrap_or_default(),
        memory_limit: limit.map_or(DEFAULT_MEMORY, i64::unsigned_abs),
        is_restarting,
    }
}

fn validate(wanted: &RedisSettingsChange) -> Result<()> {
    if wanted.maxmemory_policy.as_deref().is_some_and(|policy| !POLICIES.contains(&policy)) {
        let known = POLICIES.join(", ");
        return Err(Error::field("maxmemory_policy", format!("must be one of {known}")));
    }
    if let Some(events) = wanted.keyspace_events.as_deref().filter(|events| !events.is_empty()) {
        let is_known = events.chars().all(|class| EVENT_CLASSES.contains(class));
        // Without K or E, or without a class of events, the server would send nothing.
        let sends = events.contains(['K', 'E']) && events.contains(|it| it != 'K' && it != 'E');
        if !is_known || !sends || events.len() > EVENT_CLASSES.len() {
            let classes = &EVENT_CLASSES[2..];
            let form = format!("must be empty, or K or E with some of {classes}, for example Egx");
            return Err(Error::field("keyspace_events", form));
        }
    }
    if wanted.memory_limit.is_some_and(|limit| !(MIN_MEMORY.0..=MAX_MEMORY.0).contains(&limit)) {
        let range = format!("must be from {MIN_MEMORY} to {MAX_MEMORY}");
        return Err(Error::field("memory_limit", range));
    }
    Ok(())
}

/// A server with too little memory would evict keys, or could not load them.
async fn check_data_fits(
    controller: &Controller,
    provider: &Provider,
    resource: &Resource,
    limit: u64,
) -> Result<()> {
    let client = provisioning::client(controller, provider).await?;
    let usage = client.usage(&resource.provisioned()).await;
    let used = usage.map_err(|error| provisioning::forwarded(provider, &error))?.memory_used;
    let why = match used {
        Some(used) if used <= max_memory(limit) => return Ok(()),
        Some(used) => format!(
            "the data uses {}, and a limit of {} leaves {} for it. Delete keys first",
            Bytes(used).rounded(),
            Bytes(limit).rounded(),
            Bytes(max_memory(limit)).rounded()
        ),
        None => "the server does not report its memory use. Finish the cluster's update".to_owned(),
    };
    Err(ApiError::conflict(format!("cannot lower the memory limit: {why}")).into())
}

fn apply(wanted: &RedisSettingsChange, release: &mut Release) -> Result<()> {
    let process = release.processes.get_mut(PROCESS);
    let process = process.ok_or_else(|| ApiError::conflict("the database has no servers yet"))?;
    for (name, value) in
        [(POLICY_VARIABLE, &wanted.maxmemory_policy), (EVENTS_VARIABLE, &wanted.keyspace_events)]
    {
        if let Some(value) = value {
            process.env.remove(name);
            release.env.insert(name.to_owned(), value.clone());
        }
    }
    if let Some(limit) = wanted.memory_limit.and_then(|limit| i64::try_from(limit).ok()) {
        let request = process.resources.get(ResourceKind::Memory).request;
        process.resources.set(ResourceKind::Memory, request.map(|it| it.min(limit)), Some(limit));
    }
    Ok(())
}
