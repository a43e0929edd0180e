//! Starts a router: creates sockets, workers, core and API from the configuration and the sources.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};

use ::http::HeaderValue;
use bytes::Bytes;
use discoverd_api::{DiscoverdResolver, Servers};
use kit_clock::{Clock, SystemClock};
use kit_tasks::{Running, Tasks};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::admission::{Admission, Quota};
use crate::api::Api;
use crate::app_log::AppLog;
use crate::certificates::{Acceptor, ClusterCertificates};
use crate::config::{Config, ConfigError};
use crate::connection::Listener;
use crate::core::{
    BackendSettings, Core, EVENT_QUEUE, Outputs, StatusReport, follow_routes, save, save_page,
    touch_backends,
};
use crate::counters::{Counters, report_at_shutdown};
use crate::demand::Demand;
use crate::disk::Disk;
use crate::events::EventHub;
use crate::http::Pages;
use crate::source::{BackendSource, ControllerRoutes, Discovery, Registration, RouteSource};
use crate::table::Tables;
use crate::tcp::TcpRoutes;
use crate::udp::UdpRoutes;
use crate::worker::{self, Shared, Worker};
use crate::{callers, listen, outage, takeover};

/// Interfaces to other components.
#[derive(Clone, Debug)]
pub struct Deps {
    pub routes: Arc<dyn RouteSource>,
    /// Backends of routed services.
    pub backends: Arc<dyn BackendSource>,
    /// The registration in discoverd, if any.
    pub registration: Option<Registration>,
    pub clock: Arc<dyn Clock>,
    /// The API of the router's host, which lists who may call the router's API and stores log lines.
    pub host: Option<kit_http::Client>,
}

impl Deps {
    /// These sources, with the system clock and without registration.
    pub fn new(routes: Arc<dyn RouteSource>, backends: Arc<dyn BackendSource>) -> Self {
        let clock = Arc::new(SystemClock::start());
        Self { routes, backends, registration: None, clock, host: None }
    }
}

