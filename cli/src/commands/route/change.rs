//! `flynn route add` and `flynn route update`.

use controller_api::{Route, RouteKind};

use super::{domain, key_pair, ordered, path_of, settings, validity};
use crate::connection::Path;
use crate::context::Context;
use crate::error::{Error, Result};

/// What `route add` makes.
#[derive(Debug, clap::Subcommand)]
pub(super) enum NewRoute {
    /// From a domain, or a path of one
    Http {
        /// The service; `<app>-web` without
        #[arg(short, long)]
        service: Option<String>,
        /// The port, when it is not the usual one
        #[arg(short, long, default_value_t = 0)]
        port: u16,
        #[command(flatten)]
        pair: key_pair::Files,
        /// Keep a browser on its backend
        #[arg(long)]
        sticky: bool,
        /// Only to the service's leader
        #[arg(long, overrides_with = "no_leader")]
        leader: bool,
        /// To all instances
        #[arg(long)]
        no_leader: bool,
        /// Do not wait for requests of a backend that goes
        #[arg(long)]
        no_drain_backends: bool,
        /// A new connection for every request
        #[arg(long)]
        disable_keep_alives: bool,
        /// A line in the app's log for every request: flynn log -t router
        #[arg(long)]
        log_requests: bool,
        #[command(flatten)]
        settings: settings::Flags,
        /// DOMAIN or DOMAIN/PATH
        domain: String,
    },
    /// From a port of its own
    Tcp {
        /// The service; `<app>-web` without
        #[arg(short, long)]
        service: Option<String>,
        /// The port; a free one without
        #[arg(short, long, default_value_t = 0)]
        port: u16,
        /// Only to the service's leader
        #[arg(long)]
        leader: bool,
        /// Do not wait for connections of a backend that goes
        #[arg(long)]
        no_drain_backends: bool,
    },
}

/// Arguments of `route update`.
#[derive(Debug, clap::Args)]
pub(super) struct Update {
    /// As `flynn route` lists it
    id: String,
    /// The service
    #[arg(short, long)]
    service: Option<String>,
    #[command(flatten)]
    pair: key_pair::Files,
    /// Keep a browser on its backend
    #[arg(long, conflicts_with = "no_sticky")]
    sticky: bool,
    /// Any backend for any request
    #[arg(long)]
    no_sticky: bool,
    /// Only to the service's leader
    #[arg(long, conflicts_with = "no_leader")]
    leader: bool,
    /// To all instances
    #[arg(long)]
    no_leader: bool,
    /// A new connection for every request
    #[arg(long, conflicts_with = "enable_keep_alives")]
    disable_keep_alives: bool,
    /// Connections are used again
    #[arg(long)]
    enable_keep_alives: bool,
    /// A line in the app's log for every request: flynn log -t router
    #[arg(long, conflicts_with = "no_log_requests")]
    log_requests: bool,
    /// No such lines
    #[arg(long)]
    no_log_requests: bool,
    #[command(flatten)]
    settings: settings::Flags,
}

pub(super) async fn add(new: NewRoute, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let service_or_web = |service: Option<String>| service.unwrap_or_else(|| format!("{app}-web"));
    let route = match new {
        NewRoute::Http {
            service,
            port,
            pair,
            sticky,
            leader,
            no_drain_backends,
            disable_keep_alives,
            log_requests,
            settings,
            domain,
            ..
        } => {
            let (domain, path) = domain::parse(&domain).map_err(Error::msg)?;
            Route {
                port: i64::from(port),
                certificate: pair.read(context)?,
                sticky,
                leader,
                path,
                drain_backends: !no_drain_backends,
                disable_keep_alives,
                log_requests: log_requests.then_some(true),
                settings: settings.apply(None, context)?,
                ..Route::http(domain, &service_or_web(service))
            }
        }
        NewRoute::Tcp { service, port, leader, no_drain_backends } => {
            let drain_backends = !no_drain_backends;
            Route { leader, drain_backends, ..Route::tcp(port, &service_or_web(service)) }
        }
    };
    warn(&route, context)?;
    let made: Route = match controller.post(Path::of(&["apps", &app, "routes"]), &route).await {
        Ok(made) => made,
        Err(failure) => return Err(explained(failure, &route)),
    };
    let id = made.full_id().unwrap_or_default();
    match made.kind {
        RouteKind::Http => context.stdout(id)?,
        RouteKind::Tcp => context.stdout(format!("{id} listening on port {}", made.port))?,
    }
    ordered::wait(&controller, &app, &made, context).await
}

/// Tells what is odd about the route's certificate; it is set all the same.
fn warn(route: &Route, context: &mut Context<'_>) -> Result<()> {
    let certificate = route.certificate.iter();
    let warnings = certificate
        .flat_map(|certificate| validity::warnings(certificate, &route.domain, chrono::Utc::now()));
    warnings.into_iter().try_for_each(|warning| context.stderr(warning))
}

/// The controller's refusal, with the reason where older ones keep it to themselves.
fn explained(failure: Error, route: &Route) -> Error {
    match failure.message() {
        Some(message) if message.ends_with("Invalid route") && route.path.len() > 1 => {
            Error::msg(format!("{message}: {}", domain::missing_root(&route.domain)))
        }
        Some(_) | None => failure,
    }
}

pub(super) async fn update(update: Update, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut route: Route = controller.get(path_of(&app, &update.id)?).await?;
    match (&update.service, route.kind) {
        (Some(service), _) => service.clone_into(&mut route.service),
        (None, RouteKind::Tcp) => return Err(Error::msg("No service name given")),
        (None, RouteKind::Http) => {}
    }
    let switch = |now: &mut bool, on: bool, off: bool| *now = on || (*now && !off);
    switch(&mut route.sticky, update.sticky, update.no_sticky);
    switch(&mut route.leader, update.leader, update.no_leader);
    switch(&mut route.disable_keep_alives, update.disable_keep_alives, update.enable_keep_alives);
    if update.log_requests || update.no_log_requests {
        route.log_requests = Some(update.log_requests);
    }
    if route.kind == RouteKind::Http {
        let settings = update.settings.apply(route.settings.as_ref(), context)?;
        route.settings = settings.or(route.settings);
    }
    route.certificate = update.pair.read(context)?;
    warn(&route, context)?;
    let made: Route = controller.put(path_of(&app, &update.id)?, &route).await?;
    match made.kind {
        RouteKind::Http => context.stdout(format!("updated {}", update.id))?,
        RouteKind::Tcp => {
            context.stdout(format!("{} listening on port {}", update.id, made.port))?
        }
    }
    match update.settings.wants_certificate() {
        true => ordered::wait(&controller, &app, &made, context).await,
        false => Ok(()),
    }
}
