//! An immutable table of routes, rebuilt at each change. A lookup allocates memory only if the path contains
//! escapes or the host capitals, or if the domain has a restricted path.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use kit_ids::RouteId;
use percent_encoding::percent_decode_str;

use crate::rule::{DEFAULT_PORT, Domain, Matcher, PathPrefix, Problem, Reason, Rule};
use crate::spelling::{self, Spelling};

/// Hosts are split into at most this many parts for wildcards, as the original router does. The last part is
/// the rest: `*.b` does not match a host with more labels.
const MAX_PARTS: usize = 5;

/// A request that more restricted routes apply to is refused, which bounds the passwords that are checked for it.
const MAX_RESTRICTIONS: usize = 8;

/// The restricted routes that must admit a request, because its app may take the path for one of theirs.
#[derive(Debug, PartialEq, Eq)]
pub enum Restrictions<T> {
    /// The domain has no restricted route, or no other route: only the request's own route counts.
    Unaffected,
    Of(Vec<T>),
    /// The path has too many segments, or may reach too many restricted routes.
    TooAmbiguous,
}

/// A table of routes, each with a value of type `T`.
#[derive(Clone, Debug)]
pub struct Table<T> {
    /// Domains by port; nearly always [`DEFAULT_PORT`] only.
    http: BTreeMap<u16, Domains<T>>,
    tcp: BTreeMap<u16, (RouteId, T)>,
    udp: BTreeMap<u16, (RouteId, T)>,
    len: usize,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { http: BTreeMap::new(), tcp: BTreeMap::new(), udp: BTreeMap::new(), len: 0 }
    }
}

impl<T> Table<T> {
    /// Builds the table. Of two rules with the same match the later one wins. Invalid rules are returned as
    /// problems and affect no others.
    pub fn build(rules: impl IntoIterator<Item = (Rule, T)>) -> (Self, Vec<Problem>) {
        let mut builder = Builder::default();
        for (rule, payload) in rules {
            builder.add(rule, payload);
        }
        builder.finish()
    }

    /// Finds the route of a request: `port` is [`DEFAULT_PORT`] on the default ports, `host` may include a
    /// port, `path` is the raw path without the query.
    pub fn find(&self, port: u16, host: &str, path: &str) -> Option<&T> {
        let host = normal(without_port(host));
        self.http.get(&port)?.find(&host)?.find(path)
    }

    /// Finds the root route of a domain, for the certificate of a TLS server name.
    pub fn find_domain(&self, port: u16, name: &str) -> Option<&T> {
        Some(&self.http.get(&port)?.find(&normal(name))?.root.1)
    }

    pub fn find_tcp(&self, port: u16) -> Option<&T> {
        self.tcp.get(&port).map(|(_, payload)| payload)
    }

    /// All TCP routes by port.
    pub fn tcp(&self) -> impl Iterator<Item = (u16, &RouteId, &T)> {
        self.tcp.iter().map(|(port, (id, payload))| (*port, id, payload))
    }

    /// Finds the route of a UDP port.
    pub fn find_udp(&self, port: u16) -> Option<&T> {
        self.udp.get(&port).map(|(_, payload)| payload)
    }

    /// The ports of the UDP routes.
    pub fn udp_ports(&self) -> impl Iterator<Item = u16> {
        self.udp.keys().copied()
    }

    /// The number of routes in the table.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the table has no routes.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl<T: Clone> Table<T> {
    /// Marks the routes whose restrictions cover the other spellings of their paths.
    pub fn restrict(&mut self, is_restricted: impl Fn(&T) -> bool) {
        for Domains { exact, wildcards, any } in self.http.values_mut() {
            let all = exact.values_mut().chain(wildcards.values_mut()).chain(any);
            for paths in all.filter(|paths| !paths.children.is_empty()) {
                paths.restricted = paths.collect_restricted(&is_restricted);
            }
        }
    }

    /// Like [`Table::find`], with the routes that were marked by [`Table::restrict`] and apply to the request.
    pub fn find_with_restrictions(
        &self,
        port: u16,
        host: &str,
        path: &str,
    ) -> Option<(&T, Restrictions<T>)> {
        let paths = self.http.get(&port)?.find(&normal(without_port(host)))?;
        Some((paths.find(path)?, paths.restrictions(path)))
    }
}

