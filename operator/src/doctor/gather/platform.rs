//! Queries the platform: services, leases, database, controller and the controller's objects. An unavailable
//! component does not prevent querying the others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use controller_api::{ExpandedFormation, JobState, SharedDatabase};
use discoverd_api::{Instance, ServiceMeta};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use kit_diagnostics::with_causes;
use kit_http::{Client, ClientError, Health, Request, STATUS_PATH, StatusBody};
use router_api::{Route, RouteKind};

use super::{
    CONCURRENT_REQUESTS, CONNECT_TIMEOUT, REQUEST_TIMEOUT, backups, databases, receivers,
    short_timeout_client,
};
use crate::doctor::report::{
    AppDatabase, Backups, ClusterReport, DesiredJobs, FailingReceiver, Observation, RouteReport,
    ServerVersion, ShadowedRoute, Waiting,
};

/// Services that the platform needs.
const NEEDED: [&str; 2] = ["controller-scheduler", "router-api"];
const CONTROLLER: &str = "controller";
const DATABASE: &str = "postgres";
const DATABASE_BACKUP: &str = controller_api::CONTINUOUS_BACKUP_APP;
const OVERLAY: &str = "flannel";
/// Maximum number of routes checked: each costs a DNS lookup.
const ROUTES: usize = 500;
/// The label substituted for a wildcard in DNS lookups.
const WILDCARD_LABEL: &str = "flynn-doctor";

/// Adds what discoverd reports and, with the key, what the controller reports.
pub(super) async fn add(
    report: &mut ClusterReport,
    registry: &Result<Client, ClientError>,
    key: Option<String>,
) {
    let Ok(registry) = registry else { return };
    let (failing, leases, services, controllers, database) = tokio::join!(
        Box::pin(failing(registry)),
        leases(registry),
        services(registry),
        instances(registry, CONTROLLER),
        leader(registry, DATABASE),
    );
    report.platform.failing = failing;
    report.discovery.leases = leases;
    report.platform.services = services;
    if let Some(database) =
        database.filter(|found| found.is_some() || has_ever_run(report, DATABASE))
    {
        report.platform.database = observe_database(database).await;
    }
    let Some(controllers) = controllers else { return };
    if controllers.is_empty() && !has_ever_run(report, CONTROLLER) {
        return;
    }
    let mut last = "no controller is registered".to_owned();
    for instance in &controllers {
        match query_controller(instance, key.as_deref()).await {
            Ok(response) => return add_response(report, registry, response).await,
            Err(reason) => last = reason,
        }
    }
    report.platform.controller = Observation::Unhealthy(last);
}

/// Whether any host has a record of a job of the app, running or not.
fn has_ever_run(report: &ClusterReport, app: &str) -> bool {
    report.responding().any(|(host, _)| report.job_of(host.ip, app).is_some())
}

async fn instances(registry: &Client, service: &str) -> Option<Vec<Instance>> {
    match registry.get_json(&format!("/services/{service}/instances")).await {
        Ok(found) => Some(found),
        Err(error) => error.is_not_found().then(Vec::new),
    }
}

/// The outer None means that discoverd did not respond.
async fn leader(registry: &Client, service: &str) -> Option<Option<Instance>> {
    match registry.get_json(&format!("/services/{service}/leader")).await {
        Ok(found) => Some(Some(found)),
        Err(error) => error.is_not_found().then_some(None),
    }
}

async fn services(registry: &Client) -> Option<BTreeMap<String, usize>> {
    let mut counts = BTreeMap::new();
    for service in NEEDED {
        counts.insert(service.to_owned(), instances(registry, service).await?.len());
    }
    Some(counts)
}

async fn failing(registry: &Client) -> Vec<(&'static str, String, String)> {
    let of_component = async |(name, service)| {
        let instances = instances(registry, service).await.unwrap_or_default();
        join_all(instances.into_iter().map(async |Instance { addr, .. }| {
            let client = short_timeout_client(&format!("http://{addr}")).ok()?;
            let response = client.send_raw(Request::get(STATUS_PATH)).await.ok()?;
            let StatusBody { data } = response.json().await.ok()?;
            Some((name, addr, kit_rounds::failure(&data)?.to_owned()))
        }))
        .await
    };
    let found = join_all(kit_rounds::COMPONENTS.map(of_component)).await;
    found.into_iter().flatten().flatten().collect()
}

