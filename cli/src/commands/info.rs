//! `flynn info`: shows an app's image, git URL and web URL.

use controller_api::RouteKind;
use kit_terminal::Table;
use registry_api::META_IMAGE;

use crate::connection::{connect, optional};
use crate::context::Context;
use crate::error::Result;

/// Show information about an app
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn info")]
pub(crate) struct Args {}

pub(crate) async fn run(_args: Args, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    let app = target.app?;
    context.stdout(format!("=== {app}"))?;
    let mut table = Table::new();
    let release = optional(controller.app_release(&app).await)?;
    let meta = |key: &str| release.as_ref()?.meta.get(key).cloned();
    let is_pushed = release.is_none() || meta("git").is_some_and(|git| git == "true");
    if let Some(image) = meta(META_IMAGE) {
        table.row(["Image:".to_owned(), image]);
    }
    if is_pushed && !target.cluster.git_url.is_empty() {
        table.row(["Git URL:".to_owned(), format!("{}/{app}.git", target.cluster.git_url)]);
    }
    // Print the other rows even if the routes cannot be listed.
    let routes = controller.app_routes(&app).await.unwrap_or_default();
    if let Some(route) = routes.iter().find(|route| route.kind == RouteKind::Http) {
        let scheme = if route.certificate.is_some() { "https" } else { "http" };
        // A port in the cluster's domain is its HTTPS port.
        let port =
            target.cluster.git_host().and_then(|host| host.rsplit_once(':')).map(|(_, port)| port);
        let (scheme, port) = match port {
            Some(port) => ("https", format!(":{port}")),
            None => (scheme, String::new()),
        };
        table.row(["Web URL:".to_owned(), format!("{scheme}://{}{port}", route.domain)]);
    }
    context.print(&table.render())
}
