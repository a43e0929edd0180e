//! Limits for connections and requests: of the router, of each client address and of each service, so that no
//! client and no app uses up what the others need.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use crate::client_network::client_of;
use crate::limits::Limits;

/// A limit for the number of concurrent requests or connections.
#[derive(Debug)]
pub(crate) struct Quota {
    now: AtomicUsize,
    /// Set when a permit is returned.
    used: AtomicBool,
    most: usize,
}

/// One permit of a quota, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Arc<Quota>);

impl Quota {
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { now: AtomicUsize::new(0), used: AtomicBool::new(false), most })
    }

    /// None when all permits are in use.
    pub(crate) fn acquire(self: &Arc<Self>) -> Option<Permit> {
        self.acquire_below(self.most)
    }

    /// None when all permits are in use, or as many as `bound`.
    pub(crate) fn acquire_below(self: &Arc<Self>, bound: usize) -> Option<Permit> {
        let more = |now: usize| (now < self.most.min(bound)).then_some(now + 1);
        let counted = self.now.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more);
        counted.is_ok().then(|| Permit(self.clone()))
    }

    pub(crate) fn free(&self) -> usize {
        self.most.saturating_sub(self.now.load(Ordering::Relaxed))
    }

    /// The number of permits in use.
    pub(crate) fn count(&self) -> usize {
        self.now.load(Ordering::Acquire)
    }

    /// Whether a permit was in use at any time since the previous call.
    pub(crate) fn take_used(&self) -> bool {
        // In this order, a permit that is being returned is seen in at least one of both.
        let is_in_use = self.count() > 0;
        self.used.swap(false, Ordering::Relaxed) || is_in_use
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.used.store(true, Ordering::Relaxed);
        self.0.now.fetch_sub(1, Ordering::Release);
    }
}

/// The permits of a request: of its client's address, of its service and of the router.
#[derive(Debug)]
pub(crate) struct RequestPermits {
    _address: Option<Permit>,
    _service: Permit,
    _router: Permit,
}

/// The limit that a request would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitReached {
    Address,
    Service,
    Router,
}

/// The counts of one router.
#[derive(Debug)]
pub(crate) struct Admission {
    /// A permit for each client connection.
    pub(crate) clients: Arc<Semaphore>,
    /// Requests and tunnels at backends.
    pub(crate) requests: Arc<Quota>,
    /// Idle connections to backends.
    pub(crate) idle_backends: Arc<Quota>,
    addresses: Mutex<BTreeMap<IpAddr, Counts>>,
    /// The number of connections that were refused because of the limit by address.
    refused: AtomicU64,
    limits: Limits,
}

#[derive(Debug)]
struct Counts {
    connections: usize,
    requests: Arc<Quota>,
}

impl Admission {
    pub(crate) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            clients: Arc::new(Semaphore::new(limits.clients)),
            requests: Quota::new(limits.requests),
            idle_backends: Quota::new(limits.idle_backends),
            addresses: Mutex::default(),
            refused: AtomicU64::new(0),
            limits,
        })
    }

    /// Counts a connection of this client address. Returns None if the address has too many.
    pub(crate) fn admit_address(self: &Arc<Self>, ip: IpAddr) -> Option<AddressPermit> {
        let client = client_of(ip);
        let mut addresses = self.addresses();
        let counts = addresses.entry(client).or_insert_with(|| Counts {
            connections: 0,
            requests: Quota::new(self.limits.requests_per_address),
        });
        // This connection has a permit already.
        let free = self.clients.available_permits() + 1;
        if counts.connections >= self.limits.clients_per_address.min(address_share(free)) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        counts.connections += 1;
        Some(AddressPermit { requests: counts.requests.clone(), client, admission: self.clone() })
    }

    /// Counts a request. The fewer permits are free, the fewer one address or service may have, so that slow
    /// clients and hung apps leave some for all others: one hung app takes half of them, two take a third
    /// each, and so on.
    pub(crate) fn admit_request(
        &self,
        address: Option<&AddressPermit>,
        service: &Arc<Quota>,
    ) -> Result<RequestPermits, LimitReached> {
        let router = self.requests.acquire().ok_or(LimitReached::Router)?;
        let free = self.requests.free() + 1;
        let address = match address {
            Some(address) => {
                let permit = address.requests.acquire_below(address_share(free));
                Some(permit.ok_or(LimitReached::Address)?)
            }
            None => None,
        };
        let service = service.acquire_below(free).ok_or(LimitReached::Service)?;
        Ok(RequestPermits { _address: address, _service: service, _router: router })
    }

    /// The number of connections that were refused because of the limit by address.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Whether few client connections are free.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.clients.available_permits() < self.limits.clients / 10
    }

    fn addresses(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Counts>> {
        self.addresses.lock()
    }
}

