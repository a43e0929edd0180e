//! The copies that providers keep: the commands that list and purge them.

use controller_api::{KeptCopy, KeptReason, PurgeRequest, TeamServer};
use kit_units::format_size;

use crate::connection::Controller;
use crate::context::Context;
use crate::database::resource::explain_unknown_provider;
use crate::database::server_names::readable_name;
use crate::error::{Error, Result};
use crate::render::{self, age, time};

async fn find(controller: &Controller, provider: &str) -> Result<Vec<KeptCopy>> {
    let copies = controller.kept_copies(provider).await;
    explain_unknown_provider(controller, provider, copies).await
}

/// The servers that give those of `copies` their readable names. The names of teams' servers end with a UUID.
async fn servers(controller: &Controller, copies: &[KeptCopy]) -> Result<Vec<TeamServer>> {
    if copies.iter().all(|copy| !copy.server.contains('-')) {
        return Ok(Vec::new());
    }
    Ok(controller.team_servers().await?)
}

fn server_name(copy: &KeptCopy, servers: &[TeamServer]) -> String {
    let server = servers.iter().find(|server| server.name == copy.server);
    server.map_or_else(|| copy.server.clone(), |server| readable_name(server, servers))
}

/// `flynn resource removed`
pub(super) async fn list(provider: &str, json: bool, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let copies = find(&controller, provider).await?;
    if json {
        return context.json(&copies);
    }
    let is_terminal = context.is_terminal();
    let servers = if is_terminal { servers(&controller, &copies).await? } else { Vec::new() };
    let columns = [
        ("ID", true),
        ("APPS", true),
        ("SIZE", true),
        ("SERVER", is_terminal && copies.iter().any(|copy| !copy.server.is_empty())),
        ("REASON", is_terminal),
        ("REMOVED", true),
        ("KEPT UNTIL", true),
    ];
    let rows = copies.into_iter().map(|copy| {
        let server = server_name(&copy, &servers);
        let KeptCopy { removed, reason, .. } = copy;
        [
            removed.id,
            removed.apps.join(", "),
            format_size(removed.bytes),
            server,
            reason.to_string(),
            age(removed.removed_at),
            removed.destroyed_at.map(time).unwrap_or_default(),
        ]
    });
    context.table(&render::table(columns, rows))
}

/// `flynn resource purge`
pub(super) async fn purge(
    provider: &str,
    id: String,
    server: Option<&str>,
    yes: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let controller = context.controller()?;
    let mut copies = find(&controller, provider).await?;
    copies.retain(|copy| copy.removed.id == id);
    let servers = servers(&controller, &copies).await?;
    let names = Vec::from_iter(copies.iter().map(|copy| server_name(copy, &servers)));
    let mut selected = copies.iter().zip(&names).filter(|(copy, name)| {
        server.is_none_or(|server| server == copy.server || server == name.as_str())
    });
    let (copy, name) = match (selected.next(), selected.next()) {
        (Some(only), None) => only,
        _ if copies.is_empty() => {
            let hint = format!(
                "`flynn resource removed {provider}` lists the copies and their IDs, which are not the resources' UUIDs"
            );
            return Err(
                Error::msg(format!("{provider} keeps no copy with the ID {id:?}")).hint(hint)
            );
        }
        _ => {
            let text = match server {
                Some(server) => format!("server {server:?} keeps no copy with this ID"),
                None => "several servers keep a copy with this ID".to_owned(),
            };
            return Err(
                Error::msg(text).hint(format!("use --server {}", names.join(" or --server ")))
            );
        }
    };
    let (what, loss) = match copy.reason {
        KeptReason::Removed => ("the removed resource", "It can then no longer be restored"),
        KeptReason::Moved => {
            ("the old copy of the moved database", "The move can then no longer be undone")
        }
        KeptReason::Replaced => {
            ("the replaced database", "The restore that replaced it can then no longer be undone")
        }
    };
    let mut what = what.to_owned();
    if !copy.removed.apps.is_empty() {
        what += &format!(" of {}", copy.removed.apps.join(", "));
    }
    if !name.is_empty() {
        what += &format!(" on server {name}");
    }
    what += &format!(" ({})", format_size(copy.removed.bytes));
    if !yes && !context.confirm(&format!("Destroy {what}? {loss}."))? {
        return Ok(());
    }
    let request = PurgeRequest { id, server: Some(copy.server.clone()) };
    controller.purge_copy(provider, &request).await?;
    context.stderr(format!("Destroyed {what}."))
}
