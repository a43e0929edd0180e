//! `flynn rename`: renames an app, and updates its git remotes in the current repository.

use controller_api::{AppRename, RouteSummary};

use crate::app;
use crate::connection::connect;
use crate::context::Context;
use crate::error::Result;
use crate::rc::Cluster;

/// Rename an app
///
/// The app keeps running, and gets the default domain of its new name in addition to its other domains. The old name
/// stays reserved until the app is deleted.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// New name of the app
    name: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    app::check_name(&args.name)?;
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    let app = target.app?;
    let renamed = controller.rename_app(&app, &args.name).await?;
    let AppRename { app, old_name: old, added_routes, kept_routes, services, warnings } = &renamed;
    let new = &app.name;
    let list = |routes: &[RouteSummary]| {
        routes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    };
    let mut lines = vec![format!("Renamed {old} to {new}")];
    if !added_routes.is_empty() {
        lines.push(format!("Added routes: {}", list(added_routes)));
    }
    lines.extend(update_remotes(&target.cluster, old, new, context));
    lines.push("Unchanged:".to_owned());
    if !kept_routes.is_empty() {
        lines.push(format!("  routes: {} (see `flynn route remove`)", list(kept_routes)));
    }
    if !services.is_empty() {
        let names: Vec<_> = services.iter().map(|name| format!("{name}.discoverd")).collect();
        lines.push(format!("  internal addresses: {}", names.join(", ")));
    }
    lines.push("  releases, variables, databases, volumes and logs".to_owned());
    lines.push("  FLYNN_APP_NAME in running jobs (see `flynn restart`)".to_owned());
    lines.push(format!("The name {old} stays reserved until {new} is deleted."));
    lines.push(format!(
        "Use the new name in scripts and image names. In other clones, run `flynn -a {new} remote add`."
    ));
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    context.stderr(lines.join("\n"))
}

/// Points the app's remotes to its new URL, and returns a line for each. The app is renamed even if this fails.
fn update_remotes(cluster: &Cluster, old: &str, new: &str, context: &Context<'_>) -> Vec<String> {
    let git = context.environment.git();
    let url = format!("{}/{new}.git", cluster.git_url);
    let is_old = |url: &str| cluster.app_of_remote(url) == Some(old);
    let mut lines = Vec::new();
    for remote in git.push_remotes().unwrap_or_default() {
        let name = remote.name;
        for key in ["url", "pushurl"].map(|key| format!("remote.{name}.{key}")) {
            let Some(current) = git.config_value(&key).filter(|url| is_old(url)) else { continue };
            lines.push(match git.replace_value(&key, &current, &url) {
                Ok(()) => format!("Changed git remote {name} to {url}"),
                Err(error) => {
                    format!("warning: could not change git remote {name} to {url}: {error}")
                }
            });
        }
    }
    lines.dedup();
    lines
}
