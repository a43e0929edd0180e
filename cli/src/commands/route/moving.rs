//! `flynn route move`, and the hint at it for a domain that is taken.

use controller_api::{OtherRoutes, Route, RouteKind, RouteMove};

use super::{access, change, lookup};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// Arguments of `route move`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A domain of this app, or the ID of its route
    domain: String,
    /// The app that takes it over
    #[arg(value_name = "APP")]
    target: String,
    /// That app's service to route to; defaults to that of the same process type
    #[arg(short, long)]
    service: Option<String>,
    /// Whether that app's open routes get the domain's users and networks: follow or keep
    #[arg(long, value_name = "choice")]
    other_routes: Option<OtherRoutes>,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let (kind, id) = lookup::find(&controller, &app, &args.domain, context).await?;
    if kind != RouteKind::Http {
        return Err(Error::msg(format!("cannot move a {kind} route: only domains can be moved")));
    }

    let request =
        RouteMove { app: args.target, service: args.service, other_routes: args.other_routes };
    let before = controller.route(&app, kind, &id).await?;
    let earlier =
        access::Snapshot::take(&controller, &request.app, before.restricts_access()).await?;
    let moved = controller.move_route(&app, &id, &request).await?;
    context.stdout(format!("Moved {} to {}.", moved.domain, request.app))?;
    access::report_inherited(&before, &moved, context)?;
    earlier.report(&controller, &request.app, &moved, context).await?;
    change::wait_for_routers(&controller, &request.app, "the domain is moved").await
}

/// How `app` can take over a domain from another app. The controller lists only the routes that the user may see.
pub(super) async fn hint(controller: &Controller, app: &str, domain: &str) -> String {
    let routes = controller.routes().await.unwrap_or_default();
    let domain = lookup::normal(domain);
    let is_root = |route: &&Route| route.domain == domain && route.path == "/" && !route.shadowed;
    let id = routes.iter().find(is_root).and_then(|root| root.parent_ref.rsplit('/').next());
    let owner = match id {
        Some(id) => controller.app(id).await.ok(),
        None => None,
    };
    let owner = owner.as_ref().map_or("OTHER-APP", |owner| &owner.name);
    let domain = if domain.starts_with('*') { format!("'{domain}'") } else { domain };
    format!(
        "if another app has the domain, an admin of both apps can move it: flynn -a {owner} route move {domain} {app}"
    )
}