/// The hosts with a subnet lease, from the overlay's metadata.
async fn leases(registry: &Client) -> Option<BTreeSet<Ipv4Addr>> {
    let meta = registry.get_json::<ServiceMeta>(&format!("/services/{OVERLAY}/meta")).await;
    let meta = match meta {
        Ok(meta) => meta.parse::<serde_json::Value>().ok()?,
        Err(error) => return error.is_not_found().then(BTreeSet::new),
    };
    let subnets = meta.get("subnets").and_then(serde_json::Value::as_object);
    let ips =
        subnets.into_iter().flatten().filter_map(|(_, lease)| lease.get("PublicIP")?.as_str());
    Some(ips.filter_map(|ip| ip.parse().ok()).collect())
}

/// Queries the status of the database leader's driver.
async fn observe_database(leader: Option<Instance>) -> Observation {
    let Some(leader) = leader else {
        return Observation::Unhealthy("no server is registered".to_owned());
    };
    let Some(url) = appliance_api::driver::api_url(&leader) else {
        return Observation::Unhealthy(format!("invalid address {}", leader.addr));
    };
    match short_timeout_client(&url) {
        Ok(client) => status(&client).await,
        Err(error) => Observation::Unhealthy(with_causes(&error)),
    }
}

async fn status(client: &Client) -> Observation {
    let response = async { client.send_raw(Request::get(STATUS_PATH)).await?.json().await };
    match response.await {
        Ok(StatusBody { data }) => match (data.status, data.detail) {
            (Health::Healthy, _) => Observation::Healthy,
            (Health::Unhealthy, Some(detail)) => Observation::Unhealthy(detail.to_string()),
            (Health::Unhealthy, None) => {
                Observation::Unhealthy("it reports an unhealthy status".to_owned())
            }
        },
        Err(error) => Observation::Unhealthy(with_causes(&error)),
    }
}

struct ControllerResponse {
    seen: Observation,
    formations: Option<Vec<ExpandedFormation>>,
    jobs: Vec<controller_api::Job>,
    routes: Vec<Route>,
    apps: Vec<controller_api::App>,
    backups: Option<Backups>,
    databases: Vec<AppDatabase>,
    versions: Vec<ServerVersion>,
    shared_databases: Vec<SharedDatabase>,
    exposed_databases: Vec<controller_api::ExposedDatabase>,
    receivers: Vec<FailingReceiver>,
    unsafe_apps: Vec<controller_api::UnsafeApp>,
    is_held: bool,
    secrets: Option<controller_api::EncryptionStatus>,
}

/// Queries one controller; the error is why it is unreachable.
async fn query_controller(
    instance: &Instance,
    key: Option<&str>,
) -> Result<ControllerResponse, String> {
    let builder = Client::builder(&format!("http://{}", instance.addr));
    let builder = builder.connect_timeout(CONNECT_TIMEOUT).request_timeout(REQUEST_TIMEOUT);
    let builder = key.into_iter().fold(builder, |builder, key| builder.key(key));
    let client = builder.build().map_err(|error| with_causes(&error))?;
    let controller = controller_api::Client::from_http(client.clone());
    controller.ping().await.map_err(|error| with_causes(&error))?;
    let (seen, formations, jobs, routes, apps, secrets) = tokio::join!(
        status(&client),
        controller.active_formations(),
        controller.active_jobs(),
        controller.routes(),
        controller.apps(),
        controller.encryption(),
    );
    let (formations, apps) = (formations.ok(), apps.unwrap_or_default());
    let desired = desired(formations.as_deref().unwrap_or_default());
    let is_continuous = desired.iter().any(|jobs| jobs.app == DATABASE_BACKUP && jobs.count > 0);
    let active = formations.as_deref().unwrap_or_default();
    let versions = super::versions::observe(&controller, &apps, active).await;
    Ok(ControllerResponse {
        seen,
        versions,
        formations,
        backups: backups::observe(&client, &apps, is_continuous).await,
        databases: databases::observe(&controller, &apps, &desired).await,
        shared_databases: databases::shared(&controller, &apps).await,
        exposed_databases: controller.exposed_databases().await.unwrap_or_default(),
        receivers: receivers::observe(&controller, &apps).await,
        unsafe_apps: controller.unsafe_apps().await.unwrap_or_default(),
        is_held: controller.hold().await.is_ok_and(|hold| hold.held),
        secrets: secrets.ok(),
        jobs: jobs.unwrap_or_default(),
        routes: routes.unwrap_or_default(),
        apps,
    })
}

