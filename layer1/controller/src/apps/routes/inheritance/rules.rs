//! Decides which routes get which passwords and allow lists, without I/O.
//!
//! Each route stores its own copy of them, so routers and exports need no other route to understand it. A route has
//! inherited a password or a network if it has an equal one.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{BasicUser, HttpSettings, Network, OtherRoutes, Route, RouteKind};

use crate::apps::routes::label;

/// Where a new route's settings come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Request,
    /// Another route, as in a rename or a restore. If that is restricted, its copy keeps exactly those restrictions.
    Copy,
}

/// Who may use a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Access<'a> {
    allow: &'a [Network],
    users: &'a [BasicUser],
}

impl<'a> Access<'a> {
    pub(super) fn of(route: &'a Route) -> Self {
        let lists = |settings: &'a HttpSettings| Self {
            allow: settings.allow.as_slice(),
            users: settings.users.as_slice(),
        };
        route.settings.as_ref().map(lists).unwrap_or_default()
    }

    fn is_open(self) -> bool {
        self.allow.is_empty() && self.users.is_empty()
    }

    /// The lists that `other` lacks entirely.
    fn missing_in(self, other: Access<'_>) -> Self {
        Self {
            allow: if other.allow.is_empty() { self.allow } else { &[] },
            users: if other.users.is_empty() { self.users } else { &[] },
        }
    }

    /// Gives the route the lists that it lacks.
    pub(super) fn fill(self, route: &mut Route) {
        let missing = self.missing_in(Access::of(route));
        if missing.is_open() {
            return;
        }
        let settings = route.settings.get_or_insert_default();
        settings.allow.extend_from_slice(missing.allow);
        settings.users.extend_from_slice(missing.users);
        settings.public = false;
    }
}

/// A domain and a path.
type Site = (String, String);

fn site(route: &Route) -> Site {
    (route.domain.clone(), route.path.clone())
}

/// Whether the route forwards HTTP requests to its service.
pub(super) fn serves(route: &Route) -> bool {
    route.kind == RouteKind::Http && !route.shadowed && route.redirect_to.is_none()
}

/// The path at which the app receives the route's requests.
pub(super) fn path_in_app(route: &Route) -> &str {
    if route.strips_prefix() { "/" } else { &route.path }
}

/// A route for `path` with the service and the other options of the route above it, such as the redirect to HTTPS.
pub(super) fn unrestricted_below(above: &Route, path: &str) -> Route {
    let settings = (above.settings.clone()).map(|settings| HttpSettings {
        allow: Vec::new(),
        users: Vec::new(),
        public: false,
        ..settings
    });
    Route {
        id: None,
        path: path.to_owned(),
        certificate: None,
        managed_certificate: None,
        strip_prefix: None,
        settings,
        ..above.clone()
    }
}

fn mark_public(route: &mut Route) {
    if !route.restricts_access() {
        route.settings.get_or_insert_default().public = true;
    }
}

/// Another address of the pages that a route restricts.
struct Alias {
    /// The route that serves them there.
    route: Route,
    /// Where they begin, which may be below that route's path.
    path: String,
}

/// An app's routes, with those of other apps on the same domains.
///
/// An *entry* is a route through which requests first reach a service: that of a domain, one that strips its prefix,
/// or a path whose service differs from that above it. A *guard* is any other path with restrictions of its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes {
    /// The app's `parent_ref`.
    owner: String,
    http: BTreeMap<Site, Route>,
    tcp: Vec<Route>,
    /// The app's domains in the cluster's domain.
    pub(super) default_domains: BTreeSet<String>,
    /// The `parent_ref` of each of its previews, whose routes are included.
    pub(super) previews: BTreeSet<String>,
}

impl Routes {
    pub(super) fn new(owner: String, routes: impl IntoIterator<Item = Route>) -> Self {
        let mut all = Self { owner, ..Self::default() };
        for route in routes.into_iter().filter(|route| !route.shadowed) {
            match route.kind {
                RouteKind::Http => all.put(route),
                RouteKind::Tcp if route.parent_ref == all.owner => all.tcp.push(route),
                RouteKind::Tcp | RouteKind::Udp => {}
            }
        }
        all
    }

