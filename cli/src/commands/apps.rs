//! `flynn apps`: lists the apps that the user can see.

use kit_terminal::Table;

use crate::context::Context;
use crate::error::Result;

/// List all apps
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn apps [--json]")]
pub(crate) struct Args {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let apps = context.controller()?.apps().await?;
    if args.json {
        return context.json(&apps);
    }
    // Scripts count columns, so a cluster without teams keeps its two.
    let columns = if apps.iter().all(|app| app.team.is_empty()) { 2 } else { 3 };
    let mut table = Table::with_header(&["ID", "NAME", "TEAM"][..columns]);
    for app in apps {
        let id = app.id.as_ref().map_or("", |id| id.as_str());
        table.row([id, &app.name, app.team_name()].into_iter().take(columns));
    }
    context.print(&table.render())
}
