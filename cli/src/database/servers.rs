//! `status` and `failover`: the replication chain of the database servers.

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::{DatabaseCluster, DatabaseEngine, DatabaseServer};
use kit_terminal::Table;
use kit_units::format_size;
use tokio::time::{Instant, sleep};

use super::{Access, Engine, Selection, current_env, resolve};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::ago;

/// A failover takes seconds; promoting an async takes two failovers.
const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Failover {
    /// Host or ID of the new primary, as listed by status (default: the sync)
    #[arg(long, value_name = "server")]
    to: Option<String>,
    /// Run a single server without replicas because the others are lost
    #[arg(long)]
    alone: bool,
    /// With --alone: proceed even if the server may lack acknowledged writes
    #[arg(long, requires = "alone")]
    accept_loss: bool,
}

pub(super) async fn status(db: Selection<'_>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let cluster = Servers::find(db, Access::Read, context).await?.read().await?;
    if json { context.json(&cluster) } else { context.print(&text(&cluster, Utc::now())) }
}

pub(super) async fn fail_over(
    db: Selection<'_>,
    args: Failover,
    context: &mut Context<'_>,
) -> Result<()> {
    let servers = Servers::find(db, Access::Manage, context).await?;
    let Servers { engine, controller, service } = &servers;
    let before = servers.read().await?;
    let old = before.servers.first().map(|server| server.id.clone()).unwrap_or_default();
    if before.servers.len() == 1 && !args.alone {
        // The platform's own database has no marker for its process type, which has the name of its app.
        let app = controller.app(service).await.unwrap_or_default();
        let process = app.database_process().unwrap_or(service);
        let command = match app.is_team_server() {
            true => format!("flynn resource resize {service} --replicas 3"),
            false => format!("flynn -a {service} scale {process}=3"),
        };
        return Err(Error::msg(format!("cannot fail over: {} has only one server", engine.title))
            .hint(format!(
                "a failover needs three hosts; once the cluster has them, run `{command}`"
            )));
    }
    let to = args.to.map(|wanted| find(&before, &wanted, engine.command)).transpose()?;
    let started = if args.alone {
        controller.run_database_alone(service, to.as_deref(), args.accept_loss).await
    } else {
        controller.fail_over_database(service, to.as_deref()).await
    };
    started.map_err(|error| {
        Error::from(error).hint(format!("run `flynn {} status` to see the servers", engine.command))
    })?;
    let is_done = |cluster: &DatabaseCluster| {
        let changed = if args.alone { cluster.singleton } else { cluster.servers[0].id != old };
        changed && cluster.servers[0].read_write
    };
    let after = servers.wait(is_done).await?;
    context
        .stdout(format!("{} is the primary and accepts writes.", name(&after, &after.servers[0])))
}

/// The service of the app's database. `None` selects the shared server: if the app has no database, and while the
/// platform's own database is unavailable, without which the controller knows no apps.
async fn service_of_app(
    engine: &Engine,
    controller: &Controller,
    app: &str,
    access: Access,
    context: &mut Context<'_>,
) -> Result<Option<String>> {
    if engine.service == DatabaseEngine::POSTGRES.service {
        let platform = optional(controller.database_cluster("postgres").await)?;
        if platform.is_some_and(|cluster| !cluster.servers.iter().any(|server| server.read_write)) {
            return Ok(None);
        }
    }
    let env = current_env(controller, app).await?;
    if engine.id(&env).is_none() && engine.name(controller, app, &env, None).await?.is_none() {
        return Ok(env.get(engine.marker).cloned());
    }
    let resolved =
        resolve(Selection { engine, name: None }, controller, app, access, context).await?;
    match resolved.name {
        None => Ok(env.get(engine.marker).cloned()),
        Some(_) => Ok(resolved.resource?.database_service().map(str::to_owned)),
    }
}

/// The servers of the app's database, or the shared ones of an engine.
struct Servers<'a> {
    engine: &'a Engine,
    controller: Controller,
    service: String,
}

impl<'a> Servers<'a> {
    async fn find(
        selection: Selection<'a>,
        access: Access,
        context: &mut Context<'_>,
    ) -> Result<Self> {
        let Selection { engine, name: db } = selection;
        let (controller, service) = match (engine.service, db) {
            (Some(shared), None) => {
                let controller = context.controller()?;
                let own = match context.controller_and_app() {
                    Ok((_, app)) if app != shared => {
                        service_of_app(engine, &controller, &app, access, context).await?
                    }
                    Ok(_) | Err(_) => None,
                };
                (controller, own.unwrap_or_else(|| shared.to_owned()))
            }
            (None, _) | (_, Some(_)) => {
                let (controller, app) = context.controller_and_app()?;
                let resource =
                    resolve(selection, &controller, &app, access, context).await?.resource?;
                (controller, resource.database_service().unwrap_or_default().to_owned())
            }
        };
        Ok(Self { engine, controller, service })
    }