    fn put(&mut self, route: Route) {
        self.http.insert(site(&route), route);
    }

    /// The routes that are new or differ from those in `before`. A path follows those above it.
    pub(super) fn changes(self, before: &Self) -> Vec<Route> {
        let http =
            self.http.into_iter().filter(|(site, route)| before.http.get(site) != Some(route));
        let tcp = self.tcp.into_iter().filter(|route| !before.tcp.contains(route));
        http.map(|(_, route)| route).chain(tcp).collect()
    }

    /// The app's routes that forward requests.
    fn own(&self) -> impl Iterator<Item = &Route> {
        self.http.values().filter(|route| route.parent_ref == self.owner && serves(route))
    }

    /// The route that gets the requests for a path.
    fn matching(&self, domain: &str, path: &str) -> Option<&Route> {
        let mut prefixes = path.rmatch_indices('/').map(|(index, _)| &path[..=index]);
        prefixes.find_map(|prefix| self.http.get(&(domain.to_owned(), prefix.to_owned())))
    }

    fn above(&self, route: &Route) -> Option<&Route> {
        self.matching(&route.domain, route.path.strip_suffix('/')?)
    }

    /// The routes that forward requests below a path, except for those in its public parts.
    fn below(&self, domain: &str, path: &str) -> Vec<&Route> {
        let mut public: Vec<&str> = Vec::new();
        let mut found = Vec::new();
        for (_, route) in self.http.range((domain.to_owned(), path.to_owned())..) {
            if route.domain != domain || !route.path.starts_with(path) {
                break;
            }
            if route.path == path || public.iter().any(|part| route.path.starts_with(*part)) {
                continue;
            }
            if route.is_public() {
                public.push(&route.path);
            } else if serves(route) {
                found.push(route);
            }
        }
        found
    }

    pub(super) fn is_entry(&self, route: &Route) -> bool {
        route.strips_prefix()
            || self
                .above(route)
                .is_none_or(|above| above.service != route.service || !serves(above))
    }

    /// Whether the route has other restrictions than the one above it.
    fn has_own(&self, route: &Route) -> bool {
        route.restricts_access() && self.above(route).map(Access::of) != Some(Access::of(route))
    }

    pub(super) fn is_guard(&self, route: &Route) -> bool {
        serves(route) && self.has_own(route) && !self.is_entry(route)
    }

    fn guards<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Route> {
        self.own().filter(move |route| route.service == service && self.is_guard(route))
    }

    /// Whether one of the app's routes forwards requests to the service.
    pub(super) fn reaches(&self, service: &str) -> bool {
        self.own().any(|route| route.service == service)
    }

    /// Gives a route the restrictions of the pages that it reaches, unless it is public.
    pub(super) fn inherit(&self, route: &mut Route, origin: Origin) {
        let is_final = route.is_public() || (origin == Origin::Copy && route.restricts_access());
        if is_final || !serves(route) {
            return;
        }
        let wanted = route.clone();
        for source in self.sources(&wanted, origin) {
            Access::of(source).fill(route);
        }
    }

    /// The restricted routes that a route inherits from, the most specific one first.
    fn sources<'a>(&'a self, route: &'a Route, origin: Origin) -> Vec<&'a Route> {
        // No path can be restricted below a stripped prefix, so the whole route gets that path's restrictions.
        let guards = self.guards(&route.service);
        let mut sources = Vec::from_iter(
            guards.filter(|guard| route.strips_prefix() || guard.path == route.path),
        );
        let above = self.above(route);
        sources.extend(above.filter(|above| above.restricts_access()));
        if !self.is_entry(route) {
            return sources;
        }

        let is_other = |other: &&Route| other.domain != route.domain || other.path != route.path;
        let mut entries =
            Vec::from_iter(self.own().filter(is_other).filter(|other| self.is_entry(other)));
        entries.sort_by_key(|entry| (entry.path.len(), entry.created_at));
        let is_in_public = above.is_some_and(Route::is_public);
        let own =
            entries.iter().find(|entry| entry.service == route.service && self.has_own(entry));
        // What a path has only from the domain above it says nothing about an app that is open elsewhere.
        let is_closed = !is_in_public && entries.iter().all(|entry| entry.restricts_access());
        let any = entries.iter().find(|entry| {
            is_closed && (origin == Origin::Request || entry.service == route.service)
        });
        sources.extend(own.or(any).copied());
        sources
    }