/// The domains of one port.
#[derive(Clone, Debug)]
struct Domains<T> {
    exact: BTreeMap<Box<str>, Paths<T>>,
    /// By the name that follows `*.`.
    wildcards: BTreeMap<Box<str>, Paths<T>>,
    any: Option<Paths<T>>,
}

impl<T> Domains<T> {
    fn find(&self, host: &str) -> Option<&Paths<T>> {
        self.exact.get(host).or_else(|| self.find_wildcard(host)).or(self.any.as_ref())
    }

    /// Tries the whole host first, then without its first label, and so on.
    fn find_wildcard(&self, host: &str) -> Option<&Paths<T>> {
        if self.wildcards.is_empty() {
            return None;
        }
        let mut rest = host;
        for _ in 0..MAX_PARTS {
            if let Some(found) = self.wildcards.get(rest) {
                return Some(found);
            }
            (_, rest) = rest.split_once('.')?;
        }
        None
    }
}

impl<T> Default for Domains<T> {
    fn default() -> Self {
        Self { exact: BTreeMap::new(), wildcards: BTreeMap::new(), any: None }
    }
}

/// The routes of one domain, which always has one for `/`.
#[derive(Clone, Debug)]
struct Paths<T> {
    root: (RouteId, T),
    children: Children<T>,
    restricted: Vec<Restricted<T>>,
}

#[derive(Clone, Debug)]
struct Restricted<T> {
    segments: Vec<Box<[u8]>>,
    names: Vec<String>,
    payload: T,
}

type Children<T> = BTreeMap<Box<[u8]>, Node<T>>;

#[derive(Clone, Debug)]
struct Node<T> {
    route: Option<(RouteId, T)>,
    children: Children<T>,
}

impl<T> Paths<T> {
    /// Finds the longest matching prefix with a route.
    fn find(&self, path: &str) -> Option<&T> {
        let mut best = &self.root.1;
        if self.children.is_empty() {
            return Some(best);
        }
        let path = Cow::from(percent_decode_str(path));
        let mut children = &self.children;
        for segment in path.split(|byte| *byte == b'/').filter(|segment| !segment.is_empty()) {
            let Some(node) = children.get(segment) else { break };
            if let Some((_, payload)) = &node.route {
                best = payload;
            }
            children = &node.children;
        }
        Some(best)
    }
}

impl<T: Clone> Paths<T> {
    fn collect_restricted(&self, is_restricted: impl Fn(&T) -> bool) -> Vec<Restricted<T>> {
        let mut found = Vec::new();
        let mut pending = vec![(Vec::new(), Some(&self.root), &self.children)];
        while let Some((segments, route, children)) = pending.pop() {
            for (segment, node) in children {
                let below = [&segments, std::slice::from_ref(segment)].concat();
                pending.push((below, node.route.as_ref(), &node.children));
            }
            if let Some((_, payload)) = route.filter(|(_, payload)| is_restricted(payload)) {
                let names = spelling::names(&segments);
                found.push(Restricted { segments, names, payload: payload.clone() });
            }
        }
        found
    }

    /// A route replaces the restrictions of the routes above it, but only for requests that every server reads as
    /// being below its path.
    fn restrictions(&self, path: &str) -> Restrictions<T> {
        if self.restricted.is_empty() {
            return Restrictions::Unaffected;
        }
        let Some(spelling) = Spelling::parse(path) else { return Restrictions::TooAmbiguous };
        let literal = self.find_literal(path);
        let may_leave = spelling.may_leave(literal.len());
        let applying = self.restricted.iter().filter(|route| {
            let is_replaced = route.segments.len() <= literal.len() && route.segments != literal;
            (may_leave || !is_replaced) && spelling.may_reach(&route.names, may_leave)
        });
        let routes: Vec<T> =
            applying.take(MAX_RESTRICTIONS + 1).map(|route| route.payload.clone()).collect();
        if routes.len() > MAX_RESTRICTIONS {
            return Restrictions::TooAmbiguous;
        }
        Restrictions::Of(routes)
    }

    /// The segments of the longest route that the path spells literally.
    fn find_literal(&self, path: &str) -> Vec<Box<[u8]>> {
        let (mut segments, mut depth, mut children) = (Vec::new(), 0, &self.children);
        for segment in spelling::literal_segments(path) {
            let Some(node) = children.get(&segment) else { break };
            segments.push(segment);
            if node.route.is_some() {
                depth = segments.len();
            }
            children = &node.children;
        }
        segments.truncate(depth);
        segments
    }
}