async fn add_response(report: &mut ClusterReport, registry: &Client, response: ControllerResponse) {
    report.platform.is_held = response.is_held;
    let ControllerResponse {
        seen,
        formations,
        jobs,
        routes,
        apps,
        backups,
        databases,
        versions,
        shared_databases,
        exposed_databases,
        receivers,
        unsafe_apps,
        secrets,
        ..
    } = response;
    report.platform.secrets = secrets;
    report.platform.failing_receivers = receivers;
    report.platform.unsafe_apps = unsafe_apps;
    report.platform.app_databases = databases;
    report.platform.server_versions = versions;
    report.platform.shared_databases = shared_databases;
    report.platform.exposed_databases = exposed_databases;
    report.platform.backups = backups;
    apply_renames(report, &apps);
    report.platform.teams = apps.iter().map(|app| (app.name.clone(), app.network_team())).collect();
    for app in apps.iter().filter(|app| app.is_team_server()) {
        let is_chosen = app.meta.contains_key(controller_api::META_DATABASE_REPLICAS);
        report.platform.team_servers.insert(app.name.clone(), is_chosen);
    }
    let group = |app: &controller_api::App| app.group_id().map(ToString::to_string);
    report.platform.groups =
        apps.iter().map(|app| (app.name.clone(), group(app).unwrap_or_default())).collect();
    let services = RouteServices::new(formations.as_deref().unwrap_or_default(), &apps);
    let names: BTreeMap<_, _> =
        apps.into_iter().filter_map(|app| Some((app.id?.to_string(), app.name))).collect();
    report.platform.controller = seen;
    report.platform.desired = formations.map(|formations| desired(&formations));
    report.platform.waiting = jobs.iter().filter_map(|job| waiting(job, &names)).collect();
    report.platform.shadowed = shadowed(&routes, &names);
    report.platform.certificates = super::certificates::of_routes(&routes, &names);
    let http = routes.into_iter().filter(|route| route.kind == RouteKind::Http).take(ROUTES);
    let routes = futures_util::stream::iter(http)
        .map(|route| route_report(registry, route, &names, &services))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect::<Vec<_>>();
    let mut routes = routes.await;
    routes.sort_by(|one, other| one.domain.cmp(&other.domain));
    report.platform.routes = routes;
}

/// Hosts know a job by the name that its app had when it started. No other app can have that name.
fn apply_renames(report: &mut ClusterReport, apps: &[controller_api::App]) {
    for app in apps {
        let names = app.former_names.iter().map(|former| (former.clone(), app.name.clone()));
        report.platform.renamed.extend(names);
    }
    let responses = report.hosts.iter_mut().filter_map(|host| host.response.as_mut().ok());
    for job in responses.flat_map(|response| &mut response.jobs) {
        if let Some(name) = report.platform.renamed.get(&job.app) {
            job.app.clone_from(name);
        }
    }
}

/// Adds up the releases of each app: two may run during a deployment.
fn desired(formations: &[ExpandedFormation]) -> Vec<DesiredJobs> {
    let mut all: BTreeMap<(String, String), DesiredJobs> = BTreeMap::new();
    for formation in formations {
        let Some(app) = &formation.app else { continue };
        for (process, count) in &formation.processes {
            let release = formation.release.as_ref();
            let spec = release.and_then(|release| release.processes.get(process));
            let of_type = all.entry((app.name.clone(), process.clone())).or_default();
            of_type.count += *count as usize;
            of_type.app.clone_from(&app.name);
            of_type.process.clone_from(process);
            // The platform does not depend on the dashboard or on a team's database server.
            of_type.system = app.is_system() && !app.is_confined() && !app.is_team_server();
            of_type.on_every_host |= spec.is_some_and(|spec| spec.omni);
            of_type.tagged |= formation.tags.get(process).is_some_and(|tags| !tags.is_empty());
        }
    }
    all.into_values().collect()
}

fn waiting(job: &controller_api::Job, names: &BTreeMap<String, String>) -> Option<Waiting> {
    let reason = job.host_error.clone().filter(|reason| !reason.is_empty())?;
    if job.state != Some(JobState::Pending) {
        return None;
    }
    let app = job.app.as_ref()?.to_string();
    let app = names.get(&app).cloned().unwrap_or(app);
    let is_backing_off = job.restarts.is_some() && job.run_at.is_some();
    Some(Waiting { app, process: job.process_type.clone(), reason, is_backing_off })
}

/// The services that routes may point to, and the jobs that should serve them.
#[derive(Default)]
struct RouteServices {
    /// Desired jobs by service, of apps with a formation.
    desired: BTreeMap<String, usize>,
    /// Apps with a formation.
    running: BTreeSet<String>,
    /// Apps without a release.
    undeployed: BTreeSet<String>,
}

