//! The cluster's database servers: their roles and lag, and failovers.

use std::collections::BTreeSet;
use std::time::Duration;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{App, DatabaseCluster, DatabaseEngine, DatabaseServer, Resource};
use futures_util::future::join_all;
use kit_http::routing::{get, post};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::if_available;
use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Badge, Command, Tone, Unit};
use crate::visitor::Api;

/// Each team and each Redis database has its own servers, so they are paged.
const PER_PAGE: usize = 10;
/// Promoting an asynchronous replica takes two failovers.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/cluster/databases", get(show))
        .route("/cluster/databases/{service}/servers/{id}/promote", post(promote))
}

/// The servers of all databases of an engine, or of one that has its own.
struct Servers {
    engine: DatabaseEngine,
    service: String,
    /// An app whose database they serve, unless all teams share them.
    app: Option<String>,
    is_started: bool,
    cluster: Option<DatabaseCluster>,
}

impl Servers {
    async fn read(
        page: &Page,
        engine: DatabaseEngine,
        service: String,
        app: Option<String>,
    ) -> Self {
        let cluster = if_available(page.api.database_cluster(&service)).await;
        let is_started = cluster.is_some()
            || if_available(page.api.provider_status(engine.provider))
                .await
                .is_none_or(|status| status.started);
        Self { engine, service, app, is_started, cluster }
    }

    fn accepts_writes(&self) -> bool {
        self.cluster.iter().flat_map(|cluster| &cluster.servers).any(|server| server.read_write)
    }

    fn state(&self) -> Badge {
        match &self.cluster {
            None if self.is_started => Tone::Danger.badge("No servers found"),
            None => Tone::Neutral.badge("Not started"),
            Some(_) if !self.accepts_writes() => Tone::Danger.badge("No writes"),
            Some(cluster) if cluster.servers.iter().any(|it| it.problem.is_some()) => {
                Tone::Warning.badge("Degraded")
            }
            Some(_) => Tone::Success.badge("Available"),
        }
    }

    fn role<'a>(&self, server: &'a DatabaseServer) -> &'a str {
        match server.role.as_str() {
            "primary" => "Primary",
            "sync" => "Synchronous replica",
            "async" => "Asynchronous replica",
            "deposed" => "Former primary",
            "unassigned" => "Unassigned",
            other => other,
        }
    }

    fn lag(&self, server: &DatabaseServer) -> String {
        let unit = self.cluster.as_ref().map_or("", |cluster| &cluster.lag_unit);
        match server.behind.filter(|_| server.role != "primary") {
            None => "–".to_owned(),
            Some(0) => "None".to_owned(),
            Some(bytes) if unit.is_empty() => Unit::Bytes.format(bytes as f64),
            Some(amount) => format!("{amount} {unit}"),
        }
    }

    /// The reason of the last change, with hosts in place of the servers' IDs.
    fn reason(&self, reason: &str) -> String {
        let servers = self
            .cluster
            .iter()
            .flat_map(|cluster| &cluster.servers)
            .filter(|it| !it.host.is_empty());
        servers.fold(reason.to_owned(), |reason, server| reason.replace(&server.id, &server.host))
    }

    fn command(&self, words: &str) -> Command {
        let command = self
            .app
            .iter()
            .fold(Command::new("flynn"), |command, app| command.words("-a").arg(app));
        command.words(self.engine.command).words(words)
    }
}

#[derive(Deserialize)]
struct Paging {
    #[serde(default)]
    skip: usize,
}

#[derive(Template)]
#[template(path = "data/servers.html")]
struct ServersPage {
    page: Page,
    groups: Vec<Servers>,
    /// The values of `skip` for the neighbouring pages.
    previous: Option<usize>,
    next: Option<usize>,
}

async fn owner(page: &Page, resource: &Resource) -> Option<String> {
    page.api.app(resource.apps.first()?.as_str()).await.ok().map(|app: App| app.name)
}

/// One database of each server that is not shared.
async fn own_servers(page: &Page) -> Vec<(DatabaseEngine, Resource)> {
    let mut found = Vec::new();
    for engine in DatabaseEngine::ALL {
        let mut seen = BTreeSet::from([engine.service.map(str::to_owned), None]);
        let mut resources = page.api.provider_resources(engine.provider).await.unwrap_or_default();
        resources.retain(|resource| seen.insert(resource.database_service().map(str::to_owned)));
        found.extend(resources.into_iter().map(|resource| (engine, resource)));
    }
    found
}

async fn read_own(page: &Page, engine: DatabaseEngine, resource: &Resource) -> Servers {
    let service = resource.database_service().unwrap_or_default().to_owned();
    Servers::read(page, engine, service, owner(page, resource).await).await
}

async fn show(page: Page, Query(Paging { skip }): Query<Paging>) -> View {
    page.require_cluster_admin()?;
    let shared = DatabaseEngine::ALL.into_iter().filter(|_| skip == 0);
    let shared = shared
        .filter_map(|engine| Some(Servers::read(&page, engine, engine.service?.to_owned(), None)));
    let shared = join_all(shared.collect::<Vec<_>>());
    let own = async {
        let resources = own_servers(&page).await;
        let shown: Vec<_> = resources
            .iter()
            .skip(skip)
            .take(PER_PAGE)
            .map(|(engine, resource)| read_own(&page, *engine, resource))
            .collect();
        (join_all(shown).await, resources.len())
    };
    let (mut groups, (own, count)) = tokio::join!(shared, own);
    groups.extend(own);
    let previous = (skip > 0).then(|| skip.saturating_sub(PER_PAGE));
    let next = Some(skip.saturating_add(PER_PAGE)).filter(|next| *next < count);
    render(&ServersPage { page, groups, previous, next })
}

async fn promote(Api(api): Api, Path((service, id)): Path<(String, String)>) -> Result<Done> {
    api.fail_over_database(&service, Some(&id)).await?;
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        // The controller is unavailable during a failover of its own database.
        let servers = api.database_cluster(&service).await.unwrap_or_default().servers;
        if let Some(server) = servers.iter().find(|server| server.id == id && server.read_write) {
            return Ok(Done::notice(format!("{} is the primary and accepts writes.", server.host)));
        }
    }
    Err(Error::invalid(
        "The failover has started, but this server does not accept writes yet. The table shows its progress.",
    ))
}
