//! Builds the table from routes as the controller stores them. An invalid route is reported and affects no
//! other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kit_ids::RouteId;
use router_api::{AcmeChallenge, DomainName, Route, RouteKind};
use routes::{Domain, Matcher, PathPrefix, Reason, Redirect, Rule, Table};
use rustls::sign::CertifiedKey;

use super::rate_limiters::RateLimiters;
use crate::certificates::certified_key;
use crate::counters::{Counters, RouteCounter};
use crate::service::Service;
use crate::table::{Challenge, MaintenancePage, RouteRateLimit, RouteTable, Target};

/// Builds tables, and keeps parsed key pairs and rate limiters between them.
#[derive(Debug, Default)]
pub(super) struct TableBuilder {
    /// Parsed pairs by the texts of certificate and key.
    pairs: BTreeMap<(String, String), Pair>,
    rate_limiters: RateLimiters,
}

/// The error is the reason why the pair is invalid.
type Pair = Result<Arc<CertifiedKey>, String>;

/// A table, and what was found while building it.
#[derive(Debug)]
pub(super) struct BuiltTable {
    pub(super) table: RouteTable,
    pub(super) tcp_ports: BTreeSet<u16>,
    pub(super) udp_ports: BTreeSet<u16>,
    /// Routes that are not in the table.
    pub(super) unserved: BTreeSet<RouteId>,
    pub(super) problems: Vec<String>,
}

impl TableBuilder {
    pub(super) fn build<'a>(
        &mut self,
        routes: impl Iterator<Item = &'a Arc<Route>>,
        service: impl Fn(&str) -> Option<Arc<Service>>,
        counters: &Counters,
    ) -> BuiltTable {
        let mut routes: Vec<&Route> = routes.map(Arc::as_ref).collect();
        // Of two routes with the same match the last one wins. That is the oldest one whose domain is stored
        // in its normal form, so that nobody can take over a domain by another spelling.
        routes.sort_by_cached_key(|route| {
            (normal(&route.domain) == route.domain, Reverse((route.created_at, route.id.clone())))
        });
        let (mut rules, mut unserved) = (Vec::new(), BTreeSet::new());
        let mut problems = Vec::new();
        self.rate_limiters.update(&routes, &mut problems);
        let mut pairs = BTreeMap::new();
        let wildcards = wildcards_with_certificates(&routes);
        for route in routes {
            let Some(id) = route.id.clone() else { continue };
            if route.shadowed {
                let domain = &route.domain;
                problems
                    .push(format!("route {id} is not served: another route had {domain} first"));
                unserved.insert(id);
                continue;
            }
            // The controller refuses such a route, but the platform may have taken the name since.
            if route.restricted && host_api::is_platform_service(&route.service) {
                let service = &route.service;
                problems.push(format!(
                    "route {id} is not served: {service} is a service of the platform"
                ));
                unserved.insert(id);
                continue;
            }
            let certificate = self.certificate(certificate_source(route, &wildcards), &mut pairs);
            let certificate = certificate.unwrap_or_else(|problem| {
                problems.push(format!(
                    "route {id} is served with the cluster's certificate: its own is invalid: {problem}"
                ));
                None
            });
            match rule(route, &id, &service) {
                Ok((rule, service)) => {
                    let counter = counters.for_route(&id, route);
                    let rate_limit = self.rate_limiters.get(&id);
                    rules.push((rule, target(route, service, certificate, counter, rate_limit)));
                }
                Err(reason) => {
                    problems.push(routes::Problem { id: id.clone(), reason }.to_string());
                    unserved.insert(id);
                }
            }
        }
        self.pairs = pairs;
        let (mut table, conflicts) = Table::build(rules);
        table.restrict(|target| target.is_restricted());
        unserved.extend(conflicts.iter().map(|problem| problem.id.clone()));
        problems.extend(conflicts.iter().map(ToString::to_string));
        let tcp_ports = table.tcp().map(|(port, _, _)| port).collect();
        let udp_ports = table.udp_ports().collect();
        BuiltTable { table, tcp_ports, udp_ports, unserved, problems }
    }

    /// The route's certificate, parsed once for all routes and tables that use it.
    fn certificate(
        &mut self,
        route: &Route,
        pairs: &mut BTreeMap<(String, String), Pair>,
    ) -> Result<Option<Arc<CertifiedKey>>, String> {
        let Some(wanted) = route.wanted_certificate() else { return Ok(None) };
        let texts = (wanted.cert, wanted.key.expose().to_owned());
        if !pairs.contains_key(&texts) {
            let before = self.pairs.remove(&texts);
            let pair = before.unwrap_or_else(|| {
                certified_key(&texts.0, &texts.1).map_err(|error| error.to_string())
            });
            pairs.insert(texts.clone(), pair);
        }
        pairs.get(&texts).cloned().transpose()
    }
}

