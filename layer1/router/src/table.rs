//! The published table of routes. Each worker has a copy of the pointer, so that requests of different
//! workers share no cache line.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use router_api::{HttpSettings, RateLimit};
use routes::{PathPrefix, RateLimiter, Redirect, Restrictions, Table};
use rustls::sign::CertifiedKey;

use crate::counters::RouteCounter;
use crate::service::Service;

/// The properties of a route that requests need.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) service: Arc<Service>,
    /// Whether only the service's leader receives requests.
    pub(crate) leader: bool,
    pub(crate) sticky: bool,
    /// Whether each request gets a backend connection of its own.
    pub(crate) disable_keep_alives: bool,
    /// Protocols that requests may upgrade to, besides those allowed on all routes.
    pub(crate) upgrades: Vec<String>,
    /// The id of the route's app; empty if it has none.
    pub(crate) app: String,
    /// Whether requests are logged in the app's log.
    pub(crate) log_requests: bool,
    /// Whether the app has router lines. Then `log_requests` is false.
    pub(crate) router_log: bool,
    /// The route's own certificate, if it has a valid one.
    pub(crate) certificate: Option<Arc<CertifiedKey>>,
    /// None if they change nothing.
    pub(crate) settings: Option<HttpSettings>,
    pub(crate) rate_limit: Option<Arc<RouteRateLimit>>,
    pub(crate) challenge: Option<Challenge>,
    pub(crate) redirect: Option<Redirect>,
    /// The route's path, if it is removed from requests.
    pub(crate) strip: Option<PathPrefix>,
    pub(crate) compress: bool,
    pub(crate) maintenance: Option<MaintenancePage>,
    /// Whether requests are held while the service has no backend.
    pub(crate) sleeps: bool,
    pub(crate) counter: Arc<RouteCounter>,
}

impl Target {
    /// Whether the route has an allow list, users or a rate limit.
    pub(crate) fn is_restricted(&self) -> bool {
        self.rate_limit.is_some()
            || self.settings.as_ref().is_some_and(HttpSettings::restricts_access)
    }
}

/// A route's rate limit with its counts, which all workers share.
#[derive(Debug)]
pub(crate) struct RouteRateLimit {
    pub(crate) limit: RateLimit,
    pub(crate) limiter: Mutex<RateLimiter>,
}

/// What visitors see while an app is in maintenance mode.
#[derive(Debug)]
pub(crate) enum MaintenancePage {
    Default,
    Own(Bytes),
}

/// What a certificate authority is answered that checks the route's domain.
#[derive(Debug)]
pub(crate) struct Challenge {
    pub(crate) token: String,
    pub(crate) key_authorization: Bytes,
    /// For the check by TLS.
    pub(crate) certificate: Option<Arc<CertifiedKey>>,
}

/// The published table, one pointer for each worker.
#[derive(Debug)]
pub(crate) struct Tables {
    per_worker: Box<[RwLock<Arc<RouteTable>>]>,
}

/// An immutable table of routes.
pub(crate) type RouteTable = Table<Arc<Target>>;

impl Tables {
    /// Empty tables for this many workers.
    pub(crate) fn new(workers: usize) -> Self {
        Self { per_worker: (0..workers.max(1)).map(|_| RwLock::default()).collect() }
    }

    /// Replaces the table for all workers.
    pub(crate) fn publish(&self, table: &Arc<RouteTable>) {
        for published in &self.per_worker {
            *published.write() = table.clone();
        }
    }

    /// Finds the route of a request.
    pub(crate) fn find(
        &self,
        worker: usize,
        port: u16,
        host: &str,
        path: &str,
    ) -> Option<Arc<Target>> {
        self.read(worker, |table| table.find(port, host, path).cloned())
    }

    /// Finds the route of a request, and the restricted routes that must admit it.
    pub(crate) fn find_with_restrictions(
        &self,
        worker: usize,
        (port, host, path): (u16, &str, &str),
    ) -> Option<(Arc<Target>, Restrictions<Arc<Target>>)> {
        self.read(worker, |table| {
            let (target, restrictions) = table.find_with_restrictions(port, host, path)?;
            Some((target.clone(), restrictions))
        })
    }

    /// Whether a request would be redirected without end. Maintenance mode ends a chain of redirects.
    pub(crate) fn has_redirect_loop(&self, worker: usize, request: (u16, &str, &str)) -> bool {
        self.read(worker, |table| {
            let chain = table.redirect_loop(request, |target| {
                target.redirect.as_ref().filter(|_| target.maintenance.is_none())
            });
            chain.is_some()
        })
    }

    pub(crate) fn find_udp(&self, port: u16) -> Option<Arc<Target>> {
        self.read(0, |table| table.find_udp(port).cloned())
    }

    pub(crate) fn find_tcp(&self, port: u16) -> Option<Arc<Target>> {
        self.read(0, |table| table.find_tcp(port).cloned())
    }

    /// The certificate for a server name: None if no route matches the name, `Some(None)` if the route has no
    /// certificate of its own.
    pub(crate) fn certificate(&self, port: u16, name: &str) -> Option<Option<Arc<CertifiedKey>>> {
        self.read(0, |table| table.find_domain(port, name).map(|found| found.certificate.clone()))
    }

    /// Whether the root route of a server name leads to `service`.
    pub(crate) fn routes_to(&self, port: u16, name: &str, service: &str) -> bool {
        self.read(0, |table| {
            table.find_domain(port, name).is_some_and(|found| found.service.name == service)
        })
    }

    /// The certificate for an authority that checks a domain by TLS.
    pub(crate) fn challenge_certificate(&self, port: u16, name: &str) -> Option<Arc<CertifiedKey>> {
        self.read(0, |table| table.find_domain(port, name)?.challenge.as_ref()?.certificate.clone())
    }

    fn read<T>(&self, worker: usize, look: impl FnOnce(&RouteTable) -> T) -> T {
        let table = &self.per_worker[worker % self.per_worker.len()];
        look(&table.read())
    }
}
