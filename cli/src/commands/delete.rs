//! `flynn delete`: deletes an app with its routes, releases and resources.

use std::time::Duration;

use controller_api::{AppDeletion, AppDeletionEvent, AppInfo, EventFilter, EventType};
use tokio::time::Instant;

use crate::app::{describe_resource, describe_volume};
use crate::connection::{Controller, Events, connect};
use crate::context::Context;
use crate::error::{Error, Result};

/// How long the deletion may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Delete an app with its code, routes, volumes and databases
///
/// Databases that are attached to other apps are kept.
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn delete [-y] [-r <remote>]")]
pub(crate) struct Args {
    #[arg(short, long)]
    yes: bool,
    /// Name of the git remote to remove; empty for none
    #[arg(short, long, default_value = "flynn")]
    remote: String,
    /// Refused with a hint: Heroku's way to name the app
    #[arg(hide = true)]
    name: Option<String>,
    /// Refused with a hint: Heroku's way to skip the prompt
    #[arg(long, hide = true)]
    confirm: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if let Some(name) = args.name.or(args.confirm) {
        return Err(Error::msg(format!("unexpected app name {name:?}"))
            .hint(format!("use `flynn -a {name} delete`, with -y to skip the prompt")));
    }
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    let app = target.app?;
    let info = controller.app_info(&app).await?;
    let previews = controller.previews(&app).await?;
    let previews: Vec<_> = previews.into_iter().filter_map(|preview| preview.app).collect();
    let has_data = !(info.resources.is_empty() && info.volumes.is_empty() && previews.is_empty());
    // The controller refuses to delete a system app, and says why.
    if !info.app.is_system() && (!args.yes || has_data || !info.dependent_routes.is_empty()) {
        context.stderr(consequences(&info, &previews))?;
    }
    if !args.yes
        && !context.confirm(&format!("Are you sure you want to delete the app {app:?}?"))?
    {
        return Ok(());
    }
    let deletion = delete(&controller, &app).await?;
    let git = context.environment.git();
    if !args.remote.is_empty()
        && let Some(url) = git.remote_url(&args.remote)
        && target.cluster.app_of_remote(&url) == Some(app.as_str())
    {
        git.remove_remote(&args.remote)?;
    }
    context.stderr(format!(
        "Deleted {app} (removed {} routes, deleted {} releases, deprovisioned {} resources)",
        deletion.deleted_routes.map_or(0, |routes| routes.len()),
        deletion.deleted_releases.map_or(0, |releases| releases.len()),
        deletion.deleted_resources.map_or(0, |resources| resources.len()),
    ))
}

/// What is deleted with the app, what stays, and which other apps are affected.
fn consequences(info: &AppInfo, previews: &[String]) -> String {
    let mut deleted = vec!["its releases, variables, git repository and images".to_owned()];
    deleted.extend(info.routes.iter().map(|route| format!("route {route}")));
    let volume = |volume| {
        format!(
            "volume {}, with its files (see `flynn volume restore --help`)",
            describe_volume(volume)
        )
    };
    deleted.extend(info.volumes.iter().map(volume));
    deleted.extend(previews.iter().map(|app| format!("preview {app}, with its databases")));
    let (mut kept, mut affected) = (Vec::new(), Vec::new());
    for resource in &info.resources {
        let name = format!("resource {}", describe_resource(resource));
        if resource.shared_with.is_empty() {
            deleted.push(format!(
                "{name} (`flynn resource removed {}` shows whether it can be restored)",
                resource.provider
            ));
            let users = resource.referenced_by.iter();
            affected.extend(users.map(|app| format!("{app}: its variables refer to {name}")));
        } else {
            kept.push(format!("{name}, shared with {}", resource.shared_with.join(", ")));
        }
    }
    let routes = info.dependent_routes.iter();
    affected.extend(
        routes.map(|it| {
            format!("{}: its route {} uses this app's domain or service", it.app, it.route)
        }),
    );
    let sections = [
        (format!("Deleting {} also deletes:", info.app.name), deleted),
        ("Kept:".to_owned(), kept),
        ("Other apps that are affected:".to_owned(), affected),
    ];
    let sections = sections.into_iter().filter(|(_, lines)| !lines.is_empty());
    let sections = sections.map(|(title, lines)| format!("{title}\n  {}", lines.join("\n  ")));
    sections.collect::<Vec<_>>().join("\n")
}

/// Deletion is asynchronous, so this subscribes to its event before sending the request.
async fn delete(controller: &Controller, app: &str) -> Result<AppDeletion> {
    let filter = EventFilter::of_app(app).types(&[EventType::AppDeletion]);
    let mut events = Events::open(controller, &filter, false).await?;
    controller.delete_app(app).await?;
    let event = events.next(Instant::now() + TIMEOUT).await?;
    let event = event.ok_or_else(|| Error::msg("timed out waiting for app deletion"))?;
    let result: AppDeletionEvent =
        event.data_as().map_err(Error::about("invalid deletion event"))?;
    if result.error.is_empty() {
        Ok(result.app_deletion.unwrap_or_default())
    } else {
        Err(Error::msg(format!("could not delete {app}: {}", result.error)))
    }
}
