//! The database servers of teams: the commands that list and change them.

use std::time::Duration;

use controller_api::{TeamServer, TeamServerChange};
use kit_units::Bytes;

use crate::context::Context;
use crate::database::placement::Size;
use crate::database::server_names::{self, readable_name};
use crate::database::space;
use crate::error::{Error, Result};
use crate::prompt::confirms_destruction;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Remove a database server that has no resources, before its removed databases expire
    Remove {
        #[arg(short, long)]
        yes: bool,
        /// Name, as listed by `flynn resource servers`
        server: String,
    },
}

/// `flynn resource servers`
pub(super) async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let servers = context.controller()?.team_servers().await?;
    let size = |bytes| if bytes == 0 { String::new() } else { Bytes(bytes).to_string() };
    let row = |server: &TeamServer| {
        [
            server.name.clone(),
            server.team.clone(),
            server.provider.clone(),
            server.version.clone(),
            server.kind.to_string(),
            size(server.memory),
            size(server.disk),
            server.replicas.to_string(),
            server.resources.len().to_string(),
        ]
    };
    if !context.is_terminal() {
        let header = [
            "NAME",
            "TEAM",
            "PROVIDER",
            "VERSION",
            "KIND",
            "MEMORY",
            "DISK",
            "REPLICAS",
            "DATABASES",
        ];
        return context.list(json, &servers, header, row);
    }
    let header = [
        "NAME",
        "TEAM",
        "PROVIDER",
        "VERSION",
        "KIND",
        "MEMORY",
        "DISK",
        "USED",
        "FREE",
        "GROWS TO",
        "REPLICAS",
        "DATABASES",
    ];
    context.list(json, &servers, header, |server| {
        let [_, team, provider, version, kind, memory, disk, replicas, databases] = row(server);
        let name = readable_name(server, &servers);
        let [used, free, max] = space::columns(server);
        [name, team, provider, version, kind, memory, disk, used, free, max, replicas, databases]
    })
}

/// `flynn resource resize`
pub(super) async fn resize(name: &str, size: Size, context: &mut Context<'_>) -> Result<()> {
    let Size { memory, disk, replicas, .. } = size;
    let change = TeamServerChange { memory, disk, grow: size.grow(), replicas };
    if change == TeamServerChange::default() {
        return Err(Error::msg("nothing to change")
            .hint("use --memory, --disk, --grow, --no-grow or --replicas"));
    }
    let controller = context.controller()?;
    let app = server_names::resolve(&controller, name).await?;
    let mut server = controller.change_team_server(&app, &change).await?;
    if server.is_restarting {
        context.stderr(format!("Restarting {name}..."))?;
    }
    while server.is_restarting {
        tokio::time::sleep(POLL_INTERVAL).await;
        server = controller.team_server(&app).await?;
    }
    let TeamServer { memory, disk, replicas, .. } = server;
    let lacks_space = server.space.is_some_and(|space| space.is_growing);
    if change.memory.is_some_and(|it| it != memory)
        || change.disk.is_some_and(|it| it > disk || lacks_space)
    {
        return Err(Error::msg(format!("{name} could not be restarted with its new size"))
            .hint(format!("a cluster admin can see the cause with `flynn -a {app} deployment`")));
    }
    let growth = if server.grows { "grows automatically" } else { "fixed" };
    let disk =
        if disk == 0 { String::new() } else { format!("disk: {} ({growth}), ", Bytes(disk)) };
    context
        .stderr(format!("Resized {name} (memory: {}, {disk}replicas: {replicas}).", Bytes(memory)))
}

/// `flynn resource servers remove`
pub(super) async fn remove(name: &str, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let app = server_names::resolve(&controller, name).await?;
    controller.team_server(&app).await?;
    let question = format!(
        "The removed and moved databases on {name} can then no longer be restored, not even from its continuous backup. Are you sure you want to remove the server?"
    );
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    let mut result = match yes {
        true => controller.delete_team_server_confirmed(&app).await,
        false => controller.delete_team_server(&app).await,
    };
    if confirms_destruction(&result, "Remove the server", context)? {
        result = controller.delete_team_server_confirmed(&app).await;
    }
    result?;
    context.stderr(format!("Removed {name}."))
}
