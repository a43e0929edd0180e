//! The database servers of teams: the options that choose one, and the commands that list and change them.

use std::time::Duration;

use controller_api::{ClientError, ServerOptions, TeamServer, TeamServerChange};
use kit_terminal::Table;
use kit_units::{Bytes, parse_binary_size};

use crate::context::Context;
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Give the database a server of its own instead of using the team's
    #[arg(long)]
    dedicated: bool,
    /// Use this server of the team, as listed by `flynn resource servers`
    #[arg(long, value_name = "name")]
    server: Option<String>,
    /// Major version of the engine, such as 17
    #[arg(long, value_name = "version")]
    version: Option<String>,
    #[command(flatten)]
    size: Size,
    /// How a PostgreSQL database sorts text [default: en_US.UTF-8]
    #[arg(long, value_name = "locale")]
    locale: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Size {
    /// Memory limit of each replica of the server, such as 2GB
    #[arg(long, value_name = "size", value_parser = parse_size)]
    memory: Option<u64>,
    /// Size of each replica's volume, such as 20GB
    #[arg(long, value_name = "size", value_parser = parse_size)]
    disk: Option<u64>,
    /// Number of replicas including the primary: 1 or 3
    #[arg(long, value_name = "count")]
    replicas: Option<u32>,
}

impl From<Options> for ServerOptions {
    fn from(Options { dedicated, server, version, size, locale }: Options) -> Self {
        let Size { memory, disk, replicas } = size;
        Self { dedicated, server, version, memory, disk, replicas, locale }
    }
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    let bytes = parse_binary_size(text).filter(|_| text.ends_with(char::is_alphabetic));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or("expected a size with a unit, such as 2GB")
}

fn failed(error: ClientError) -> Error {
    Error::requiring("database servers for teams", error)
}

/// `flynn resource servers`
pub(super) async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let servers = context.controller()?.team_servers().await.map_err(failed)?;
    if json {
        return context.json(&servers);
    }
    let header =
        ["NAME", "TEAM", "PROVIDER", "VERSION", "KIND", "MEMORY", "DISK", "REPLICAS", "DATABASES"];
    let mut table = Table::with_header(&header);
    for server in servers {
        let size = |bytes| if bytes == 0 { String::new() } else { Bytes(bytes).to_string() };
        table.row([
            server.name,
            server.team,
            server.provider,
            server.version,
            server.kind.to_string(),
            size(server.memory),
            size(server.disk),
            server.replicas.to_string(),
            server.resources.len().to_string(),
        ]);
    }
    context.print(&table.render())
}

/// `flynn resource resize`
pub(super) async fn resize(name: &str, size: Size, context: &mut Context<'_>) -> Result<()> {
    let Size { memory, disk, replicas } = size;
    let change = TeamServerChange { memory, disk, replicas };
    if change == TeamServerChange::default() {
        return Err(Error::msg("nothing to change").hint("use --memory, --disk or --replicas"));
    }
    let controller = context.controller()?;
    let mut server = controller.change_team_server(name, &change).await.map_err(failed)?;
    if server.is_restarting {
        context.stderr(format!("Restarting {name}..."))?;
    }
    while server.is_restarting {
        tokio::time::sleep(POLL_INTERVAL).await;
        server = controller.team_server(name).await.map_err(failed)?;
    }
    let TeamServer { memory, disk, replicas, .. } = server;
    if change.memory.is_some_and(|it| it != memory) || change.disk.is_some_and(|it| it != disk) {
        return Err(Error::msg(format!("{name} could not be restarted, and keeps its settings"))
            .hint(format!("a cluster admin can see the cause with `flynn -a {name} deployment`")));
    }
    context.stderr(format!("Resized {name} (memory: {}, replicas: {replicas}).", Bytes(memory)))
}

/// `flynn resource remove-server`
pub(super) async fn remove(name: &str, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    controller.team_server(name).await.map_err(failed)?;
    let question = format!(
        "The removed databases on {name} can then no longer be restored. Are you sure you want to remove the server?"
    );
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    controller.delete_team_server(name).await.map_err(failed)?;
    context.stderr(format!("Removed {name}."))
}