    /// The paths that a new entry needs, because other domains restrict them.
    pub(super) fn guards_for(&self, entry: &Route) -> Vec<Route> {
        if !serves(entry) || entry.strips_prefix() || !self.is_entry(entry) {
            return Vec::new();
        }
        let mut paths = BTreeMap::new();
        for guard in self.guards(&entry.service) {
            let served = self.matching(&entry.domain, &guard.path);
            let is_reached = guard.path != entry.path
                && guard.path.starts_with(&entry.path)
                && served.is_none_or(|other| other.path.len() <= entry.path.len());
            if is_reached {
                paths.entry(&guard.path).or_insert_with(|| guard_below(entry, &guard.path, guard));
            }
        }
        paths.into_values().collect()
    }

    /// The restricted route that a TCP route would bypass.
    pub(super) fn bypassed_by(&self, port: &Route) -> Option<&Route> {
        let is_open_port = port.kind == RouteKind::Tcp && !port.is_public();
        self.own()
            .find(|route| is_open_port && route.service == port.service && route.restricts_access())
    }

    /// The app's TCP routes that bypass a restricted route and are not public.
    pub(super) fn open_ports(&self) -> Vec<&Route> {
        self.tcp.iter().filter(|port| self.bypassed_by(port).is_some()).collect()
    }

    /// A restricted route, and an address at which its pages are open without being public.
    pub(super) fn gap(&self) -> Option<(&Route, String)> {
        self.own().filter(|route| self.has_own(route)).find_map(|route| {
            let is_open = |other: &Route| !other.restricts_access() && !other.is_public();
            let mut paths = self.below(&route.domain, &route.path).into_iter();
            let path = paths.find(|path| is_open(path)).map(label);
            let mut aliases = self.aliases(route).into_iter();
            let alias =
                aliases.find(|alias| alias.route.service == route.service && is_open(&alias.route));
            Some((route, alias.map(|alias| label(&alias.route)).or(path)?))
        })
    }

    /// The other addresses of a route's pages. For a whole domain, those are all other domains of the app.
    fn aliases(&self, route: &Route) -> Vec<Alias> {
        let path = path_in_app(route);
        let is_below =
            |other: &Route| other.domain == route.domain && other.path.starts_with(&route.path);
        let alias = |other: &Route| {
            let serves_path = || self.matching(&other.domain, path).map(site) == Some(site(other));
            let start = if other.service != route.service {
                (route.path == "/" && other.path == "/").then_some("/")?
            } else if other.strips_prefix() {
                other.path.as_str()
            } else if serves_path() {
                path
            } else {
                (other.path.starts_with(path) && self.is_entry(other))
                    .then_some(other.path.as_str())?
            };
            Some(Alias { route: other.clone(), path: start.to_owned() })
        };
        self.own().filter(|other| !is_below(other)).filter_map(alias).collect()
    }

