//! The endpoints below `/database-servers`. A team has no role on its servers' apps, so these are its only access.

use axum::extract::Path;
use controller_api::{
    App, DatabaseEngine, META_DATABASE_DISK, META_DATABASE_FIXED_DISK, META_DATABASE_REPLICAS,
    Resource, Role, ScaleRequest, ServerSpace, TeamServer, TeamServerChange,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use kit_units::Bytes;

use super::size::{self, Size};
use super::{Placement, has_own_providers, names, space};
use crate::apps::formations::scaling::{self, Kind};
use crate::apps::protection::shared_mysql;
use crate::apps::releases::Author;
use crate::apps::releases::edit::Edit;
use crate::apps::{quotas, volumes};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::scale_requests::ScaleOrigin;

/// `GET /database-servers`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<TeamServer>>> {
    let apps = visible(&controller.client().await?, &caller).await?;
    describe_all(&controller, &apps).await.map(Json)
}

/// `GET /database-servers/:name`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<TeamServer>> {
    let app = find(&controller.client().await?, &caller, &name).await?;
    describe_one(&controller, app).await.map(Json)
}

/// `PATCH /database-servers/:name`
pub(crate) async fn change(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    author: Author,
    JsonBody(wanted): JsonBody<TeamServerChange>,
) -> Result<Json<TeamServer>> {
    let server = find_own(&controller.client().await?, &caller, &name).await?;
    let provider = server.database_provider().unwrap_or_default();
    size::check(provider, wanted.memory, wanted.disk, wanted.replicas)?;
    let is_sized = wanted.memory.is_some() || wanted.disk.is_some() || wanted.grow.is_some();
    if !has_own_providers(provider) && is_sized {
        let text = "only the replicas of a Redis server are changed here: for its memory, use `flynn redis settings`";
        return Err(Error::invalid(text));
    }
    if let Some(replicas) = wanted.replicas {
        size::check_hosts(&controller, replicas).await?;
    }
    audit::note("settings", &wanted);
    let work = {
        let controller = controller.clone();
        async move { resize(&controller, &server, &wanted, &author).await }
    };
    controller.finish("resize database server", Box::pin(work)).await?;
    let app = store::apps::find(&controller.client().await?, &name).await?;
    describe_one(&controller, app).await.map(Json)
}

/// Volumes grow first, outside the transaction. After a failure, repeating the request completes it.
async fn resize(
    controller: &Controller,
    server: &App,
    wanted: &TeamServerChange,
    author: &Author,
) -> Result<()> {
    let id = store::apps::id(server)?;
    let mut needs_restart = false;
    if let Some(disk) = wanted.disk {
        let mut client = controller.client().await?;
        let rehearsal = Change::begin(&mut client).await?;
        let (_, before, _) = plan(&rehearsal, server, wanted).await?;
        let mut small = store::volumes::of_server(rehearsal.tx(), &id).await?;
        drop(rehearsal);
        drop(client);
        // A first volume gets its size from the release.
        needs_restart = small.is_empty() && disk > before.disk;
        let disk = i64::try_from(disk).unwrap_or(i64::MAX);
        small.retain(|volume| volume.size > 0 && volume.size <= disk);
        for volume in small {
            let growth =
                volumes::size::grow(controller, volume, disk, "cannot grow the server's volume");
            needs_restart |= store::audit_draft::scope(None, growth).await?.needs_restart;
        }
    }
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let (mut edit, before, after) = plan(&change, server, wanted).await?;
    let settings = [
        (META_DATABASE_REPLICAS, wanted.replicas.map(|count| Some(count.to_string()))),
        (META_DATABASE_DISK, wanted.disk.map(|disk| Some(disk.to_string()))),
        (META_DATABASE_FIXED_DISK, wanted.grow.map(|grows| (!grows).then(|| "true".to_owned()))),
    ];
    for (key, value) in settings {
        if let Some(value) = value {
            store::team_servers::set_meta(&change, &id, key, value.as_deref()).await?;
        }
    }
    if after.replicas > before.replicas {
        let counts = [(size::process_of(&edit.base).to_owned(), after.replicas)].into();
        let request = ScaleRequest::pending(Some(counts), None);
        scaling::add_in(&mut change, &id, &edit.base, request, Kind::Scale, ScaleOrigin::User)
            .await?;
    }
    if needs_restart && after.replicas == before.replicas || after.memory != before.memory {
        size::apply(&mut edit.release, after);
        Box::pin(edit.deploy(&mut change, &Caller::platform(), author)).await?;
    }
    Ok(change.commit().await?)
}

