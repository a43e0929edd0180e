//! `flynn pg settings` and `flynn mysql settings`: list and change the settings of a database's server.

use std::time::{Duration, Instant};

use controller_api::{ServerSetting, ServerSettings, ServerSettingsChange};

use super::server_names::readable_name;
use super::{Attached, Selection};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long restarted replicas may take to run with the new values.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// List or change the settings of the database's server
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Change settings for all databases on the server, and restart it
    Set {
        /// A name from the list and its new value
        #[arg(required = true, value_name = "name=value", value_parser = parse_assignment)]
        settings: Vec<(String, String)>,
    },
    /// Return settings to their defaults, and restart the server
    Unset {
        #[arg(required = true, value_name = "name")]
        names: Vec<String>,
    },
}

fn parse_assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Settings {
    pub(crate) async fn run(self, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
        let Attached { controller, resource, .. } = Attached::find(db, context).await?;
        let server = resource.database_service();
        let server = server
            .ok_or_else(|| Error::msg("the database is not on one of the platform's servers"))?;
        let mut settings = controller.server_settings(server).await?;
        let mut wanted = ServerSettingsChange::default();
        match self.action {
            Some(Action::Set { settings }) => wanted.set.extend(settings),
            Some(Action::Unset { names }) => wanted.unset = names,
            None if self.json => {}
            None => return list(settings, context),
        }
        if wanted != ServerSettingsChange::default() {
            if settings.is_restarting {
                context.stderr("Waiting for a running restart of the server...")?;
                wait_for_restart(&controller, server, settings).await?;
            }
            settings = change(&controller, server, &wanted, context).await?;
        }
        if self.json { context.json(&settings) } else { Ok(()) }
    }
}

fn list(settings: ServerSettings, context: &mut Context<'_>) -> Result<()> {
    context.warn(
        settings.failure.map(|cause| format!("the latest change was rolled back: {cause}")),
    )?;
    context.warn(settings.is_restarting.then_some("the server is restarting"))?;
    let header = ["NAME", "CURRENT", "SET", "ALLOWED"];
    context.list(false, settings.settings, header, |setting| {
        let ServerSetting { name, allowed, value, current, .. } = setting;
        [
            name,
            current.unwrap_or_else(|| "unknown".to_owned()),
            value.unwrap_or_else(|| "default".to_owned()),
            allowed,
        ]
    })
}

/// Returns when all replicas run with the new values.
async fn change(
    controller: &Controller,
    server: &str,
    change: &ServerSettingsChange,
    context: &mut Context<'_>,
) -> Result<ServerSettings> {
    let all = controller.team_servers().await?;
    let found = all.iter().find(|it| it.name == server);
    let name = found.map_or_else(|| server.to_owned(), |it| readable_name(it, &all));
    let wanted = controller.change_server_settings(server, change).await?;
    if wanted.is_restarting {
        context.stderr(match found.is_some_and(|it| it.replicas > 1) {
            true => format!("Restarting the replicas of {name} one at a time..."),
            false => {
                format!("Restarting {name}: its databases are unavailable for a few seconds...")
            }
        })?;
    }
    let values =
        |all: &ServerSettings| Vec::from_iter(all.settings.iter().map(|it| it.value.clone()));
    let mut settings = wait_for_restart(controller, server, wanted.clone()).await?;
    let restarted = Instant::now();
    loop {
        if values(&settings) != values(&wanted) {
            return Err(match settings.failure {
                Some(cause) => {
                    Error::msg(format!("cannot restart {name} with the new settings: {cause}"))
                        .hint("the change was rolled back, and the server keeps its data")
                }
                None => Error::msg(format!("another request has changed the settings of {name}")),
            });
        }
        if settings.is_applied {
            context.stderr(format!("{name} is running with these settings."))?;
            return Ok(settings);
        }
        if restarted.elapsed() > START_TIMEOUT {
            return Err(Error::msg(format!(
                "the settings are stored, but not all replicas of {name} are running with them"
            ))
            .hint("`flynn pg info` or `flynn mysql info` shows their state"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        settings = controller.server_settings(server).await?;
    }
}

async fn wait_for_restart(
    controller: &Controller,
    server: &str,
    mut settings: ServerSettings,
) -> Result<ServerSettings> {
    while settings.is_restarting {
        tokio::time::sleep(POLL_INTERVAL).await;
        settings = controller.server_settings(server).await?;
    }
    Ok(settings)
}