    /// Applies the change of a stored route's restrictions to other routes. `before` is `None` for a new route. Returns
    /// the routes for which that depends on a `choice` that is missing.
    pub(super) fn spread(
        &mut self,
        before: Option<&Route>,
        route: &Route,
        choice: Option<OtherRoutes>,
    ) -> BTreeSet<String> {
        let original = self.clone();
        let mut undecided = BTreeSet::new();
        // Making one route public revokes nothing.
        let is_alone = route.is_public() && choice != Some(OtherRoutes::Follow);
        if let Some(before) = before.filter(|_| !is_alone) {
            for (other, is_implied) in original.revisions(before, route) {
                if is_implied || choice == Some(OtherRoutes::Follow) {
                    self.put(other);
                } else if choice.is_none() {
                    undecided.insert(label(&other));
                }
            }
        }
        if serves(route) && route.restricts_access() {
            undecided.extend(self.restrict_aliases(&original, before, route, choice));
        }

        // A route that a user has opened beside a restricted one is public on purpose.
        let was_restricted = |other: &Route| {
            let old = if other.id == route.id { before } else { original.http.get(&site(other)) };
            old.is_some_and(Route::restricts_access)
        };
        let opened = self.http.values().filter(|other| {
            was_restricted(other)
                && !other.restricts_access()
                && !self.sources(other, Origin::Copy).is_empty()
        });
        for mut other in Vec::from_iter(opened.cloned()) {
            mark_public(&mut other);
            self.put(other);
        }
        undecided
    }

    /// The routes that share a changed list or a revoked credential, with the change applied. Each comes with whether
    /// the change implies that: the route serves the same pages, and it admits nobody whom the user did not name.
    fn revisions(&self, before: &Route, route: &Route) -> Vec<(Route, bool)> {
        let old = Access::of(before);
        let new = Access::of(route);
        let mut revisions = Vec::new();
        for other in self.http.values().filter(|other| other.id != route.id) {
            let is_covered = self.covers(route, other);
            let may_have_inherited = other.parent_ref == self.owner
                && self.has_own(before)
                && (self.is_entry(route) || other.strips_prefix());
            if !other.restricts_access() || !(is_covered || may_have_inherited) {
                continue;
            }

            let had = Access::of(other);
            let successor =
                |user: &BasicUser| new.users.iter().find(|next| next.name == user.name).cloned();
            let allow = revise(had.allow, (old.allow, new.allow), is_covered, |_| None);
            let users = revise(had.users, (old.users, new.users), is_covered, successor);
            let has = Access { allow: &allow, users: &users };
            if has == had {
                continue;
            }
            let is_known = |user: &BasicUser| had.users.iter().any(|known| known.name == user.name);
            let is_implied = is_covered
                && had.missing_in(has).is_open()
                && (has.allow == had.allow || had.allow == old.allow)
                && (had.users == old.users || has.users.iter().all(is_known));
            let mut revised = other.clone();
            let settings = revised.settings.get_or_insert_default();
            settings.allow = allow;
            settings.users = users;
            revisions.push((revised, is_implied));
        }
        revisions
    }

    /// Whether `other` serves pages of `route`, or is below a route that does.
    fn covers(&self, route: &Route, other: &Route) -> bool {
        std::iter::successors(Some(other), |next| self.above(next)).any(|next| {
            let is_same_app = self.previews.contains(&next.parent_ref)
                || (next.parent_ref == self.owner && next.service == route.service);
            next.id == route.id
                || (is_same_app && path_in_app(next).starts_with(path_in_app(route)))
        })
    }