impl RouteServices {
    fn new(formations: &[ExpandedFormation], apps: &[controller_api::App]) -> Self {
        let undeployed = apps.iter().filter(|app| app.release.is_none());
        let mut services = Self {
            undeployed: undeployed.map(|app| app.name.clone()).collect(),
            ..Self::default()
        };
        for formation in formations {
            services.running.extend(formation.app.as_ref().map(|app| app.name.clone()));
            for (name, process) in formation.release.iter().flat_map(|release| &release.processes) {
                let count = formation.processes.get(name).copied().unwrap_or(0) as usize;
                let of_ports = process.ports.iter().filter_map(|port| port.service.as_ref());
                let of_ports = of_ports.map(|service| service.name.clone());
                for service in of_ports.chain([process.service.clone()]).collect::<BTreeSet<_>>() {
                    *services.desired.entry(service).or_default() += count;
                }
            }
        }
        services
    }

    /// How many jobs should serve a route; None if the app has no process type that could, such as an app of
    /// workers.
    fn expected(&self, app: &str, service: &str) -> Option<usize> {
        let could_serve = !self.running.contains(app) && !self.undeployed.contains(app);
        self.desired.get(service).copied().or(could_serve.then_some(0))
    }
}

fn shadowed(routes: &[Route], names: &BTreeMap<String, String>) -> Vec<ShadowedRoute> {
    let app = |route: &Route| {
        let id = route.parent_ref.rsplit('/').next().unwrap_or_default();
        names.get(id).cloned().unwrap_or_default()
    };
    let owner = |of: &Route| {
        let served = |route: &&Route| !route.shadowed && route.domain == of.domain;
        routes.iter().find(served).map(app)
    };
    let fact = |route: &Route| ShadowedRoute {
        id: route.full_id().unwrap_or_default(),
        domain: route.domain.clone(),
        app: app(route),
        owner: owner(route),
    };
    routes.iter().filter(|route| route.shadowed).map(fact).collect()
}

async fn route_report(
    registry: &Client,
    route: Route,
    names: &BTreeMap<String, String>,
    services: &RouteServices,
) -> RouteReport {
    let app = route.parent_ref.rsplit('/').next().and_then(|id| names.get(id));
    let app = app.cloned().unwrap_or_default();
    // A sleeping app is neither down nor scaled to zero.
    let desired =
        services.expected(&app, &route.service).filter(|count| *count > 0 || !route.sleeps);
    let (backends, addresses) =
        tokio::join!(instances(registry, &route.service), addresses(&route.domain));
    let backends = backends.map(|found| found.len());
    RouteReport { domain: route.domain, app, backends, desired, addresses }
}

/// Resolves a domain. Subdomains of `.localhost` are loopback by definition (RFC 6761), and `*` is not resolved.
async fn addresses(domain: &str) -> Option<Vec<IpAddr>> {
    let name = match domain.strip_prefix("*.") {
        Some(rest) => format!("{WILDCARD_LABEL}.{rest}"),
        None if domain == "*" => return None,
        None => domain.to_owned(),
    };
    if name == "localhost" || name.ends_with(".localhost") {
        return Some(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
    }
    let found =
        tokio::time::timeout(REQUEST_TIMEOUT, tokio::net::lookup_host((name.as_str(), 80))).await;
    match found {
        Ok(Ok(found)) => Some(found.map(|addr: SocketAddr| addr.ip()).collect()),
        Ok(Err(_)) => Some(Vec::new()),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_serving_process_types_count_as_backends() {
        let formations: Vec<ExpandedFormation> = serde_json::from_str(
            r#"[{"app":{"name":"shop"},"processes":{"web":2},"release":{"processes":
                 {"web":{"service":"shop-web","ports":[{"service":{"name":"shop-web"}}]},"admin":{"service":"shop-admin"}}}},
                {"app":{"name":"mailer"},"processes":{"worker":1},"release":{"processes":{"worker":{}}}}]"#,
        )
        .unwrap();
        let apps =
            r#"[{"name":"new"},{"name":"idle","release":"0b000000-0000-4000-8000-000000000001"}]"#;
        let services =
            RouteServices::new(&formations, &serde_json::from_str::<Vec<_>>(apps).unwrap());
        assert_eq!(services.expected("shop", "shop-web"), Some(2));
        assert_eq!(services.expected("shop", "shop-admin"), Some(0));
        assert_eq!(services.expected("mailer", "mailer-web"), None);
        assert_eq!(services.expected("new", "new-web"), None);
        assert_eq!(services.expected("idle", "idle-web"), Some(0));
    }

    #[tokio::test]
    async fn localhost_and_catch_all_domains_need_no_lookup() {
        let loopback = Some(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        assert_eq!(addresses("hello.flynn.localhost").await, loopback);
        assert_eq!(addresses("*.flynn.localhost").await, loopback);
        assert_eq!(addresses("*").await, None);
    }
}
