//! A server's replicas: their roles and lag, and failovers.

use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use controller_api::DatabaseServer;
use kit_http::routing::post;
use tokio::time::{Instant, sleep};

use super::{Server, bytes};
use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::ui::{self, Command};
use crate::visitor::Api;

/// Promoting an asynchronous replica takes two failovers.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Routes {
    Router::new().route("/cluster/databases/{service}/servers/{id}/promote", post(promote))
}

impl Server {
    pub(super) fn replicas(&self) -> &[DatabaseServer] {
        self.cluster.as_ref().map_or(&[], |cluster| &cluster.servers)
    }

    pub(super) fn has_one_replica(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.replicas == 1)
    }

    /// Such as `3`, or `2 of 3` if one has a problem.
    pub(super) fn replica_count(&self) -> String {
        let all = self.replicas().len();
        let healthy = self.replicas().iter().filter(|it| it.problem.is_none()).count();
        match &self.own {
            Some(own) if all == 0 => own.replicas.to_string(),
            None if all == 0 => "–".to_owned(),
            _ if healthy < all => format!("{healthy} of {all}"),
            _ => all.to_string(),
        }
    }

    pub(super) fn role<'a>(&self, replica: &'a DatabaseServer) -> &'a str {
        match replica.role.as_str() {
            "primary" => "Primary",
            "sync" => "Synchronous replica",
            "async" => "Asynchronous replica",
            "deposed" => "Former primary",
            "unassigned" => "Unassigned",
            other => other,
        }
    }

    pub(super) fn lag(&self, replica: &DatabaseServer) -> String {
        let cluster = self.cluster.as_ref().filter(|cluster| cluster.generation > 0);
        match (replica.behind.filter(|_| replica.role != "primary"), cluster) {
            (None, _) => "–".to_owned(),
            (Some(0), _) => "None".to_owned(),
            // The replicas of a database come without the unit of their lag.
            (Some(_), None) => "Catching up".to_owned(),
            (Some(amount), Some(cluster)) if cluster.lag_unit.is_empty() => bytes(amount),
            (Some(amount), Some(cluster)) => ui::plain(format!("{amount} {}", cluster.lag_unit)),
        }
    }

    /// The reason of the last change, with hosts in place of the replicas' IDs.
    pub(super) fn reason(&self, reason: &str) -> String {
        let known = self.replicas().iter().filter(|it| !it.host.is_empty() && !it.id.is_empty());
        ui::plain(known.fold(reason.to_owned(), |reason, it| reason.replace(&it.id, &it.host)))
    }

    pub(super) fn can_promote(&self, replica: &DatabaseServer) -> bool {
        replica.is_reachable && ["sync", "async"].contains(&replica.role.as_str())
    }

    pub(super) fn promotion_path(&self, replica: &DatabaseServer) -> String {
        let service = ui::segment(&self.name);
        format!("/cluster/databases/{service}/servers/{}/promote", ui::segment(&replica.id))
    }

    /// Whether several replicas exist, of which none accepts writes.
    pub(super) fn is_stuck(&self) -> bool {
        self.replicas().len() > 1 && !self.replicas().iter().any(|replica| replica.read_write)
    }

    /// The engine's command, which finds this server through one of its apps.
    pub(super) fn engine_command(&self, words: &str) -> Command {
        let app = self.databases.first().and_then(|database| database.apps.first());
        let app = app.filter(|_| self.kind() != "shared");
        let command = app.iter().fold(Command::new("flynn"), |it, app| it.words("-a").arg(app));
        command.words(self.engine.command).words(words)
    }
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
