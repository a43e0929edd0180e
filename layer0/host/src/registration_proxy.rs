//! The registration proxy. User jobs cannot reach discoverd. They use this proxy on the bridge's
//! address, which lets them register their own address in services of their own app, look up those
//! services and their databases, and nothing else. A team's database server gets only its own
//! service, in which it may also write the state and remove its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Path, State};
use axum::response::Response;
use axum::routing::{get, put};
use axum::{Extension, Router};
use discoverd_api::{Client, DiscoverdError, Instance, Servers, ServiceConfig, ServiceMeta};
use futures_util::{Stream, StreamExt as _, stream};
use host_api::{DEFAULT_TEAM, INSTANCE_TEAM, Job, is_platform_service};
use host_network::Subnet;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, Uri};
use kit_http::{ApiError, ClientError, Json, Request};
use kit_ids::JobId;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::host::{Host, instance_team, is_reserved_service};
use crate::settings::HostSettings;

/// Port of discoverd's HTTP API.
pub(crate) const PORT: u16 = 1111;

/// Delay before listening on the bridge's address is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The variables in which providers name an app's database service, and the names that they may
/// have. Apps set their own variables, and other services have secrets in their metadata.
const DATABASES: [(&str, &[&str]); 4] = [
    ("FLYNN_POSTGRES", &["postgres"]),
    ("FLYNN_MYSQL", &["mariadb", "mysql"]),
    ("FLYNN_MONGO", &["mongodb"]),
    ("FLYNN_REDIS", &["redis"]),
];
pub(crate) const APP_NAME: &str = "flynn-controller.app_name";
/// Metadata of instances: the app that registered them.
const META_APP: &str = "FLYNN_APP_NAME";
/// Metadata of instances: that app's ID. Running jobs keep the old name when their app is renamed.
const META_APP_ID: &str = "FLYNN_APP_ID";
/// Maximum number of lookups and event streams that one job may have open.
const MAX_LOOKUPS: usize = 32;
/// Maximum size of the state that a database server stores. Three peers need about 2 KB.
const MAX_STATE_BYTES: usize = 64 << 10;

/// The URL that user jobs get as discoverd's.
pub(crate) fn url(bridge: Ipv4Addr) -> String {
    format!("http://{bridge}:{PORT}")
}

/// The bridge's address, once the subnet is configured.
pub(crate) fn bridge(settings: &HostSettings) -> Option<Ipv4Addr> {
    let subnet: Subnet = settings.network.as_ref()?.subnet.parse().ok()?;
    Some(subnet.bridge_ip())
}