/// Locks the server, and returns its size before and after a change that is allowed.
async fn plan(
    change: &Change<'_>,
    server: &App,
    wanted: &TeamServerChange,
) -> Result<(Edit, Size, Size)> {
    store::team_servers::lock(change).await?;
    let edit = Edit::begin(change, &store::apps::id(server)?).await?;
    let before = size::of_server(change.tx(), &edit.app).await?;
    let after = Size {
        memory: wanted.memory.unwrap_or(before.memory),
        disk: wanted.disk.unwrap_or(before.disk),
        replicas: wanted.replicas.unwrap_or(before.replicas),
    };
    let moves = "cannot shrink. Move the databases to a smaller server";
    if after.disk < before.disk {
        return Err(Error::field(
            "disk",
            format!("is {} and {moves}", Bytes(before.disk).rounded()),
        ));
    }
    if after.memory < before.memory {
        super::settings::check_resize(&edit.base, after.memory)?;
        if before.replicas > 1
            && server.database_provider() == Some(DatabaseEngine::POSTGRES.provider)
        {
            super::settings::check_lock_table(&edit.base, before.memory, after.memory)?;
        }
    }
    if after.replicas < before.replicas {
        return Err(Error::field("replicas", format!("are {} and {moves}", before.replicas)));
    }
    if after.replicas > before.replicas {
        // A deployment replaces servers that are replicating, and needs them all.
        if (after.memory, after.disk) != (before.memory, before.disk) {
            return Err(Error::field(
                "replicas",
                "cannot change together with the memory or the disk",
            ));
        }
        if before.replicas == 0 {
            return Err(
                ApiError::conflict("the server has not started yet: try again later").into()
            );
        }
        shared_mysql::check_replicas(change.tx(), &edit.app).await?;
    }
    let ((memory, disk), (old_memory, old_disk)) = (after.total(), before.total());
    let added = (memory.saturating_sub(old_memory), disk.saturating_sub(old_disk));
    quotas::check_servers(change, edit.app.team_name(), added).await?;
    Ok((edit, before, after))
}

/// `POST /database-servers/:name/start`
pub(crate) async fn start(
    controller: Controller,
    Path(name): Path<String>,
) -> Result<Json<TeamServer>> {
    let server = super::find(&controller.client().await?, &name).await?;
    audit::note("server", &server.app.name);
    audit::add_team(server.app.team_name());
    let provider = server.provider.clone();
    Box::pin(super::start(&controller, &provider, &Placement::Team(Box::new(server)))).await?;
    names::repair(&controller, None).await?;
    let app = store::apps::find(&controller.client().await?, &name).await?;
    describe_one(&controller, app).await.map(Json)
}

/// The servers of the caller's teams, and those that have a database of the caller's apps.
async fn visible(db: &impl GenericClient, caller: &Caller) -> Result<Vec<App>> {
    let used = store::team_servers::used_by(db, caller.visible(db).await?.ids()).await?;
    let mut servers = super::list(db).await?;
    servers.retain(|app| {
        caller.rights.role_on_team(app.team_name()).is_some() || used.contains(&app.name)
    });
    Ok(servers)
}

pub(super) async fn find(db: &impl GenericClient, caller: &Caller, name: &str) -> Result<App> {
    let found = visible(db, caller).await?.into_iter().find(|app| app.name == name);
    let unknown = || ApiError::not_found(format!("database server {name:?} not found"));
    Ok(found.ok_or_else(|| unknown().with_missing_kind("database server"))?)
}

/// A server that the caller may change.
pub(crate) async fn find_own(db: &impl GenericClient, caller: &Caller, name: &str) -> Result<App> {
    let server = find(db, caller, name).await?;
    if caller.rights.role_on_team(server.team_name()) < Some(Role::Admin) {
        let error = ApiError::forbidden("this requires the role admin on the server's team");
        return Err(error.with_detail(serde_json::json!({ "role": Role::Admin })).into());
    }
    audit::note("server", &server.name);
    audit::note("team", server.team_name());
    audit::add_team(server.team_name());
    Ok(server)
}

/// The team's server that has a resource. `None` for a shared server, and for Redis.
pub(crate) async fn of_resource(
    controller: &Controller,
    resource: &Resource,
) -> Result<Option<TeamServer>> {
    let Some(name) = resource.database_service() else { return Ok(None) };
    let server = optional(super::find(&controller.client().await?, name).await)?;
    let Some(server) = server else { return Ok(None) };
    describe_one(controller, server.app).await.map(Some)
}

async fn describe_one(controller: &Controller, app: App) -> Result<TeamServer> {
    describe_all(controller, &[app]).await?.pop().ok_or(Error::NotFound)
}

async fn describe_all(controller: &Controller, apps: &[App]) -> Result<Vec<TeamServer>> {
    let spaces = space::report(controller, apps).await?;
    let client = controller.client().await?;
    let mut servers = Vec::new();
    for app in apps {
        servers.push(describe(&client, app, spaces.get(&app.name).copied()).await?);
    }
    Ok(servers)
}

async fn describe(
    db: &impl GenericClient,
    app: &App,
    space: Option<ServerSpace>,
) -> Result<TeamServer> {
    let is_restarting = store::deployments::running(db, &store::apps::id(app)?).await?.is_some();
    // The app is read again, so that it has the release of a deployment that has just finished.
    let app = store::apps::find_any(db, store::apps::id(app)?.as_str()).await?;
    let Size { memory, disk, replicas } = size::of_server(db, &app).await?;
    Ok(TeamServer {
        name: app.name.clone(),
        team: app.team_name().to_owned(),
        provider: app.database_provider().unwrap_or_default().to_owned(),
        kind: app.server_kind().unwrap_or(controller_api::ServerKind::Dedicated),
        version: app.database_version().unwrap_or_default().to_owned(),
        memory,
        disk,
        grows: app.disk_grows(),
        space,
        replicas,
        resources: store::team_servers::resources(db, &app.name).await?,
        is_restarting,
        created_at: app.created_at,
    })
}
