//! `flynn route`: lists, adds, updates, checks, moves and removes an app's routes.

mod access;
mod change;
mod check;
pub(crate) mod domain;
pub(crate) mod key_pair;
mod lookup;
pub(crate) mod managed;
mod moving;
mod remove;
mod rewrite;
mod service;
pub(crate) mod settings;
pub(crate) mod validity;

use controller_api::{Route, RouteKind, RouteSummary};

use crate::app::web_url;
use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;
use crate::rc::Cluster;
use crate::render;

pub(crate) type Args = Listing<Action>;

/// Manage routes
#[derive(Debug, clap::Subcommand)]
#[command(override_usage = "flynn route [list] [--json]\n\
    flynn route add [http] [-s <service>] [-c <tls-cert> -k <tls-key>] [--sticky] [--leader] [--no-leader] \
[--no-drain-backends] [--disable-keep-alives] [--log-requests] [<setting>...] <domain>[/<path>]\n\
    flynn route add tcp [-s <service>] [-p <port>] [--leader] [--no-drain-backends] [--public]\n\
    flynn route add udp [-s <service>] [-p <port>] [--leader]\n\
    flynn route update <route> [-s <service>] [-c <tls-cert> -k <tls-key>] [--sticky] [--no-sticky] [--leader] \
[--no-leader] [--disable-keep-alives] [--enable-keep-alives] [--log-requests] [--no-log-requests] \
[--remove-certificate] [<setting>...]\n\
    flynn route move [-s <service>] [--other-routes <follow|keep>] <domain> <app>\n\
    flynn route check [--json] [<route>]\n\
    flynn route remove <route>\n\
<route> is <domain>[/<path>], its URL or an ID\n\
settings for HTTP routes:\n\
    --auto-certificate --no-auto-certificate --https-redirect --no-https-redirect --hsts <duration>\n\
    --response-timeout <duration> --max-body <size> --allow <networks> --add-user <name> --remove-user <name>\n\
    --redirect-to <domain> --no-redirect-to --strip-prefix --no-strip-prefix --rate-limit <rate>\n\
    --compress --no-compress --public --other-routes <follow|keep>")]
pub(crate) enum Action {
    /// Add a route
    Add(Box<change::Add>),
    /// Update a route
    Update(Box<change::Update>),
    /// Move a domain to another app, with its certificate, settings and paths
    Move(moving::Args),
    /// Check the DNS records and certificates of the app's domains
    Check {
        /// DOMAIN or an ID; defaults to all HTTP routes
        route: Option<String>,
        #[arg(long)]
        json: bool,
    },
    /// Remove a route
    Remove {
        /// DOMAIN, DOMAIN/PATH, or an ID as listed by `flynn route`
        route: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(args.json, context).await,
        Some(Action::Add(add)) => change::add(*add, context).await,
        Some(Action::Update(update)) => change::update(*update, context).await,
        Some(Action::Move(args)) => moving::run(args, context).await,
        Some(Action::Check { route, json }) => check::run(route.as_deref(), json, context).await,
        Some(Action::Remove { route }) => remove::run(&route, context).await,
    }
}

async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut routes = controller.app_routes(&app).await?;
    if json {
        // Listings end up in terminals and logs.
        for route in &mut routes {
            if let Some(certificate) = &mut route.certificate {
                certificate.key = Default::default();
            }
            for user in route.settings.iter_mut().flat_map(|settings| &mut settings.users) {
                (user.salt, user.digest) = Default::default();
            }
        }
        return context.json(&routes);
    }

    // Scripts count columns, so these appear only if they or a later one have content.
    let has_options = routes.iter().any(|route| !rewrite::shown(route).is_empty());
    let has_certificates = has_options
        || routes
            .iter()
            .any(|route| route.certificate.is_some() || route.managed_certificate.is_some());
    let columns = [
        ("ROUTE", true),
        ("SERVICE", true),
        ("ID", !context.is_terminal()),
        ("STICKY", true),
        ("LEADER", true),
        ("PATH", !context.is_terminal()),
        ("CERTIFICATE", has_certificates),
        ("OPTIONS", has_options),
    ];
    let now = chrono::Utc::now();
    let mut problems: Vec<String> = routes.iter().filter_map(managed::problem).collect();
    if routes.iter().any(|route| route.maintenance.is_some()) {
        problems
            .push("Maintenance mode is on: the HTTP routes respond with status 503.".to_owned());
    }
    let cluster = context.target()?.cluster;
    let rows = routes.into_iter().map(|route| {
        let sticky = match route.kind {
            RouteKind::Http => route.sticky.to_string(),
            RouteKind::Tcp | RouteKind::Udp => String::new(),
        };
        let id = route.full_id().unwrap_or_default();
        let name = url(&cluster, &route).filter(|_| context.is_terminal());
        let name = name.unwrap_or_else(|| shown(&route));
        let leader = route.leader.to_string();
        let (certificate, options) = (managed::shown(&route, now), rewrite::shown(&route));
        [name, route.service, id, sticky, leader, route.path, certificate, options]
    });
    let table = render::table(columns, rows);
    context.table(&table)?;
    problems.into_iter().try_for_each(|problem| context.stderr(problem))
}

/// The URL of an HTTP route, which a terminal shows.
fn url(cluster: &Cluster, route: &Route) -> Option<String> {
    web_url(cluster, &[RouteSummary::from(route)])
}

/// `http:a.example`, `https:a.example`, `tcp:3000`.
fn shown(route: &Route) -> String {
    let port = if route.port == 0 { String::new() } else { format!(":{}", route.port) };
    match route.kind {
        RouteKind::Tcp | RouteKind::Udp => format!("{}{port}", route.kind),
        RouteKind::Http if route.certificate.is_some() => format!("https:{}{port}", route.domain),
        RouteKind::Http => format!("http:{}{port}", route.domain),
    }
}