/// The wildcard routes that have a certificate, by the name that follows `*.`.
fn wildcards_with_certificates<'a>(routes: &[&'a Route]) -> BTreeMap<&'a str, &'a Route> {
    let roots = routes.iter().filter(|route| route.path.len() <= 1 && !route.shadowed);
    let certified = roots.filter(|route| route.certificate.is_some());
    certified.filter_map(|route| Some((route.domain.strip_prefix("*.")?, *route))).collect()
}

/// The route whose certificate `route` is served with. A name that a wildcard route served before it got its own route
/// keeps that certificate while it has none. Another app's is used only until an automatic certificate is issued, and
/// never for the platform, whose clients pin the cluster certificate.
fn certificate_source<'a>(route: &'a Route, wildcards: &BTreeMap<&str, &'a Route>) -> &'a Route {
    if route.certificate.is_some() || host_api::is_platform_service(&route.service) {
        return route;
    }
    let domain = route.domain.as_str();
    let parent = domain.split_once('.').unwrap_or_default().1;
    let is_usable = |wildcard: &&Route| {
        let chain = wildcard.certificate.as_ref().map_or("", |certificate| &certificate.cert);
        (route.managed_certificate.is_some() || route.parent_ref == wildcard.parent_ref)
            && kit_tls::Leaf::from_pem(chain).is_ok_and(|leaf| leaf.covers(domain))
    };
    let mut candidates =
        [domain, parent].into_iter().filter_map(|name| wildcards.get(name).copied());
    candidates.find(is_usable).unwrap_or(route)
}

/// A domain's normal form. Domains without one were accepted by earlier versions and are kept as stored.
fn normal(domain: &str) -> String {
    DomainName::parse(domain).map_or_else(|_| domain.to_owned(), String::from)
}

fn rule(
    route: &Route,
    id: &RouteId,
    service: &impl Fn(&str) -> Option<Arc<Service>>,
) -> Result<(Rule, Arc<Service>), Reason> {
    let port = u16::try_from(route.port).map_err(|_| Reason::BadPort(route.port))?;
    let matcher = match route.kind {
        RouteKind::Http => {
            let domain = Domain::parse(&normal(&route.domain))?;
            let path = PathPrefix::parse(&route.path)?;
            Matcher::Http { port, domain, path }
        }
        RouteKind::Tcp => Matcher::Tcp { port },
        RouteKind::Udp => Matcher::Udp { port },
    };
    let service = service(&route.service).ok_or(Reason::NoService)?;
    Ok((Rule { id: id.clone(), matcher }, service))
}

fn target(
    route: &Route,
    service: Arc<Service>,
    certificate: Option<Arc<CertifiedKey>>,
    counter: Arc<RouteCounter>,
    rate_limit: Option<Arc<RouteRateLimit>>,
) -> Arc<Target> {
    let Route { leader, sticky, disable_keep_alives, .. } = *route;
    let app = route.parent_ref.rsplit('/').next().unwrap_or_default().to_owned();
    let (upgrades, log_requests) =
        (route.upgrades.clone().unwrap_or_default(), route.log_requests == Some(true));
    let strip = PathPrefix::parse(&route.path).ok().filter(|_| route.strips_prefix());
    // Validated again, since it becomes part of a header.
    let domain = route.redirect_domain().ok().flatten();
    let redirect = domain.map(|domain| Redirect { domain: domain.into(), strip: strip.clone() });
    let maintenance = route.maintenance.clone().map(|maintenance| match maintenance.page {
        Some(page) => MaintenancePage::Own(page.into()),
        None => MaintenancePage::Default,
    });
    let settings = super::hsts::settings(route, certificate.as_deref());
    Arc::new(Target {
        service,
        leader,
        sticky,
        disable_keep_alives,
        upgrades,
        app,
        log_requests: log_requests && !route.router_log,
        router_log: route.router_log,
        certificate,
        settings: settings.filter(|settings| !settings.is_default()),
        rate_limit,
        challenge: challenge(route),
        redirect,
        strip,
        compress: route.compresses(),
        maintenance,
        sleeps: route.sleeps,
        counter,
    })
}

/// The challenge of an order in progress. Without its certificate only the check by HTTP is answered.
fn challenge(route: &Route) -> Option<Challenge> {
    let AcmeChallenge { token, key_authorization } =
        route.managed_certificate.as_ref()?.challenge.clone()?;
    let certificate = kit_tls::challenge_certificate(&route.domain, &key_authorization)
        .inspect_err(
            |error| tracing::warn!(domain = %route.domain, %error, "no certificate for a challenge"),
        )
        .ok();
    Some(Challenge { token, key_authorization: key_authorization.into(), certificate })
}
