//! `flynn route`: lists, adds, updates and removes an app's routes.

mod change;
mod domain;
mod key_pair;
mod managed;
mod settings;
mod validity;

use controller_api::{Route, RouteKind};
use kit_ids::RouteId;
use kit_terminal::Table;

use crate::context::Context;
use crate::error::{Error, Result};

/// Manage routes
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn route\n\
    flynn route add http [-s <service>] [-c <tls-cert> -k <tls-key>] [--sticky] [--leader] [--no-leader] \
[--no-drain-backends] [--disable-keep-alives] [--log-requests] [<setting>...] <domain>\n\
    flynn route add tcp [-s <service>] [-p <port>] [--leader] [--no-drain-backends]\n\
    flynn route update <id> [-s <service>] [-c <tls-cert> -k <tls-key>] [--sticky] [--no-sticky] [--leader] \
[--no-leader] [--disable-keep-alives] [--enable-keep-alives] [--log-requests] [--no-log-requests] [<setting>...]\n\
    flynn route remove <id>\n\
settings for HTTP routes:\n\
    --auto-certificate --no-auto-certificate --https-redirect --no-https-redirect --hsts <seconds>\n\
    --response-timeout <seconds> --max-body <size> --allow <networks> --add-user <name> --remove-user <name>")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a route
    Add {
        #[command(subcommand)]
        route: change::NewRoute,
    },
    /// Update a route
    Update(change::Update),
    /// Remove a route
    Remove {
        /// Route ID, as listed by `flynn route`
        id: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(context).await,
        Some(Action::Add { route }) => change::add(route, context).await,
        Some(Action::Update(update)) => change::update(update, context).await,
        Some(Action::Remove { id }) => {
            let (controller, app) = context.controller_and_app()?;
            let (kind, uuid) = parse_route_id(&id)?;
            controller.delete_route(&app, kind, &uuid).await?;
            context.stdout(format!("Route {id} removed."))
        }
    }
}

async fn list(context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let routes = controller.app_routes(&app).await?;
    let mut header = vec!["ROUTE", "SERVICE", "ID", "STICKY", "LEADER", "PATH"];
    // Scripts count columns, so this one appears only if it has content.
    let has_certificates = routes
        .iter()
        .any(|route| route.certificate.is_some() || route.managed_certificate.is_some());
    if has_certificates {
        header.push("CERTIFICATE");
    }
    let mut table = Table::with_header(&header);
    let now = chrono::Utc::now();
    let problems: Vec<String> = routes.iter().filter_map(managed::problem).collect();
    for route in routes {
        let sticky = match route.kind {
            RouteKind::Http => route.sticky.to_string(),
            RouteKind::Tcp => String::new(),
        };
        let id = route.full_id().unwrap_or_default();
        let certificate = has_certificates.then(|| managed::shown(&route, now));
        let mut cells =
            vec![shown(&route), route.service, id, sticky, route.leader.to_string(), route.path];
        cells.extend(certificate);
        table.row(cells);
    }
    context.print(&table.render())?;
    problems.into_iter().try_for_each(|problem| context.stderr(problem))
}

/// `http:a.example`, `https:a.example`, `tcp:3000`.
fn shown(route: &Route) -> String {
    let port = if route.port == 0 { String::new() } else { format!(":{}", route.port) };
    match route.kind {
        RouteKind::Tcp => format!("tcp{port}"),
        RouteKind::Http if route.certificate.is_some() => format!("https:{}{port}", route.domain),
        RouteKind::Http => format!("http:{}{port}", route.domain),
    }
}

/// Parses `http/<uuid>` or `tcp/<uuid>`.
fn parse_route_id(id: &str) -> Result<(RouteKind, RouteId)> {
    let (kind, uuid) = match id.split_once('/') {
        Some(("http", uuid)) => (RouteKind::Http, uuid),
        Some(("tcp", uuid)) => (RouteKind::Tcp, uuid),
        Some(_) | None => {
            let kind = id.split('/').next().unwrap_or_default();
            return Err(Error::verbatim(format!("Route type {kind} not supported.")));
        }
    };
    let uuid = uuid.parse().map_err(|_| Error::msg(format!("route {id:?} not found")))?;
    Ok((kind, uuid))
}