/// How many permits one client address may have while this many are free. If a single address needs many, it
/// gets a quarter of all.
fn address_share(free: usize) -> usize {
    free.div_ceil(3)
}

/// A connection that is counted for its client's address.
#[derive(Debug)]
pub(crate) struct AddressPermit {
    /// The requests of all connections of the address.
    requests: Arc<Quota>,
    client: IpAddr,
    admission: Arc<Admission>,
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut addresses = self.admission.addresses();
        if let Some(counts) = addresses.get_mut(&self.client) {
            counts.connections -= 1;
            if counts.connections == 0 {
                addresses.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_does_not_take_all() {
        let limits =
            Limits { clients_per_address: 2, requests_per_address: 1, ..Limits::default() };
        let admission = Admission::new(limits);
        let admit_address = |ip: &str| admission.admit_address(ip.parse().unwrap());
        let (first, second) =
            (admit_address("192.0.2.1").unwrap(), admit_address("192.0.2.1").unwrap());
        assert!(admit_address("192.0.2.1").is_none());
        assert!(admit_address("192.0.2.2").is_some(), "others come in");
        let service = Quota::new(9);
        let admit_request =
            |address: &AddressPermit| admission.admit_request(Some(address), &service);
        let request = admit_request(&first).unwrap();
        assert_eq!(admit_request(&second).unwrap_err(), LimitReached::Address);
        drop((first, request));
        assert!(admit_request(&second).is_ok());
        assert!(admit_address("192.0.2.1").is_some());
        drop(second);
        assert!(admission.addresses().is_empty(), "nothing stays of who left");
    }
    #[test]
    fn hung_apps_leave_permits_for_others() {
        let limits = Limits { requests: 1000, requests_per_service: 500, ..Limits::default() };
        for (hung, most) in [(1, 500), (2, 334), (4, 201), (9, 101)] {
            let admission = Admission::new(limits);
            let services: Vec<_> =
                (0..hung).map(|_| Quota::new(limits.requests_per_service)).collect();
            let mut held = Vec::new();
            for _ in 0..limits.requests {
                held.extend(
                    services.iter().filter_map(|one| admission.admit_request(None, one).ok()),
                );
            }
            let used = |service: &Arc<Quota>| limits.requests_per_service - service.free();
            assert!(services.iter().all(|one| used(one) <= most), "{hung} hung: {services:?}");
            let other = Quota::new(limits.requests_per_service);
            let admitted: Vec<_> = (0..40).map(|_| admission.admit_request(None, &other)).collect();
            assert!(admitted.iter().all(Result::is_ok), "{hung} hung");
        }
    }

    #[test]
    fn addresses_with_many_connections_leave_room_for_others() {
        let limits = Limits { clients: 1000, clients_per_address: 250, ..Limits::default() };
        let admission = Admission::new(limits);
        let mut held = Vec::new();
        let mut connect = |ip: &str| {
            let permit = admission.clients.clone().try_acquire_owned().ok();
            let address = admission.admit_address(ip.parse().unwrap());
            let is_admitted = permit.is_some() && address.is_some();
            held.extend(address.map(|address| (permit, address)));
            is_admitted
        };
        for number in 0..9000 {
            connect(&format!("192.0.2.{}", number % 9));
        }
        assert!((0..50).all(|_| connect("198.51.100.1")));
    }
}