/// Serves on the bridge's address, also when it changes.
pub(crate) async fn serve(host: Arc<Host>) {
    let mut settings = host.settings.watch();
    loop {
        let Some(ip) = bridge(&settings.borrow_and_update()) else {
            if settings.changed().await.is_err() {
                return;
            }
            continue;
        };
        let listener = match TcpListener::bind((ip, PORT)).await {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!(%ip, %error, "jobs cannot register themselves");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        let tasks = host.tasks.child("registration");
        if let Err(error) = kit_http::serve(&tasks, listener, router(host.clone())) {
            tracing::warn!(%ip, %error, "jobs cannot register themselves");
        }
        // Other settings change as well; only a new bridge address matters.
        while bridge(&settings.borrow_and_update()) == Some(ip) {
            if settings.changed().await.is_err() {
                return;
            }
        }
        tasks.stop();
    }
}

fn router(host: Arc<Host>) -> Router {
    let routes = Router::new()
        .route("/ping", get(async || ()))
        .route("/services/{service}", put(add_service).get(look_up).delete(remove_service))
        .route("/services/{service}/instances", get(look_up))
        .route("/services/{service}/leader", get(look_up))
        .route("/services/{service}/meta", get(look_up).put(set_meta))
        .route("/services/{service}/instances/{id}", put(put_instance).delete(remove_instance));
    let routes = routes.layer(Extension(Lookups::default())).layer(Extension(PeerNames::default()));
    kit_http::finish(routes.with_state(host))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    /// Changes beyond the job's own instance, which only database servers may make.
    Manage,
}

/// Counts each job's open lookups, as references to its entry.
#[derive(Clone, Debug, Default)]
struct Lookups(Arc<Mutex<BTreeMap<IpAddr, Arc<()>>>>);

impl Lookups {
    /// A lookup is open until the result is dropped. `None` if the job has too many.
    fn open(&self, job: IpAddr) -> Option<Arc<()>> {
        let mut all = self.0.lock();
        all.retain(|_, open| Arc::strong_count(open) > 1);
        let open = all.entry(job).or_default();
        (Arc::strong_count(open) <= MAX_LOOKUPS).then(|| open.clone())
    }
}

/// The job that last had each address and created a service for its DNS name, and that service. Services never expire,
/// so a job may create only one.
#[derive(Clone, Debug, Default)]
struct PeerNames(Arc<Mutex<BTreeMap<IpAddr, (JobId, String)>>>);

impl PeerNames {
    /// False if the job already has another name.
    fn claim(&self, caller: &Caller, service: &str) -> bool {
        let mut all = self.0.lock();
        if all.get(&caller.ip).is_some_and(|(job, name)| *job == caller.job && name != service) {
            return false;
        }
        all.insert(caller.ip, (caller.job.clone(), service.to_owned()));
        true
    }
}

/// The job that sends a request, and the discoverd to pass it on to.
struct Caller {
    job: JobId,
    ip: IpAddr,
    app: Option<String>,
    app_id: Option<String>,
    team: Option<String>,
    /// Set for a database server: the metadata of its instances that the platform acts on.
    server_meta: Option<BTreeMap<String, String>>,
    servers: Servers,
    client: Client,
}

impl Caller {
    /// Finds the job with this address and checks that it may access the service.
    async fn of(
        host: &Host,
        peer: SocketAddr,
        service: &str,
        access: Access,
    ) -> Result<Self, ApiError> {
        let ip = peer.ip();
        let verb = if access == Access::Read { "read" } else { "write" };
        let denied =
            || ApiError::unauthorized(format!("this job may not {verb} service {service:?}"));
        let jobs = host.jobs.list().await;
        let active = jobs.iter().map(|record| &record.active).find(|active| {
            active.internal_ip == Some(ip) && !active.status.has_ended() && is_client(&active.job)
        });
        let job = &active.ok_or_else(denied)?.job;
        if let Some(server) = job.database_server() {
            return if server.owns(service) { Self::new(host, job, ip) } else { Err(denied()) };
        }
        if access == Access::Manage {
            return Err(denied());
        }
        let is_database = access == Access::Read && is_database_of(job, service);
        let is_own = services_of(job).contains(service);
        let of_other_type =
            job.meta(APP_NAME).is_some_and(|app| service.starts_with(&format!("{app}-")));
        let is_named = is_database || is_own || (access == Access::Read && of_other_type);
        if (!is_named && access == Access::Write)
            || (is_reserved_service(job, service) && !is_database)
        {
            return Err(denied());
        }
        let caller = Self::new(host, job, ip)?;
        let is_declared = declared_services(job).any(|name| name == service);
        let may_share = is_own && job.config.register && (is_declared || access == Access::Read);
        let is_allowed = if is_database || may_share {
            !caller.has_other_team(service).await?
        } else {
            // A name that is derived from the app's may belong to another app.
            let instances = caller.client.instances(service).await;
            let instances = match instances {
                Err(error) if error.is_not_found() && is_own && job.config.register => Vec::new(),
                Err(error) => return Err(if is_named { refusal(&error) } else { denied() }),
                Ok(instances) => instances,
            };
            // A renamed app's services keep their names, so only their instances show whose they are.
            let is_known = is_named || (caller.app_id.is_some() && !instances.is_empty());
            is_known && instances.iter().all(|instance| caller.is_of_app(instance))
        };
        if is_allowed { Ok(caller) } else { Err(denied()) }
    }

    fn new(host: &Host, job: &Job, ip: IpAddr) -> Result<Self, ApiError> {
        let away = || ApiError::service_unavailable("discoverd is not configured on this host yet");
        let servers = Servers::parse(&host.settings.now().discoverd.ok_or_else(away)?.url);
        let client = Client::new(&servers).map_err(|_| away())?;
        let app = job.meta(APP_NAME).map(str::to_owned);
        let app_id = job.meta("flynn-controller.app").map(str::to_owned);
        let team = instance_team(job).map(str::to_owned);
        let server_meta = job.database_server().map(|_| {
            let meta = |key| job.meta(key).unwrap_or_default();
            let values = [
                ("FLYNN_JOB_ID", job.id.as_str()),
                ("FLYNN_RELEASE_ID", meta("flynn-controller.release")),
                ("FLYNN_PROCESS_TYPE", meta("flynn-controller.type")),
            ];
            values.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
        });
        Ok(Self { job: job.id.clone(), ip, app, app_id, team, server_meta, servers, client })
    }

    /// Whether a database server addresses the DNS name of one of its peers instead of its own service.
    fn is_peer_name(&self, service: &str) -> bool {
        self.server_meta.is_some() && self.app.as_deref() != Some(service)
    }

    fn is_of_app(&self, instance: &Instance) -> bool {
        instance.meta.get(META_APP) == self.app.as_ref()
            || (self.app_id.is_some() && instance.meta.get(META_APP_ID) == self.app_id.as_ref())
    }

    /// Whether another team's job is registered in the service. After an app has moved, its jobs are in two teams.
    async fn has_other_team(&self, service: &str) -> Result<bool, ApiError> {
        if is_platform_service(service) {
            return Ok(false);
        }
        let instances = match self.client.instances(service).await {
            Err(error) if error.is_not_found() => Vec::new(),
            instances => instances.map_err(|error| refusal(&error))?,
        };
        let own = self.team.as_deref().unwrap_or(DEFAULT_TEAM);
        Ok(instances.iter().any(|instance| {
            let team = instance.meta.get(INSTANCE_TEAM).map_or(DEFAULT_TEAM, String::as_str);
            team != own && !(self.app.is_some() && self.is_of_app(instance))
        }))
    }

    fn is_own(&self, instance: &Instance) -> bool {
        instance.host().and_then(|host| host.parse().ok()) == Some(self.ip)
    }
}

/// Whether a job may use the proxy: the jobs of apps, and others that register themselves.
pub(crate) fn is_client(job: &Job) -> bool {
    match job.partition.as_str() {
        "system" => false,
        "" | "user" => job.config.register || job.meta(APP_NAME).is_some(),
        _ => job.config.register,
    }
}

/// Whether the job's variables name the service as one of its databases.
fn is_database_of(job: &Job, service: &str) -> bool {
    // An app's own server is named after its kind and an ID.
    let kind = match service.split_once('-') {
        Some((kind, id)) if id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-') => kind,
        Some(_) | None => service,
    };
    DATABASES.iter().any(|(variable, kinds)| {
        kinds.contains(&kind) && job.config.env.get(*variable).is_some_and(|name| name == service)
    })
}

/// The services of a job's ports.
fn declared_services(job: &Job) -> impl Iterator<Item = &str> {
    job.config.ports.iter().filter_map(|port| Some(port.service.as_ref()?.name.as_str()))
}

/// The services a job may register in: those of its ports, its app's and its process type's. Another app may own
/// the last two without having instances, so outside the default team they need `register`.
fn services_of(job: &Job) -> BTreeSet<String> {
    let mut services: BTreeSet<String> = declared_services(job).map(str::to_owned).collect();
    let register = job.config.register;
    if let Some(app) = job.meta(APP_NAME).filter(|_| register || job.team().is_none()) {
        // Neither the app `shop-web` nor the type `api-web` of the app `shop` may get the requests for the apps
        // `shop` and `shop-api`.
        let is_allowed = |part: &&str| register || !part.ends_with("-web");
        services.extend(Some(app).filter(is_allowed).map(str::to_owned));
        let kind = job.meta("flynn-controller.type").filter(is_allowed);
        services.extend(kind.map(|kind| format!("{app}-{kind}")));
    }
    services
}

async fn add_service(
    State(host): State<Arc<Host>>,
    Extension(names): Extension<PeerNames>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path(service): Path<String>,
    Json(config): Json<ServiceConfig>,
) -> Result<(), ApiError> {
    let caller = Caller::of(&host, peer, &service, Access::Write).await?;
    if caller.is_peer_name(&service) && !names.claim(&caller, &service) {
        return Err(ApiError::unauthorized("this job already has a DNS name"));
    }
    caller.client.add_service(&service, config).await.map_err(|error| refusal(&error))
}

async fn remove_service(
    State(host): State<Arc<Host>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path(service): Path<String>,
) -> Result<(), ApiError> {
    let caller = Caller::of(&host, peer, &service, Access::Manage).await?;
    caller.client.remove_service(&service).await.map_err(|error| refusal(&error))
}

async fn set_meta(
    State(host): State<Arc<Host>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path(service): Path<String>,
    Json(meta): Json<ServiceMeta>,
) -> Result<Json<ServiceMeta>, ApiError> {
    let caller = Caller::of(&host, peer, &service, Access::Manage).await?;
    if caller.is_peer_name(&service) {
        return Err(ApiError::unauthorized("the service of a DNS name has no state"));
    }
    if meta.data.as_str().len() > MAX_STATE_BYTES {
        return Err(ApiError::validation(
            "data",
            format!("must have at most {MAX_STATE_BYTES} bytes"),
        ));
    }
    match caller.client.set_meta(&service, &meta).await {
        Ok(written) => Ok(Json(written)),
        Err(error) if error.code().is_some() => Err(refusal(&error)),
        // The write may have been applied, so the error must not invite the client to repeat it.
        Err(error) => {
            tracing::warn!(%error, service, "cannot pass a database server's state on to discoverd");
            Err(ApiError::unknown())
        }
    }
}

/// Passes a GET on to discoverd. Its response may be a stream of events.
async fn look_up(
    State(host): State<Arc<Host>>,
    Extension(lookups): Extension<Lookups>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path(service): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let too_many = || ApiError::service_unavailable("this job has too many open lookups");
    let open = lookups.open(peer.ip()).ok_or_else(too_many)?;
    let caller = Caller::of(&host, peer, &service, Access::Read).await?;
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or("*/*");
    let forward = async {
        let http = kit_http::Client::builder_any(caller.servers.urls().iter().cloned()).build()?;
        let local = http.base().clone();
        let found = http.send_raw(Request::get(uri.path()).header(ACCEPT, accept)?).await?;
        Ok((found, local, http.base().clone()))
    };
    let (found, local, current) =
        forward.await.map_err(|error: ClientError| refusal(&error.into()))?;
    let detour = (current != local && kit_http::wants_sse(&headers)).then_some((local, current));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = found.status();
    if let Some(kind) = found.headers().get(CONTENT_TYPE) {
        response.headers_mut().insert(CONTENT_TYPE, kind.clone());
    }
    // Another team may register in the service while the response is being sent.
    let lookup = Arc::new((caller, service, open));
    let mut scanner = TeamScanner::default();
    let chunks = until_failback(found.into_stream(None), detour).then(move |chunk| {
        let lookup = lookup.clone();
        let names_team = chunk.as_ref().is_ok_and(|chunk| scanner.may_name_team(chunk));
        async move {
            let (caller, service, _held) = &*lookup;
            let is_default = caller.team.as_deref().is_none_or(|team| team == DEFAULT_TEAM);
            if is_default && !names_team {
                return chunk.map_err(std::io::Error::other);
            }
            match caller.has_other_team(service).await {
                Ok(false) => chunk.map_err(std::io::Error::other),
                Ok(true) | Err(_) => Err(std::io::ErrorKind::PermissionDenied.into()),
            }
        }
    });
    *response.body_mut() = Body::from_stream(chunks);
    Ok(response)
}

/// A stream from another host would stay silent if that host failed, which is when a database needs its events. So it
/// ends once the local server has all that was sent, and the job's watch reconnects. `detour` has both servers, the
/// local one first.
fn until_failback<S: Stream>(chunks: S, detour: Option<(Uri, Uri)>) -> impl Stream<Item = S::Item> {
    stream::unfold((Box::pin(chunks), detour), |(mut chunks, detour)| async move {
        let chunk = match &detour {
            None => chunks.next().await,
            Some((local, remote)) => tokio::select! {
                chunk = chunks.next() => chunk,
                () = discoverd_api::until_caught_up(local, remote) => None,
            },
        };
        Some((chunk?, (chunks, detour)))
    })
}

/// Finds the chunks of a response that may name a team other than the default one. Jobs of the default team get
/// all other chunks without a further request to discoverd.
#[derive(Debug, Default)]
struct TeamScanner {
    /// The end of the previous chunks, in which a key may have begun.
    tail: Vec<u8>,
}

impl TeamScanner {
    fn may_name_team(&mut self, chunk: &[u8]) -> bool {
        let (key, default) = (INSTANCE_TEAM.as_bytes(), format!("\":\"{DEFAULT_TEAM}\""));
        let text = [self.tail.as_slice(), chunk].concat();
        self.tail = text[text.len().saturating_sub(key.len() - 1)..].to_vec();
        let mut values = (0..text.len()).filter_map(|at| text[at..].strip_prefix(key));
        values.any(|value| !value.starts_with(default.as_bytes()))
    }
}

async fn put_instance(
    State(host): State<Arc<Host>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path((service, id)): Path<(String, String)>,
    Json(mut instance): Json<Instance>,
) -> Result<(), ApiError> {
    let caller = Caller::of(&host, peer, &service, Access::Write).await?;
    instance.meta.extend(caller.app.clone().map(|app| (META_APP.to_owned(), app)));
    instance.meta.extend(caller.app_id.clone().map(|id| (META_APP_ID.to_owned(), id)));
    instance.meta.extend(caller.server_meta.clone().unwrap_or_default());
    instance.meta.remove(INSTANCE_TEAM);
    instance.meta.extend(caller.team.clone().map(|team| (INSTANCE_TEAM.to_owned(), team)));
    if !caller.is_own(&instance) || instance.id.as_str() != id {
        return Err(ApiError::validation("addr", format!("must be at {}", caller.ip)));
    }
    caller.client.put_instance(&service, &instance).await.map_err(|error| refusal(&error))
}

async fn remove_instance(
    State(host): State<Arc<Host>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path((service, id)): Path<(String, String)>,
) -> Result<(), ApiError> {
    let caller = Caller::of(&host, peer, &service, Access::Write).await?;
    let known = caller.client.instances(&service).await.map_err(|error| refusal(&error))?;
    let instance = known.iter().find(|instance| instance.id.as_str() == id);
    match instance.filter(|instance| caller.is_own(instance) || caller.server_meta.is_some()) {
        Some(instance) => caller
            .client
            .remove_instance(&service, &instance.id)
            .await
            .map_err(|error| refusal(&error)),
        None => Err(ApiError::object_not_found("instance not found")),
    }
}

/// Passes discoverd's refusal on to the job.
fn refusal(error: &DiscoverdError) -> ApiError {
    if let DiscoverdError::Http(http) = error
        && let Some(api) = http.api()
    {
        return api.clone();
    }
    tracing::warn!(%error, "cannot pass a registration on to discoverd");
    ApiError::service_unavailable("discoverd cannot be reached")
}

#[cfg(test)]
mod tests {
    use host_api::{Port, Service};

    use super::*;

    #[test]
    fn another_team_is_found_wherever_a_response_is_split() {
        let instance = |team| serde_json::json!({"meta": {INSTANCE_TEAM: team}}).to_string();
        let mut scanner = TeamScanner::default();
        for chunk in [instance("default"), "{}".to_owned(), String::new(), instance("default")] {
            assert!(!scanner.may_name_team(chunk.as_bytes()), "{chunk}");
        }
        for text in [instance("shop"), instance("default-2")] {
            for size in 1..=text.len() {
                let mut scanner = TeamScanner::default();
                let mut chunks = text.as_bytes().chunks(size);
                assert!(chunks.any(|chunk| scanner.may_name_team(chunk)), "{text} {size}");
            }
        }
    }

    #[test]
    fn a_job_can_only_register_in_services_of_its_own_app_and_type() {
        let mut job = Job::new("host1-a".parse().unwrap());
        assert!(services_of(&job).is_empty());
        job.metadata.insert("flynn-controller.app_name".into(), "shop".into());
        job.metadata.insert("flynn-controller.type".into(), "web".into());
        let service = Service { name: "till".into(), create: true, check: None };
        job.config.ports = vec![Port { port: 1, proto: "tcp".into(), service: Some(service) }];
        let services: Vec<_> = services_of(&job).into_iter().collect();
        assert_eq!(services, ["shop", "shop-web", "till"]);
        job.metadata.insert("flynn-controller.app_name".into(), "shop-web".into());
        assert!(!services_of(&job).contains("shop-web"));
        job.metadata.insert(host_api::META_TEAM.into(), "retail".into());
        assert_eq!(services_of(&job), ["till".to_owned()].into());
    }

    #[test]
    fn variables_give_access_to_databases_only() {
        for (variable, service, want) in [
            ("FLYNN_POSTGRES", "postgres", true),
            ("FLYNN_REDIS", "redis-0f0e0d0c-1111", true),
            ("FLYNN_POSTGRES", "controller", false),
            ("FLYNN_POSTGRES", "postgres-api", false),
            ("OTHER", "postgres", false),
        ] {
            let mut job = Job::new("host1-a".parse().unwrap());
            job.config.env.insert(variable.into(), service.into());
            assert_eq!(is_database_of(&job, service), want, "{variable}={service}");
        }
    }

    #[test]
    fn open_lookups_are_limited_per_job() {
        let (lookups, one, other) =
            (Lookups::default(), [10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let mut open: Vec<_> = (0..MAX_LOOKUPS).map(|_| lookups.open(one).unwrap()).collect();
        assert!(lookups.open(one).is_none() && lookups.open(other).is_some());
        open.pop();
        assert!(lookups.open(one).is_some());
    }
}