    /// Extends a route's restrictions to the paths below it and to its aliases. `original` has them before the change.
    fn restrict_aliases(
        &mut self,
        original: &Self,
        before: Option<&Route>,
        route: &Route,
        choice: Option<OtherRoutes>,
    ) -> Vec<String> {
        let access = Access::of(route);
        let old = before.or(original.above(route)).map(Access::of).unwrap_or_default();
        let is_new = original.has_own(route) && !before.is_some_and(|old| original.has_own(old));
        // Routes that earlier versions left open are closed on request, and not by a new password.
        let closes = is_new || (old == access && choice == Some(OtherRoutes::Follow));
        let added = access.missing_in(old);
        let for_open = if closes { access } else { Access::default() };
        self.fill_below(&route.domain, &route.path, for_open, added);

        let mut aliases = original.aliases(route);
        let is_default = |alias: &Alias| {
            original.default_domains.contains(&alias.route.domain)
                && alias.route.service == route.service
                && !alias.route.is_public()
        };
        aliases.sort_by_key(|alias| (!is_default(alias), alias.path.len()));
        let mut undecided = Vec::new();
        for alias in &aliases {
            let Some(mut other) = self.http.get(&site(&alias.route)).cloned() else { continue };
            let is_whole = alias.path == other.path;
            // Such a route has only what a new path has replaced.
            let is_outdated = before.is_none() && Access::of(&other) == old;
            // A path that only repeats the restrictions of another domain is as concerned as that domain.
            let only_repeats = is_new
                && original.is_guard(route)
                && !original.has_own(&alias.route)
                && Access::of(&alias.route) != old;
            if is_whole && other.restricts_access() && !is_outdated && !only_repeats {
                if Access::of(&alias.route) == old {
                    added.fill(&mut other);
                    self.put(other);
                    self.fill_below(&alias.route.domain, &alias.path, for_open, added);
                }
                continue;
            }

            let is_exception = other.is_public() && is_whole && other.path != "/";
            let is_gap = other.service == route.service && !other.is_public();
            if is_exception || !(is_new || (closes && is_gap)) || Access::of(&other) == access {
                continue;
            }
            if is_default(alias) || choice == Some(OtherRoutes::Follow) {
                if is_whole {
                    let settings = other.settings.get_or_insert_default();
                    settings.allow = access.allow.to_vec();
                    settings.users = access.users.to_vec();
                    settings.public = false;
                    if only_repeats {
                        Access::of(&alias.route).fill(&mut other);
                    }
                } else {
                    other = guard_below(&other, &alias.path, route);
                }
                self.put(other);
                self.fill_below(&alias.route.domain, &alias.path, access, added);
            } else if choice == Some(OtherRoutes::Keep) {
                mark_public(&mut other);
                self.put(other);
            } else {
                undecided.push(label(&Route { path: alias.path.clone(), ..other }));
            }
        }

        for port in self.tcp.iter_mut().filter(|port| is_new && port.service == route.service) {
            match choice {
                Some(OtherRoutes::Keep) => mark_public(port),
                None if !port.is_public() => undecided.push(label(port)),
                Some(OtherRoutes::Follow) | None => {}
            }
        }
        undecided
    }

    fn fill_below(
        &mut self,
        domain: &str,
        path: &str,
        for_open: Access<'_>,
        for_restricted: Access<'_>,
    ) {
        for mut route in Vec::from_iter(self.below(domain, path).into_iter().cloned()) {
            let access = if route.restricts_access() { for_restricted } else { for_open };
            access.fill(&mut route);
            self.put(route);
        }
    }
}

/// A new route below `above` with the restrictions of `source`, and those of `above` that it lacks.
fn guard_below(above: &Route, path: &str, source: &Route) -> Route {
    let mut guard = unrestricted_below(above, path);
    guard.rate_limit = source.rate_limit.clone().or(guard.rate_limit);
    Access::of(source).fill(&mut guard);
    Access::of(above).fill(&mut guard);
    guard
}

/// Another route's list after the change from `old` to `new`. An equal list may be replaced. In any other, each revoked
/// item gives way to its successor, and `new` takes over if nothing is left, because an empty list admits everybody.
fn revise<T: Clone + PartialEq>(
    list: &[T],
    (old, new): (&[T], &[T]),
    may_replace: bool,
    successor: impl Fn(&T) -> Option<T>,
) -> Vec<T> {
    if list.is_empty() {
        return Vec::new();
    }
    let is_revoked = |item: &T| old.contains(item) && !new.contains(item);
    let next = |item: &T| if is_revoked(item) { successor(item) } else { Some(item.clone()) };
    let rest = Vec::from_iter(list.iter().filter_map(next));
    if rest.is_empty() || (may_replace && list == old) { new.to_vec() } else { rest }
}
