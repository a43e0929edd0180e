//! The routes of services. A route that stays keeps its certificate and settings, and routes that were added by hand
//! are never removed.

use std::collections::{BTreeMap, BTreeSet};

use compose_plan::{Route as Wanted, Service};
use compose_template::{ROUTE_PASSWORD, ROUTE_USER};
use controller_api::{App, BasicUser, HttpSettings, Route, RouteKind, RouteSummary, port_service};
use kit_pg::GenericClient;

use super::project::{Member, Members};
use super::release::PROCESS_TYPE;
use crate::apps::routes::{inheritance, managing};
use crate::apps::services;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::Target;

/// In the order in which they are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Remove,
    /// A service gives up a whole domain for another one's `Take`, while its paths stay.
    Move,
    Update,
    /// A service gets another one's route, with its certificate, settings and restrictions.
    Take,
    Add,
}

pub(crate) struct RouteChange {
    pub(crate) service: String,
    pub(crate) action: Action,
    /// For `Move`, the route of the service that loses the domain. For `Take`, it has that route's ID.
    route: Route,
    /// Whether it is added with the template's password.
    has_password: bool,
}

/// The ports that a service's routes point to, and the first one with a domain.
pub(super) fn ports(service: &Service) -> (BTreeSet<(u16, &'static str)>, Option<u16>) {
    let http = service.routes.iter().find(|it| matches!(it, Wanted::Http { .. }));
    (service.routes.iter().map(port).collect(), http.map(|it| port(it).0))
}

fn port(route: &Wanted) -> (u16, &'static str) {
    match route {
        Wanted::Http { port, .. } | Wanted::Tcp { port, .. } => (*port, "tcp"),
        Wanted::Udp { port, .. } => (*port, "udp"),
    }
}

/// What makes the routes of all members match the target, in the order in which it can be applied.
pub(crate) async fn changes(
    db: &impl GenericClient,
    members: &Members,
    target: &Target,
) -> Result<Vec<RouteChange>> {
    let mut changes = Vec::new();
    if target.only_starts() {
        return Ok(changes);
    }
    for (name, member) in members.iter().filter(|(name, _)| target.touches(name)) {
        let all = store::routes::of_app(db, &member.id).await?;
        let mut stored = all.clone();
        // Later routes inherit the restrictions of the first, so a password that the user has removed does not return.
        let is_first = stored.iter().all(|route| route.kind != RouteKind::Http);
        let password = target.route_password.as_deref().filter(|_| is_first);
        // With one salt, the routes share the password, and a change of it reaches all of them.
        let salt: [u8; 16] = rand::random();
        let mut add = |action, mut route: Route| {
            let password = password.filter(|_| route.kind == RouteKind::Http);
            if let Some(password) = password {
                let users = vec![BasicUser::new(ROUTE_USER, password, salt)];
                route.settings = Some(HttpSettings { users, ..HttpSettings::default() });
            }
            let has_password = password.is_some();
            changes.push(RouteChange { service: name.clone(), action, route, has_password });
        };
        let service = target.desired.services.get(name);
        // A set has those with a public port last, but they must find their routes first.
        for wanted in service.into_iter().flat_map(|it| it.routes.iter().rev()) {
            let wanted = route(db, member, wanted).await?;
            let Some(index) = stored.iter().position(|it| is_same(it, &wanted)) else {
                add(Action::Add, wanted);
                continue;
            };
            let found = stored.swap_remove(index);
            let strip_prefix = wanted.strip_prefix.or(found.strip_prefix);
            if (&found.service, found.strip_prefix) != (&wanted.service, strip_prefix) {
                add(Action::Update, Route { service: wanted.service, strip_prefix, ..found });
            }
        }
        let is_own = |it: &Route| it.id.as_ref().is_some_and(|id| member.state.routes.contains(id));
        // A restricted path stays as long as its domain does, which would otherwise serve it to everybody.
        stored.retain(|route| !inheritance::is_guard(&all, route));
        stored.into_iter().filter(is_own).for_each(|route| add(Action::Remove, route));
    }
    let added = changes.iter().filter(|it| it.action == Action::Add && it.is_whole_domain());
    let added: BTreeSet<_> = added.map(|it| it.route.domain.clone()).collect();
    let mut moved = BTreeMap::new();
    for change in changes.iter_mut().filter(|it| it.action == Action::Remove) {
        if change.is_whole_domain() && added.contains(&change.route.domain) {
            change.action = Action::Move;
            moved.insert(change.route.domain.clone(), change.route.id.clone());
        }
    }
    for change in &mut changes {
        if change.action == Action::Add
            && change.is_whole_domain()
            && let Some(id) = moved.remove(&change.route.domain)
        {
            change.action = Action::Take;
            change.route.id = id;
        }
    }
    // A path needs the route of its whole domain, and a port that the cluster chooses must not be a requested one.
    changes.sort_by_key(|it| {
        let is_first = it.is_whole_domain() || it.route.port != 0;
        (it.action, is_first == (it.action == Action::Remove))
    });
    Ok(changes)
}

/// Gives a member a route of its service, or takes the one that it has. It changes nothing if it fails.
pub(super) async fn claim(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    member: &mut Member,
    wanted: &Wanted,
    may_add: bool,
) -> Result<()> {
    let wanted = route(change.tx(), member, wanted).await?;
    let stored = store::routes::of_app(change.tx(), &member.id).await?;
    let is_free = |it: &Route| it.id.as_ref().is_some_and(|id| !member.state.routes.contains(id));
    let route = match stored.into_iter().find(|it| is_same(it, &wanted) && is_free(it)) {
        Some(route) => route,
        None if may_add => try_add(controller, change, caller, &member.app, wanted).await?,
        None => {
            let site = RouteSummary::from(&wanted);
            return Err(Error::invalid(format!("The route {site} was not restored")));
        }
    };
    member.state.routes.extend(route.id);
    Ok(())
}

/// Adds a route. The transaction can continue if that is refused.
pub(crate) async fn try_add(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    route: Route,
) -> Result<Route> {
    let context = format!("The route {} was not added", RouteSummary::from(&route));
    let savepoint = change.savepoint().await?;
    let added = managing::add(controller, change, caller, app, route).await;
    if added.is_err() {
        change.roll_back_to(savepoint).await?;
    }
    added.map_err(|error| error.within(&context))
}

async fn route(db: &impl GenericClient, member: &Member, wanted: &Wanted) -> Result<Route> {
    let (number, protocol) = port(wanted);
    let mut service = port_service(&member.app.name, PROCESS_TYPE, number, protocol);
    services::keep_name(db, &member.app, &mut service).await?;
    Ok(match wanted {
        Wanted::Http { domain, path, strip_prefix, .. } => Route {
            path: format!("{}/", path.trim_end_matches('/')),
            drain_backends: true,
            strip_prefix: strip_prefix.then_some(true),
            ..Route::http(&store::routes::normal(domain), &service)
        },
        Wanted::Tcp { public_port, .. } => Route::tcp(public_port.unwrap_or(0), &service),
        Wanted::Udp { public_port, .. } => Route::udp(public_port.unwrap_or(0), &service),
    })
}

fn is_same(stored: &Route, wanted: &Route) -> bool {
    stored.kind == wanted.kind
        && match (wanted.kind, wanted.port) {
            (RouteKind::Http, _) => stored.domain == wanted.domain && stored.path == wanted.path,
            (RouteKind::Tcp | RouteKind::Udp, 0) => stored.service == wanted.service,
            (RouteKind::Tcp | RouteKind::Udp, port) => stored.port == port,
        }
}

impl RouteChange {
    fn is_whole_domain(&self) -> bool {
        self.route.kind == RouteKind::Http && self.route.path == "/"
    }

    /// Such as `shop.example.com/api` or `tcp:3000`.
    pub(crate) fn label(&self) -> String {
        match (self.route.kind, self.route.port) {
            (kind @ (RouteKind::Tcp | RouteKind::Udp), 0) => format!("{kind} on a free port"),
            _ => RouteSummary::from(&self.route).to_string(),
        }
    }

    /// Says where to find the password of an added route, and how to remove it.
    pub(crate) fn password_notice(&self, members: &Members) -> Option<String> {
        let is_protected = self.has_password && self.action == Action::Add;
        let app = &members.get(&self.service).filter(|_| is_protected)?.app.name;
        Some(format!(
            "It requires the user {ROUTE_USER} and the template's {ROUTE_PASSWORD}. Once the app has an administrator, \
             open it with `flynn -a {app} route update {} --remove-user {ROUTE_USER}`",
            self.label()
        ))
    }

    /// Applies the change with the caller's rights. An added route gets its chosen port.
    pub(crate) async fn apply(
        &mut self,
        controller: &Controller,
        change: &mut Change<'_>,
        caller: &Caller,
        members: &mut Members,
    ) -> Result<()> {
        let member = members.get_mut(&self.service).ok_or(Error::NotFound)?;
        let (app, route) = (&member.app, self.route.clone());
        match self.action {
            Action::Add => {
                let live = store::routes::of_app(change.tx(), &member.id).await?;
                // A new domain comes with the restricted paths of the others.
                let is_path = route.kind == RouteKind::Http && route.path != "/";
                if let Some(guard) = live.iter().find(|it| is_path && is_same(it, &route)) {
                    self.route.id.clone_from(&guard.id);
                    managing::update(controller, change, caller, app, self.route.clone()).await?;
                } else {
                    self.route = managing::add(controller, change, caller, app, route).await?;
                }
                // The IDs of routes that were deleted by hand must not accumulate.
                member.state.routes.retain(|id| live.iter().any(|it| it.id.as_ref() == Some(id)));
                member.state.routes.extend(self.route.id.clone());
            }
            Action::Update => managing::update(controller, change, caller, app, route).await?,
            Action::Take => {
                Box::pin(managing::take(controller, change, caller, app, route)).await?;
                member.state.routes.extend(self.route.id.clone());
            }
            Action::Move => member.state.routes.retain(|id| Some(id) != route.id.as_ref()),
            Action::Remove => {
                managing::remove(change, caller, app, &route).await?;
                member.state.routes.retain(|id| Some(id) != route.id.as_ref());
            }
        }
        member.save(change).await
    }
}