/// Collects rules, sorted so that the `/` route of a domain comes before those of longer paths.
struct Builder<T> {
    http: BTreeMap<(u16, Domain, PathPrefix), (RouteId, T)>,
    tcp: BTreeMap<u16, (RouteId, T)>,
    udp: BTreeMap<u16, (RouteId, T)>,
    problems: Vec<Problem>,
}

impl<T> Default for Builder<T> {
    fn default() -> Self {
        Self {
            http: BTreeMap::new(),
            tcp: BTreeMap::new(),
            udp: BTreeMap::new(),
            problems: Vec::new(),
        }
    }
}

impl<T> Builder<T> {
    fn add(&mut self, rule: Rule, payload: T) {
        let winner = rule.id.clone();
        let loser = match rule.matcher {
            Matcher::Http { port, domain, path } => {
                insert(self.http.entry((port, domain, path)), (rule.id, payload))
            }
            Matcher::Tcp { port: DEFAULT_PORT } | Matcher::Udp { port: DEFAULT_PORT } => {
                self.problems.push(Problem { id: rule.id, reason: Reason::BadPort(0) });
                return;
            }
            Matcher::Tcp { port } => insert(self.tcp.entry(port), (rule.id, payload)),
            Matcher::Udp { port } => insert(self.udp.entry(port), (rule.id, payload)),
        };
        if let Some((id, _)) = loser {
            self.problems.push(Problem { id, reason: Reason::Shadowed(winner) });
        }
    }

    fn finish(mut self) -> (Table<T>, Vec<Problem>) {
        let mut table = Table { http: BTreeMap::new(), tcp: self.tcp, udp: self.udp, len: 0 };
        table.len = table.tcp.len() + table.udp.len();
        for ((port, domain, path), route) in self.http {
            let domains: &mut Domains<T> = table.http.entry(port).or_default();
            match place(domains, &domain, &path, route) {
                None => table.len += 1,
                Some((id, _)) => {
                    self.problems.push(Problem { id, reason: Reason::NoRoot(domain) });
                }
            }
        }
        (table, self.problems)
    }
}

/// Inserts a value and returns the previous one.
fn insert<K: Ord, V>(entry: Entry<'_, K, V>, value: V) -> Option<V> {
    match entry {
        Entry::Vacant(vacant) => {
            vacant.insert(value);
            None
        }
        Entry::Occupied(mut occupied) => Some(occupied.insert(value)),
    }
}

/// Inserts a route. Returns it if its domain has no `/` route.
fn place<T>(
    domains: &mut Domains<T>,
    domain: &Domain,
    path: &PathPrefix,
    route: (RouteId, T),
) -> Option<(RouteId, T)> {
    if path.is_root() {
        let paths = Paths { root: route, children: BTreeMap::new(), restricted: Vec::new() };
        match domain {
            Domain::Exact(name) => drop(domains.exact.insert(name.clone(), paths)),
            Domain::Wildcard(rest) => drop(domains.wildcards.insert(rest.clone(), paths)),
            Domain::Any => domains.any = Some(paths),
        }
        return None;
    }
    let paths = match domain {
        Domain::Exact(name) => domains.exact.get_mut(name),
        Domain::Wildcard(rest) => domains.wildcards.get_mut(rest),
        Domain::Any => domains.any.as_mut(),
    };
    let Some(paths) = paths else { return Some(route) };
    insert_route(&mut paths.children, path.segments(), route);
    None
}

fn insert_route<T>(children: &mut Children<T>, segments: &[Box<[u8]>], route: (RouteId, T)) {
    let Some((first, rest)) = segments.split_first() else { return };
    let empty = || Node { route: None, children: BTreeMap::new() };
    let node = children.entry(first.clone()).or_insert_with(empty);
    if rest.is_empty() {
        node.route = Some(route);
    } else {
        insert_route(&mut node.children, rest, route);
    }
}

/// Removes `:port` from a host. IPv6 addresses keep their brackets.
pub(crate) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => name,
        Some(_) | None => host,
    }
}

/// The normal form of a host: lower case, without a dot at the end. Clients send ASCII only.
pub(crate) fn normal(host: &str) -> Cow<'_, str> {
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(host.to_ascii_lowercase())
    } else {
        Cow::Borrowed(host)
    }
}
