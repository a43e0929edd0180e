//! `flynn info`: shows an app's URLs, release, processes, databases, domains and volumes.

use controller_api::{AppInfo, Release, ResourceSummary, RouteSummary};
use kit_terminal::Table;
use registry_api::META_IMAGE;

use crate::app::{self, describe_resource, describe_volume, web_url};
use crate::connection::connect;
use crate::context::Context;
use crate::error::Result;

/// Show an app's state, URLs, release, processes, databases, domains and volumes
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(serde::Serialize)]
struct InfoWithState {
    #[serde(flatten)]
    info: AppInfo,
    state: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    let app = target.app?;
    let info = controller.app_info(&app).await?;
    if args.json {
        let state = app::describe_state(&controller.app_status(&app).await?);
        return context.json(&InfoWithState { info, state });
    }
    let mut table = Table::new();
    if context.is_terminal() {
        let status = controller.app_status(&app).await?;
        table.row(["State:".to_owned(), app::describe_state(&status)]);
        for problem in &status.problems {
            table.row(["Problem:".to_owned(), app::describe_problem(problem)]);
        }
    }
    let meta = |key: &str| info.release.as_ref()?.meta.get(key).cloned();
    let is_pushed = info.release.is_none() || meta("git").is_some_and(|git| git == "true");
    if let Some(image) = meta(META_IMAGE) {
        table.row(["Image:".to_owned(), image]);
    }
    if context.is_terminal()
        && let Some(subject) = info.release.as_ref().and_then(Release::commit_subject)
    {
        let commit = meta("git.commit").unwrap_or_default();
        table.row(["Commit:".to_owned(), format!("{commit:.7} {subject}")]);
    }
    let name = &info.app.name;
    if is_pushed && !target.cluster.git_url.is_empty() {
        table.row(["Git URL:".to_owned(), format!("{}/{name}.git", target.cluster.git_url)]);
    }
    if let Some(url) = web_url(&target.cluster, &info.routes) {
        table.row(["Web URL:".to_owned(), url]);
    }
    // Two tables, so that the lines that scripts read keep their alignment.
    context.stdout(format!("=== {name}"))?;
    context.table(&table)?;
    context.print(&format!("\n{}", details(&info)))
}

fn details(info: &AppInfo) -> String {
    let mut table = Table::new();
    let mut rows = |label: &str, values: Vec<String>| {
        let mut values = values.into_iter();
        table.row([label.to_owned(), values.next().unwrap_or_else(|| "none".to_owned())]);
        values.for_each(|value| table.row([String::new(), value]));
    };
    if info.app.is_preview() {
        rows(
            "Preview:",
            vec!["deleted with its data when its pull request closes or is idle".to_owned()],
        );
    }
    rows("Release:", info.release.iter().map(describe_release).collect());
    if let Some(problem) = &info.unbuilt_push {
        rows("Last push:", vec![problem.clone()]);
    }
    let processes = info.processes.iter().map(|(name, jobs)| match jobs.sleeping {
        true => format!("{name} (sleeping)"),
        false => format!("{name}={} ({} up)", jobs.desired, jobs.up),
    });
    rows("Processes:", processes.collect());
    let resource = |resource: &ResourceSummary| match resource.shared_with.join(", ").as_str() {
        "" => describe_resource(resource),
        apps => format!("{} (shared with {apps})", describe_resource(resource)),
    };
    rows("Databases:", info.resources.iter().map(resource).collect());
    let route = |route: &RouteSummary| match &route.redirect_to {
        Some(domain) => format!("{route} (redirects to {domain})"),
        None => route.to_string(),
    };
    rows("Domains:", info.routes.iter().map(route).collect());
    rows("Volumes:", info.volumes.iter().map(describe_volume).collect());
    rows("Maintenance:", vec![if info.maintenance { "on" } else { "off" }.to_owned()]);
    if !info.app.former_names.is_empty() {
        rows("Former names:", vec![info.app.former_names.join(", ")]);
    }
    if info.app.private {
        rows("Private:", vec!["yes (it has no default route)".to_owned()]);
    }
    if let Some(group) = &info.app.group {
        rows("Group:", vec![app::describe_group(group)]);
    }
    let aliases = info.release.iter().flat_map(controller_api::host_aliases::all);
    let aliases: Vec<_> = aliases.map(|(name, variable)| format!("{name} ({variable})")).collect();
    if !aliases.is_empty() {
        rows("Host aliases:", aliases);
    }
    if !info.consents.is_empty() {
        rows("Consents:", info.consents.iter().map(ToString::to_string).collect());
    }
    if !info.app.team.is_empty() {
        rows("Team:", vec![info.app.team.clone()]);
    }
    table.render()
}

fn describe_release(release: &Release) -> String {
    match release.description.as_str() {
        "" => release.label(),
        description => format!("{} ({description})", release.label()),
    }
}
