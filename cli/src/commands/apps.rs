//! `flynn apps`: lists the apps that the user can see.

use controller_api::{AppStatus, AppStatusFilter};
use kit_terminal::Table;

use crate::app::{describe_problem, describe_state, web_url};
use crate::context::Context;
use crate::error::Result;
use crate::rc::Cluster;
use crate::render;

/// List all apps; on a terminal, with their state and URL
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let cluster = context.target()?.cluster;
    let controller = context.connect(&cluster)?;
    if context.is_terminal() && !args.json {
        let mut list = controller.app_statuses(&AppStatusFilter::default()).await?;
        let system = AppStatusFilter { system: true, ..AppStatusFilter::default() };
        let system = controller.app_statuses(&system).await?.apps;
        let (troubled, healthy): (Vec<_>, Vec<_>) =
            system.into_iter().partition(|it| it.state.is_troubled());
        list.apps.extend(troubled);
        context.table(&states(&list.apps, &cluster))?;
        return match healthy.len() {
            0 => Ok(()),
            count => context.stderr(format!(
                "System apps without problems: {count}. To list them: flynn apps | cat"
            )),
        };
    }
    let apps = controller.apps().await?;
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
    context.table(&table)
}

fn states(apps: &[AppStatus], cluster: &Cluster) -> Table {
    let has_problems = apps.iter().any(|status| !status.problems.is_empty());
    let header = ["NAME", "TEAM", "STATE", "JOBS", "RELEASE", "URL", "CAUSE"];
    let rows = apps.iter().map(|status| {
        let AppStatus { app, jobs, release_number, routes, problems, .. } = status;
        let cause = problems.first().map(describe_problem).unwrap_or_default();
        [
            app.name.clone(),
            app.team_name().to_owned(),
            describe_state(status),
            format!("{}/{}", jobs.up, jobs.desired),
            if *release_number == 0 { "-".to_owned() } else { format!("v{release_number}") },
            web_url(cluster, routes).unwrap_or_else(|| "-".to_owned()),
            if cause.chars().count() > 80 { format!("{cause:.77}...") } else { cause },
        ]
    });
    render::table(header.map(|title| (title, title != "CAUSE" || has_problems)), rows)
}