    async fn read(&self) -> Result<DatabaseCluster> {
        let found = optional(self.controller.database_cluster(&self.service).await)?;
        if let Some(cluster) = found.filter(|cluster| !cluster.servers.is_empty()) {
            return Ok(cluster);
        }
        let DatabaseEngine { title, provider, .. } = self.engine.names;
        let status = self.controller.provider_status(provider).await;
        Err(Error::msg(format!("no {title} servers found")).hint(
            if status.is_ok_and(|status| !status.started) {
                format!("they start with the first `flynn resource add {provider}`")
            } else {
                "run `flynn-host doctor` to find the cause".to_owned()
            },
        ))
    }

    /// Polls until `is_done`. Ignores errors, because the controller is unavailable during a failover of its database.
    async fn wait(&self, is_done: impl Fn(&DatabaseCluster) -> bool) -> Result<DatabaseCluster> {
        let until = Instant::now() + TIMEOUT;
        loop {
            sleep(INTERVAL).await;
            if let Ok(cluster) = self.read().await
                && is_done(&cluster)
            {
                return Ok(cluster);
            }
            if Instant::now() > until {
                return Err(Error::msg("timed out waiting for the new primary to accept writes")
                    .hint(format!("run `flynn {} status` to see the cause", self.engine.command)));
            }
        }
    }
}

/// Resolves a host name or an ID prefix to a server ID.
pub fn find(cluster: &DatabaseCluster, wanted: &str, command: &str) -> Result<String> {
    let is_match =
        |server: &&DatabaseServer| server.host == wanted || server.id.starts_with(wanted);
    let mut found = cluster.servers.iter().filter(is_match);
    match (found.next(), found.next()) {
        (Some(server), None) if !wanted.is_empty() => Ok(server.id.clone()),
        (None, _) => Err(Error::msg(format!("unknown server {wanted:?}"))
            .hint(format!("list the servers with `flynn {command} status`"))),
        _ => {
            Err(Error::msg(format!("multiple servers match {wanted:?}"))
                .hint("specify a server ID"))
        }
    }
}

/// The first part of a UUID.
fn short(id: &str) -> &str {
    id.split('-').next().unwrap_or(id)
}

/// The server's host, or its ID if it shares the host with another server.
fn name<'a>(cluster: &DatabaseCluster, server: &'a DatabaseServer) -> &'a str {
    let on_it = cluster.servers.iter().filter(|other| other.host == server.host).count();
    if server.host.is_empty() || on_it > 1 { short(&server.id) } else { &server.host }
}

pub fn text(cluster: &DatabaseCluster, now: DateTime<Utc>) -> String {
    let mut table = Table::with_header(&["ID", "HOST", "ROLE", "BEHIND", "STATUS"]);
    for server in &cluster.servers {
        let behind = server.behind.filter(|_| server.role != "primary");
        let behind = behind.map(|amount| match cluster.lag_unit.as_str() {
            "" => format_size(amount),
            unit => format!("{amount} {unit}"),
        });
        let healthy = if server.read_write { "accepts writes" } else { "replicates" };
        let status = server.problem.as_deref().unwrap_or(healthy);
        table.row([
            short(&server.id),
            if server.host.is_empty() { "-" } else { &server.host },
            &server.role,
            behind.as_deref().unwrap_or("-"),
            status,
        ]);
    }
    let mut text = table.render();
    if let Some(reason) = &cluster.frozen {
        text += &format!("The cluster is frozen: {reason}\n");
    }
    if cluster.singleton {
        text += "No other server has a copy of the data.\n";
    }
    if let Some(change) = &cluster.change {
        let what = if change.failover { "Last failover" } else { "Last change" };
        let when = ago(change.at.map(|at| at.0), now).to_lowercase();
        let named = |reason: String, server: &DatabaseServer| {
            reason.replace(&server.id, name(cluster, server))
        };
        let reason = cluster.servers.iter().fold(change.reason.clone(), named);
        text += &format!("{what}: {when}, {reason}\n");
    }
    text
}