impl Deps {
    /// Connects to the controller and discoverd by the environment variables of the router's job:
    /// `DISCOVERD`, `CONTROLLER_KEY` (the first key of the list), `CONTROLLER_URL` (default
    /// `http://controller.discoverd`), `EXTERNAL_IP`, and the `FLYNN_…` variables for the registration.
    pub fn from_env(env: &dyn Fn(&str) -> Option<String>) -> Result<Self, FromEnvError> {
        let env = |name: &str| env(name).filter(|value| !value.is_empty());
        let servers = Servers::parse(&env("DISCOVERD").unwrap_or_default());
        let discoverd = discoverd_api::Client::new(&servers).map_err(FromEnvError::Discoverd)?;
        let keys = env("CONTROLLER_KEY").ok_or(ConfigError::NoControllerKey)?;
        let url = env("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned());
        let controller = kit_http::Client::builder(&url)
            .key(keys.split(',').next().unwrap_or_default().trim())
            .resolver(Arc::new(DiscoverdResolver::new(discoverd.clone())))
            .max_body(MAX_ROUTES)
            .fast_keepalive()
            .build()
            .map_err(FromEnvError::Controller)?;
        let routes = ControllerRoutes::new(controller_api::Client::from_http(controller));
        let backends = Discovery::new(discoverd.clone());
        let registration = match env("EXTERNAL_IP") {
            Some(text) => Some(registration(discoverd, &text, &env)?),
            None => None,
        };
        let deps = Self::new(Arc::new(routes), Arc::new(backends));
        let host = env(host_api::HOST_API_VARIABLE).map(|url| callers::host_client(&url));
        let host = host.transpose().map_err(FromEnvError::Host)?;
        Ok(Self { registration, host, ..deps })
    }
}

/// The controller's address in discoverd.
const CONTROLLER: &str = "http://controller.discoverd";

/// The size limit for the whole list of routes with certificates.
const MAX_ROUTES: usize = 512 << 20;

fn registration(
    client: discoverd_api::Client,
    external_ip: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Registration, ConfigError> {
    let external_ip = external_ip.parse().map_err(|_| ConfigError::Value {
        name: "EXTERNAL_IP".to_owned(),
        value: external_ip.to_owned(),
        wanted: "IP address",
    })?;
    let names = [
        "FLYNN_APP_ID",
        "FLYNN_APP_NAME",
        "FLYNN_RELEASE_ID",
        "FLYNN_PROCESS_TYPE",
        "FLYNN_JOB_ID",
    ];
    let meta = names.into_iter().filter_map(|name| Some((name.to_owned(), env(name)?)));
    Ok(Registration { client, external_ip, meta: meta.collect() })
}

/// The environment does not identify the cluster.
#[derive(Debug, thiserror::Error)]
pub enum FromEnvError {
    /// A variable is missing or wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// `DISCOVERD` names no servers.
    #[error("invalid DISCOVERD")]
    Discoverd(#[source] discoverd_api::DiscoverdError),
    /// `CONTROLLER_URL` is no URL.
    #[error("invalid CONTROLLER_URL")]
    Controller(#[source] kit_http::ClientError),
    /// `FLYNN_HOST_API` is not a valid URL.
    #[error("invalid FLYNN_HOST_API")]
    Host(#[source] kit_http::ClientError),
}

/// The reason why a router cannot start. It starts without controller and discoverd.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port of the configuration cannot be listened on.
    #[error("error binding to port (check if another service is listening on {addr})")]
    Bind { addr: SocketAddr, source: std::io::Error },
    /// The cluster's certificate cannot be used.
    #[error("the default certificate (TLSCERT, TLSKEY) or a former one is invalid")]
    Certificate(#[source] kit_tls::TlsError),
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// The data directory cannot be used.
    #[error("cannot use the data directory {path}")]
    DataDir { path: String, source: std::io::Error },
    /// A thread or listener could not be made.
    #[error("cannot create a thread or socket")]
    System(#[from] std::io::Error),
}

impl From<listen::BindError> for StartError {
    fn from(error: listen::BindError) -> Self {
        Self::Bind { addr: error.addr, source: error.source }
    }
}

/// Starts a router, which serves the saved routes at once. The result has the addresses of HTTP, HTTPS and
/// the API, in this order.
pub async fn start(config: Config, deps: Deps, tasks: &Tasks) -> Result<Running, StartError> {
    let node = tasks.child("router");
    let disk = open(&config)?;
    if config.http.iter().any(takeover::is_served)
        && let Err(error) = takeover::refresh(&disk, &*deps.routes, &*deps.backends).await
    {
        tracing::warn!(%error, "starting alongside another router without the current routes");
    }
    let mut saved = disk.load();
    let certificates = ClusterCertificates::new(&config).map_err(StartError::Certificate)?;
    let shared = shared(&config, &deps, certificates, saved.page.take());
    let sockets = Sockets::bind(&config, &shared)?;
    let api_socket = listen::listener(config.api)?;
    let (hub, status_report) =
        (Arc::new(EventHub::new()), Arc::new(Mutex::new(StatusReport::default())));
    let tcp = TcpRoutes::new(config.tcp_ip, config.reserved_tcp_ports.clone(), &shared, &node);
    let udp = UdpRoutes::new(config.tcp_ip, &shared, &node);
    let (saved_routes, routes_state) = watch::channel(Arc::default());
    let (saved_backends, backends_state) = watch::channel(Arc::default());
    let (event_sender, events) = mpsc::channel(EVENT_QUEUE);
    let settings = backend_settings(&config, &deps, event_sender.clone(), (&shared, &node));
    let outputs = Outputs {
        shared: shared.clone(),
        hub: hub.clone(),
        tcp: tcp.clone(),
        udp: udp.clone(),
        status_report: status_report.clone(),
        saved_routes,
        saved_backends,
    };
    let core = Core::new(outputs, settings, saved);
    let (mut addrs, http_addr) = (sockets.addrs.clone(), sockets.plain);
    let (working, workers_ended) = mpsc::channel(1);
    let workers = sockets.spawn_workers(&shared, config.workers, &working, &node)?;
    let (counters, demand) = (shared.counters.clone(), shared.demand.clone());
    if let Some(registration) = &deps.registration {
        let aggregators = logaggregator_api::Client::new(registration.client.clone());
        let report = report_at_shutdown(counters.clone(), aggregators, workers_ended, node.clone());
        node.spawn("last-counters", report);
    }
    node.spawn("core", core.run(events, node.clone()));
    node.spawn_until_stop("routes", follow_routes(deps.routes.clone(), event_sender));
    node.spawn_until_stop("outages", outage::keep_checking(demand.clone(), deps.routes.clone()));
    if let Some(host) = deps.host.clone() {
        node.spawn_until_stop("app-log", shared.app_log.clone().send(host));
    }
    let health = shared.health.clone().refresh(deps.host.clone(), status_report.clone());
    node.spawn_until_stop("health", health);
    let saver = save(disk.clone(), "routes", routes_state, |d, r| d.save_routes(r), node.clone());
    node.spawn("save-routes", saver);
    let saver =
        save(disk.clone(), "backends", backends_state, |d, b| d.save_backends(b), node.clone());
    node.spawn("save-backends", saver);
    node.spawn_until_stop("touch-backends", touch_backends(disk.clone()));
    if let Some(url) = config.error_page_url.clone() {
        node.spawn_until_stop("error-page", save_page(url, disk, shared));
    }
    let api =
        Api { hub, status_report, tcp, udp, workers, counters, demand }.router(&config.version);
    let api = callers::guard(api, deps.host.clone());
    let api = kit_http::serve(&node, tokio::net::TcpListener::from_std(api_socket)?, api)?;
    addrs.push(api.addr());
    if let Some(registration) = &deps.registration {
        registration.announce(&node, api.addr(), http_addr);
    }
    tracing::info!(?addrs, "router started");
    Ok(Running { addrs, tasks: node })
}

fn open(config: &Config) -> Result<Disk, StartError> {
    Disk::open(&config.data_dir).map_err(|source| StartError::DataDir {
        path: config.data_dir.display().to_string(),
        source,
    })
}

fn shared(
    config: &Config,
    deps: &Deps,
    cluster_certificates: ClusterCertificates,
    page: Option<Vec<u8>>,
) -> Arc<Shared> {
    let pages = Pages::default();
    // The saved page is used only while one is configured.
    if let Some(page) = page.filter(|_| config.error_page_url.is_some()) {
        pages.set_unavailable(Bytes::from(page));
    }
    Arc::new(Shared {
        tables: Arc::new(Tables::new(config.workers)),
        pages,
        limits: config.limits,
        admission: Admission::new(config.limits),
        encoders: Quota::new(config.limits.encoders),
        app_log: AppLog::default(),
        health: Arc::default(),
        counters: Arc::new(Counters::new(config.workers, deps.clock.clone())),
        demand: Demand::new(&config.limits),
        proxy_protocol: config.proxy_protocol,
        trusted_proxies: config.trusted_proxies.clone(),
        https_port: OnceLock::new(),
        cluster_certificates,
        clock: deps.clock.clone(),
        started: deps.clock.mono(),
        cgroup: config.cgroup.clone(),
    })
}

fn backend_settings(
    config: &Config,
    deps: &Deps,
    events: mpsc::Sender<crate::core::CoreEvent>,
    (shared, tasks): (&Shared, &Tasks),
) -> BackendSettings {
    BackendSettings {
        source: deps.backends.clone(),
        events,
        tasks: tasks.clone(),
        cookie_key: config.cookie_key.clone(),
        workers: config.workers,
        limits: config.limits,
        idle_backends: shared.admission.idle_backends.clone(),
    }
}

/// The bound sockets of all workers.
struct Sockets {
    addrs: Vec<SocketAddr>,
    /// The first plain HTTP address.
    plain: Option<SocketAddr>,
    per_worker: Vec<Vec<(Arc<Listener>, TcpListener)>>,
}

impl Sockets {
    fn bind(config: &Config, shared: &Arc<Shared>) -> Result<Self, StartError> {
        let default = shared.cluster_certificates.clone();
        let workers = config.workers.max(1);
        let mut sockets = Self {
            addrs: Vec::new(),
            plain: None,
            per_worker: (0..workers).map(|_| Vec::new()).collect(),
        };
        for (index, addr) in config.http.iter().enumerate() {
            let bound = sockets.add(*addr, index == 0, None)?;
            sockets.plain.get_or_insert(bound);
        }
        for (index, addr) in config.https.iter().enumerate() {
            let bound = sockets.add(*addr, index == 0, Some((&shared.tables, default.clone())))?;
            shared.https_port.get_or_init(|| bound.port());
        }
        Ok(sockets)
    }

    fn add(
        &mut self,
        addr: SocketAddr,
        is_default: bool,
        tls: Option<(&Arc<Tables>, ClusterCertificates)>,
    ) -> Result<SocketAddr, StartError> {
        let listeners = listen::listeners(addr, self.per_worker.len())?;
        let addr = listeners.first().map_or(Ok(addr), TcpListener::local_addr)?;
        let match_port = if is_default { routes::DEFAULT_PORT } else { addr.port() };
        let proto = if tls.is_some() { "https" } else { "http" };
        let tls = match tls {
            Some((tables, default)) => {
                Some(Acceptor::new(tables, match_port, default).map_err(StartError::Tls)?)
            }
            None => None,
        };
        let listener = Arc::new(Listener {
            port: addr.port(),
            port_text: HeaderValue::from(addr.port()),
            proto: HeaderValue::from_static(proto),
            is_default,
            tls,
        });
        let ipv6 = listen::on_ipv6(addr, self.per_worker.len()).unwrap_or_default();
        for (worker, socket) in self.per_worker.iter_mut().zip(listeners) {
            worker.push((listener.clone(), socket));
        }
        for (worker, socket) in self.per_worker.iter_mut().zip(ipv6) {
            worker.push((listener.clone(), socket));
        }
        self.addrs.push(addr);
        Ok(addr)
    }

    /// Starts a thread for each worker, and a task that stops it with the router. Each holds a clone of `working`
    /// until its thread has ended.
    fn spawn_workers(
        self,
        shared: &Arc<Shared>,
        count: usize,
        working: &mpsc::Sender<()>,
        tasks: &Tasks,
    ) -> Result<Vec<Arc<Worker>>, StartError> {
        let mut workers = Vec::with_capacity(count);
        for (index, listeners) in self.per_worker.into_iter().enumerate() {
            let worker = Worker::new(index, shared, rand::random());
            let handle = worker::spawn(worker.clone(), listeners)?;
            let (node, working) = (tasks.clone(), working.clone());
            tasks.spawn(&format!("worker-{index}"), async move {
                node.stopping().await;
                handle.stop.cancel();
                // The thread has ended, or this task is aborted, which ends the thread.
                drop(handle.ended.await);
                drop((handle.abort, working));
            });
            workers.push(worker);
        }
        Ok(workers)
    }
}
