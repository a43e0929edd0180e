//! `flynn route add` and `flynn route update`.

use controller_api::{HttpSettings, Route, RouteKind};

use super::{
    access, domain, key_pair, lookup, managed, moving, rewrite, service, settings, validity,
};
use crate::app;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::requests::confirmed;
use crate::error::{Error, Result};
use crate::lossless::Lossless;

/// Arguments of `route add`. Without a type, the route is an HTTP route.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Add {
    #[command(subcommand)]
    typed: Option<NewRoute>,
    #[command(flatten)]
    http: NewHttp,
}

#[derive(Debug, clap::Args)]
struct NewHttp {
    /// Service to route to; defaults to that of the web process
    #[arg(short, long)]
    service: Option<String>,
    /// Port to listen on, if not the default
    #[arg(short, long, default_value_t = 0)]
    port: u16,
    #[command(flatten)]
    pair: key_pair::Files,
    /// Enable cookie-based sticky sessions
    #[arg(long)]
    sticky: bool,
    /// Route only to the service's leader
    #[arg(long, overrides_with = "no_leader")]
    leader: bool,
    /// Route to all instances
    #[arg(long)]
    no_leader: bool,
    /// Do not wait for in-flight requests when a backend stops
    #[arg(long)]
    no_drain_backends: bool,
    /// Open a new backend connection for every request
    #[arg(long)]
    disable_keep_alives: bool,
    /// Write every request to the app's log; see `flynn log -t router`
    #[arg(long)]
    log_requests: bool,
    #[command(flatten)]
    settings: settings::Flags,
    #[command(flatten)]
    rewrite: rewrite::Flags,
    /// DOMAIN or DOMAIN/PATH
    #[arg(required = true)]
    domain: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum NewRoute {
    /// Add an HTTP route for a domain or a path
    Http(Box<NewHttp>),
    /// Add a TCP route on a dedicated port
    Tcp {
        /// Service to route to; defaults to that of the web process
        #[arg(short, long)]
        service: Option<String>,
        /// Port to listen on; a free one is allocated by default
        #[arg(short, long, default_value_t = 0)]
        port: u16,
        /// Route only to the service's leader
        #[arg(long)]
        leader: bool,
        /// Do not wait for open connections when a backend stops
        #[arg(long)]
        no_drain_backends: bool,
        /// Open the port to everybody, although the service's domains have a password or an allow list
        #[arg(long)]
        public: bool,
    },
    /// Add a UDP route on a dedicated port
    Udp {
        /// Service to route to; defaults to that of the app's only UDP port. See `flynn port`
        #[arg(short, long)]
        service: Option<String>,
        /// Port to listen on; a free one is allocated by default
        #[arg(short, long, default_value_t = 0)]
        port: u16,
        /// Route only to the service's leader
        #[arg(long)]
        leader: bool,
    },
}

/// Arguments of `route update`.
#[derive(Debug, clap::Args)]
pub(crate) struct Update {
    /// DOMAIN, DOMAIN/PATH, or an ID as listed by `flynn route`
    route: String,
    /// Service to route to
    #[arg(short, long)]
    service: Option<String>,
    #[command(flatten)]
    pair: key_pair::Files,
    /// Remove the uploaded certificate now, even if HTTPS then fails
    #[arg(long)]
    remove_certificate: bool,
    /// Enable cookie-based sticky sessions
    #[arg(long, conflicts_with = "no_sticky")]
    sticky: bool,
    /// Disable sticky sessions
    #[arg(long)]
    no_sticky: bool,
    /// Route only to the service's leader
    #[arg(long, conflicts_with = "no_leader")]
    leader: bool,
    /// Route to all instances
    #[arg(long)]
    no_leader: bool,
    /// Open a new backend connection for every request
    #[arg(long, conflicts_with = "enable_keep_alives")]
    disable_keep_alives: bool,
    /// Reuse backend connections
    #[arg(long)]
    enable_keep_alives: bool,
    /// Write every request to the app's log; see `flynn log -t router`
    #[arg(long, conflicts_with = "no_log_requests")]
    log_requests: bool,
    /// Stop logging requests
    #[arg(long)]
    no_log_requests: bool,
    #[command(flatten)]
    settings: settings::Flags,
    #[command(flatten)]
    rewrite: rewrite::Flags,
}

pub(super) async fn add(add: Add, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let new = match add.typed {
        Some(new) => new,
        None => {
            domain::refuse_type(add.http.domain.as_deref().unwrap_or_default())?;
            NewRoute::Http(Box::new(add.http))
        }
    };
    let (route, flags) = match new {
        NewRoute::Http(new) => {
            let (domain, path) = domain::parse(new.domain.as_deref().unwrap_or_default())?;
            let certificate = new.pair.read(context)?;
            let service = service::choose(&controller, &app, new.service, context).await?;
            let mut route = Route {
                port: i64::from(new.port),
                certificate,
                sticky: new.sticky,
                leader: new.leader,
                path,
                drain_backends: !new.no_drain_backends,
                disable_keep_alives: new.disable_keep_alives,
                log_requests: new.log_requests.then_some(true),
                settings: new.settings.apply(None)?,
                ..Route::http(domain, &service)
            };
            new.rewrite.apply(&mut route);
            (route, Some(new.settings))
        }
        NewRoute::Tcp { service, port, leader, no_drain_backends, public } => {
            let service = service::choose(&controller, &app, service, context).await?;
            let drain_backends = !no_drain_backends;
            let settings = public.then(|| HttpSettings { public, ..HttpSettings::default() });
            (Route { leader, drain_backends, settings, ..Route::tcp(port, &service) }, None)
        }
        NewRoute::Udp { service, port, leader } => {
            let service = match service {
                Some(_) => service::choose(&controller, &app, service, context).await?,
                None => service::of_udp_port(&controller, &app).await?,
            };
            (Route { leader, drain_backends: true, ..Route::udp(port, &service) }, None)
        }
    };
    if route.kind != RouteKind::Http {
        service::warn_of_port(&controller, &app, &route, context).await?;
    }
    warn(&route, route.restricts_access(), context)?;
    let earlier = access::Snapshot::take(&controller, &app, route.restricts_access()).await?;
    let saved = match controller.create_route(&app, &route).await {
        Ok(saved) => saved,
        Err(error) if error.is_conflict() && route.kind == RouteKind::Http => {
            let site = lookup::site(&route);
            let hint = if lookup::find(&controller, &app, &site, context).await.is_ok() {
                format!("the app has this route already; to change it: flynn route update {site}")
            } else if site == route.domain {
                moving::hint(&controller, &app, &site).await
            } else {
                return Err(error.into());
            };
            return Err(Error::from(error).hint(hint));
        }
        Err(error) => return Err(error.into()),
    };
    let id = saved.full_id().unwrap_or_default();
    match saved.kind {
        RouteKind::Http if context.is_terminal() => {
            context.stdout(format!("Added the route {}.", lookup::site(&saved)))?
        }
        RouteKind::Http => context.stdout(id)?,
        RouteKind::Tcp | RouteKind::Udp => {
            context.stdout(format!("{id} listening on port {}", saved.port))?
        }
    }
    if let Some(settings) = &flags {
        settings.show_password(context)?;
    }
    access::report_inherited(&route, &saved, context)?;
    earlier.report(&controller, &app, &saved, context).await?;
    app::warn_if_preview(&controller, &app, context).await?;
    wait_for_routers(&controller, &app, "the route is saved").await?;
    managed::wait(&controller, &app, &saved, context).await
}

/// Warns about options without effect, and about problems with the certificate.
fn warn(route: &Route, restricts: bool, context: &mut Context<'_>) -> Result<()> {
    let is_set = |option: &Option<String>| option.as_ref().is_some_and(|text| !text.is_empty());
    if restricts && is_set(&route.redirect_to) {
        context.stderr("warning: --allow and --add-user do not apply to the redirect")?;
    }
    if is_set(&route.rate_limit) && is_set(&route.redirect_to) {
        context.stderr("warning: --rate-limit does not apply to the redirect")?;
    }
    let certificate = route.certificate.iter();
    let warnings = certificate
        .flat_map(|certificate| validity::warnings(certificate, &route.domain, chrono::Utc::now()));
    warnings.into_iter().try_for_each(|warning| context.stderr(warning))
}

pub(super) async fn update(update: Update, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let (kind, id) = lookup::find(&controller, &app, &update.route, context).await?;
    let mut stored: Lossless<Route> = controller.route_as(&app, kind, &id).await?;
    let route = &mut stored.value;
    let before = Route { certificate: None, ..route.clone() };
    match (update.service, route.kind) {
        (Some(given), _) => {
            route.service = service::choose(&controller, &app, Some(given), context).await?;
        }
        (None, RouteKind::Tcp) if update.settings.public => {}
        (None, RouteKind::Tcp | RouteKind::Udp) => {
            return Err(Error::msg("no service name given"));
        }
        (None, RouteKind::Http) => {}
    }
    let switch = |now: &mut bool, on: bool, off: bool| *now = on || (*now && !off);
    switch(&mut route.sticky, update.sticky, update.no_sticky);
    switch(&mut route.leader, update.leader, update.no_leader);
    switch(&mut route.disable_keep_alives, update.disable_keep_alives, update.enable_keep_alives);
    if update.log_requests || update.no_log_requests {
        route.log_requests = Some(update.log_requests);
    }
    if route.kind == RouteKind::Http || update.settings.public || update.settings.restricts() {
        let settings = update.settings.apply(route.settings.as_ref())?;
        route.settings = settings.or(route.settings.take());
        if update.remove_certificate {
            route.settings.get_or_insert_default().remove_certificate = true;
        }
    }
    update.rewrite.apply(route);
    route.certificate = update.pair.read(context)?;
    warn(route, update.settings.restricts() && route.restricts_access(), context)?;
    if *route == before {
        context.stderr("warning: nothing changes; `flynn help route` lists the options")?;
    }
    let earlier =
        access::Snapshot::take(&controller, &app, update.settings.changes_access()).await?;
    let saved = controller.update_route_from(&app, kind, &id, &stored).await?;
    update.settings.show_password(context)?;
    match saved.kind {
        RouteKind::Http => context.stdout(format!("updated {}", update.route))?,
        RouteKind::Tcp | RouteKind::Udp => {
            context.stdout(format!("{} listening on port {}", update.route, saved.port))?
        }
    }
    access::report_inherited(&stored.value, &saved, context)?;
    earlier.report(&controller, &app, &saved, context).await?;
    wait_for_routers(&controller, &app, "the route is saved").await?;
    match update.settings.auto_certificate {
        true => managed::wait(&controller, &app, &saved, context).await,
        false => Ok(()),
    }
}

/// Fails unless all routers serve the app's routes as they are stored.
pub(super) async fn wait_for_routers(
    controller: &Controller,
    app: &str,
    change: &str,
) -> Result<()> {
    confirmed(change, &controller.wait_for_routers(app).await?.unconfirmed)
}
