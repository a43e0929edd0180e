//! Repairs the host names of resources, and deletes the servers that keep no data any more.

use std::time::Duration;

use appliance_api::driver::ClusterState;
use axum::extract::Path;
use controller_api::{App, META_DATABASE_REMOVED};
use kit_http::{ApiError, Query};

use super::restorable::{Guard, Options};
use crate::apps::resources::servers::removed::Servers;
use crate::apps::resources::servers::{self, endpoints, has_own_providers, names};
use crate::apps::resources::{backups, engines, provisioning};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::{Backends, Controller};
use crate::store;
use crate::store::change::Change;

/// Unused servers and names are searched for in one of this many rounds.
const ROUNDS_PER_SWEEP: u64 = 60;
/// How long a server stays after it was last chosen for a database, which may not have arrived yet.
const GRACE: Duration = Duration::from_secs(3600);
/// How long a server may take to say what it keeps.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs in every controller.
pub(crate) async fn keep_tidy(controller: Controller) {
    let mut verified = names::Verified::default();
    for round in 0_u64.. {
        let is_sweep = round % ROUNDS_PER_SWEEP == 0;
        if is_sweep {
            verified = names::Verified::default();
            report("delete the host names of databases", names::delete_unused(&controller).await);
        }
        if let Some(discoverd) = controller.hosts().discoverd() {
            let repaired = verified.repair(controller.pool(), discoverd).await;
            report("repair the host names of databases", repaired);
        }
        report("delete a database server", Box::pin(delete_unused(&controller, is_sweep)).await);
        tokio::time::sleep(controller.config().tidy_interval).await;
    }
}

fn report(what: &str, result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(error = error.message(), "cannot {what}, retrying later");
    }
}

/// Finishes the deletion of marked servers. A sweep also deletes those that are unused.
async fn delete_unused(controller: &Controller, is_sweep: bool) -> Result<()> {
    let mut servers = store::team_servers::list(&controller.client().await?).await?;
    servers.retain(|app| app.database_provider().is_some_and(has_own_providers));
    let mut result = Ok(());
    for app in servers {
        if app.meta.contains_key(META_DATABASE_REMOVED) {
            result = result.and(delete_marked(controller, &app).await);
        } else if is_sweep && is_unused(controller, &app).await? {
            result = result.and(mark(controller, &app, Some(GRACE), None).await);
        }
    }
    result
}

async fn is_unused(controller: &Controller, app: &App) -> Result<bool> {
    let (client, id) = (controller.client().await?, store::apps::id(app)?);
    if !store::team_servers::resources(&client, &app.name).await?.is_empty()
        || store::team_servers::is_awaited(&client, &id, GRACE).await?
    {
        return Ok(false);
    }
    if backups::needs_server(&client, app).await? {
        return Ok(false);
    }
    let server = servers::find(&client, &app.name).await?;
    drop(client);
    // It has never had a database, or comes from a cluster backup, which has no removed ones.
    if !engines::is_started(controller, app).await? {
        return Ok(true);
    }
    let removed =
        tokio::time::timeout(TIMEOUT, provisioning::removed_by(controller, &server.provider));
    Ok(matches!(removed.await, Ok(Ok(removed)) if removed.is_empty()))
}

/// `DELETE /database-servers/:name`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    Query(options): Query<Options>,
) -> Result<()> {
    let client = controller.client().await?;
    let server = endpoints::find_own(&client, &caller, &name).await?;
    if !server.database_provider().is_some_and(has_own_providers) {
        return Err(Error::invalid(
            "a Redis server is deleted with its resource: use `flynn resource remove`",
        ));
    }
    if store::team_servers::is_awaited(&client, &store::apps::id(&server)?, Duration::ZERO).await? {
        let text = "an operation may be creating or moving a database on this server: try again when it has finished";
        return Err(ApiError::conflict(text).into());
    }
    drop(client);
    let servers = Servers { team: server.team_name().to_owned(), name: Some(name) };
    let guard = Guard::new(&controller, &caller, servers, &options).await?;
    let work = {
        let controller = controller.clone();
        async move {
            mark(&controller, &server, None, Some(&guard)).await?;
            delete_marked(&controller, &server).await
        }
    };
    controller.finish("delete database server", work).await
}

/// Deletes a server that has no resources, with all its data.
pub(crate) async fn delete_empty(controller: &Controller, server: &App) -> Result<()> {
    mark(controller, server, None, None).await?;
    delete_marked(controller, server).await
}

/// Keeps the server from getting databases. With `grace`, a server that is awaited is left alone.
async fn mark(
    controller: &impl Backends,
    server: &App,
    grace: Option<Duration>,
    guard: Option<&Guard>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let (id, name) = (store::apps::id(server)?, &server.name);
    store::team_servers::lock(&change).await?;
    store::apps::lock(&change, &id).await?;
    if let Some(grace) = grace
        && store::team_servers::is_awaited(change.tx(), &id, grace).await?
    {
        return Ok(());
    }
    let count = store::team_servers::resources(change.tx(), name).await?.len();
    if count > 0 {
        let text = format!(
            "the server {name} is not empty (databases: {count}): remove or move them first"
        );
        return Err(ApiError::conflict(text).into());
    }
    if let Some(guard) = guard {
        guard.check(&change).await?;
    }
    store::team_servers::mark_removed(&change, &id).await?;
    Ok(change.commit().await?)
}

async fn delete_marked(controller: &Controller, server: &App) -> Result<()> {
    Box::pin(super::delete_all(controller, server, &store::apps::id(server)?)).await?;
    let mut services = peer_names(controller, &server.name).await.unwrap_or_default();
    services.extend([server.name.clone(), format!("{}-api", server.name)]);
    for service in services {
        if let Err(error) = names::delete_service(controller, &service).await {
            tracing::warn!(service, error = error.message(), "cannot delete a service");
        }
    }
    Ok(())
}

/// The services that give the peers in a server's state their DNS names, such as `SERVICE.discoverd:27017`.
async fn peer_names(controller: &Controller, server: &str) -> Option<Vec<String>> {
    let meta = controller.config().discoverd.as_ref()?.meta(server).await.ok()??;
    let state: ClusterState = meta.parse().ok()?;
    let values = state.instances().flat_map(|peer| peer.meta.values());
    let services = values.filter_map(|value| Some(value.split_once('.')?.0));
    Some(
        services
            .filter(|service| host_api::is_peer_name(server, service))
            .map(str::to_owned)
            .collect(),
    )
}
