//! Steps that use the controller: registering running apps, deploying the others, and adding routes. Objects that
//! already exist are left unchanged.

pub(super) mod baseline;
mod dashboard;
mod encryption;
mod engines;
mod from_0_6;
mod in_place;
pub(crate) mod keys;
mod running;
mod update;

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    Client, Formation, JobState, META_SYSTEM_IMAGE, Provider, Resource, RouteKind, SSH_PORT,
    SSH_SERVICE,
};
use kit_http::{ClientError, ErrorCode};
use kit_ids::ProviderId;
use router_api::Route;
use tokio::time::Instant;

use super::run_app::{Plan, image, planned};
use super::{ActionError, Context, call};
use crate::steps::{AppSpec, RouteSpec};

pub(crate) use self::encryption::enable_encryption;
pub(crate) use self::engines::{missing_optional_image, name_conflict};
pub(crate) use self::from_0_6::require_tls_clients;
pub(crate) use self::in_place::{recover, recover_local};
pub(crate) use self::running::{missing_build_image, read_platform, require_images};
pub(crate) use self::update::{Change, refresh};

const CONTROLLER: &str = "http://controller.discoverd";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Registers an app that an earlier step started.
pub(super) async fn add_app(from: &'static str, context: &Context<'_>) -> Result<(), ActionError> {
    let plan: Plan = context.record.data(from)?.ok_or(ActionError::NotRun(from))?;
    // A new controller responds with 503 until it has created its tables, which can take minutes on a slow machine.
    let client = retrying_client(context, context.options.wait_timeout.max(RETRY_TIMEOUT)).await?;
    register(&plan, &client).await
}

/// Deploys an app through the controller and waits for its jobs.
pub(super) async fn deploy_app(
    spec: &AppSpec,
    context: &mut Context<'_>,
) -> Result<(), ActionError> {
    if let Some(reason) = missing_optional_image(spec.image, context.hosts).await? {
        return Err(ActionError::Skipped(reason));
    }
    if let Some(reason) = name_conflict(spec, context).await? {
        return Err(ActionError::Skipped(reason));
    }
    let mut plan = planned(spec, context).await?;
    let client = client(context).await?;
    // An interrupted update on another host may have created the app.
    if let Some(app) = client.app(spec.name).await.ok().filter(controller_api::App::is_system) {
        plan.release.app_id.clone_from(&app.id);
        plan.app.id = app.id;
    }
    if let Some(provider) = &spec.provider {
        ensure_provider(provider.name, provider.url, &client).await?;
    }
    register(&plan, &client).await?;
    wait_for_jobs(&plan, plan.processes.clone(), &client, context).await
}

/// Sets an app's counts, and waits until its jobs run.
pub(super) async fn scale_app(
    app: &'static str,
    counts: &[(&'static str, crate::steps::Count)],
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let plan: Plan = context.record.data(app)?.ok_or(ActionError::NotRun(app))?;
    let singleton = context.options.is_singleton();
    let count = |(name, count): &(&'static str, crate::steps::Count)| {
        // A restore may have planned another count.
        let planned = plan.processes.get(*name).copied();
        ((*name).to_owned(), planned.unwrap_or_else(|| count.per_formation(singleton)))
    };
    let counts: BTreeMap<_, _> = counts.iter().map(count).collect();
    let client = client(context).await?;
    formation(&plan, counts.clone(), &client).await?;
    wait_for_jobs(&plan, counts, &client, context).await
}

/// Registers a resource provider with the controller.
pub(super) async fn add_provider(
    name: &str,
    url: &str,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let client = client(context).await?;
    ensure_provider(name, url, &client).await.map(drop)
}

pub(super) async fn add_route(spec: &RouteSpec, context: &Context<'_>) -> Result<(), ActionError> {
    let plan: Plan = match context.record.data(spec.app)? {
        Some(plan) => plan,
        None if spec.is_optional => {
            return Err(ActionError::Skipped(format!("there is no system app {}", spec.app)));
        }
        None => return Err(ActionError::NotRun(spec.app)),
    };
    let client = client(context).await?;
    let domain = context.resolve(&spec.domain)?;
    if spec.is_optional && is_routed(&domain, &client).await? {
        return Ok(());
    }
    let mut route = Route::http(&domain, spec.service);
    route.drain_backends = spec.drain_backends;
    let created = client.create_route(&plan.app.name, &route).await;
    ignore_exists(created).map_err(call(format!("adding the route of {domain}")))
}

/// If a process on a host has the port, that host's router keeps trying to listen, and nothing else is affected.
pub(super) async fn add_ssh_route(context: &Context<'_>) -> Result<(), ActionError> {
    let client = client(context).await?;
    if is_ssh_routed(&client).await? {
        return Ok(());
    }
    let created = client.create_route("gitreceive", &Route::tcp(SSH_PORT, SSH_SERVICE)).await;
    ignore_exists(created).map_err(call("adding the route of git over SSH"))
}

/// Whether the SSH server has a route on any port, or an app has its usual port.
async fn is_ssh_routed(client: &Client) -> Result<bool, ActionError> {
    let routes = client.routes().await.map_err(call("listing routes"))?;
    let mut tcp = routes.iter().filter(|route| route.kind == RouteKind::Tcp);
    Ok(tcp.any(|route| route.port == i64::from(SSH_PORT) || route.service == SSH_SERVICE))
}

/// Whether any app has a route for the domain.
async fn is_routed(domain: &str, client: &Client) -> Result<bool, ActionError> {
    let routes = client.routes().await.map_err(call("listing routes"))?;
    Ok(routes.iter().any(|route| route.domain.eq_ignore_ascii_case(domain)))
}

/// Registers an image for the jobs of user apps. A second run gets the same artifact.
pub(super) async fn create_artifact(
    name: &str,
    context: &mut Context<'_>,
) -> Result<(), ActionError> {
    if let Some(reason) = missing_build_image(name, context.hosts).await? {
        return Err(ActionError::Skipped(reason));
    }
    let client = client(context).await?;
    let mut artifact = image(name, context.hosts).await?;
    artifact.meta.insert(META_SYSTEM_IMAGE.to_owned(), "true".to_owned());
    let failed = || call(format!("registering image {name} with the controller"));
    let known = client.create_artifact(&artifact).await.map_err(failed())?;
    let id = known.id.ok_or(ActionError::NotRun("artifact"))?.to_string();
    Ok(context.record.store(context.step, &serde_json::json!({ "ID": id }))?)
}

/// A controller client with the component key.
pub(super) async fn client(context: &Context<'_>) -> Result<Client, ActionError> {
    retrying_client(context, RETRY_TIMEOUT).await
}

async fn retrying_client(context: &Context<'_>, timeout: Duration) -> Result<Client, ActionError> {
    let key = keys::own_key(context.record)?.to_owned();
    let http = context.http_with(CONTROLLER, |builder| builder.key(key).retry_for(timeout));
    Ok(Client::from_http(http.await.map_err(call("connecting to the controller"))?))
}

/// Creates artifacts, app, release, resources and formation in dependency order, and activates the release.
async fn register(plan: &Plan, client: &Client) -> Result<(), ActionError> {
    let name = &plan.app.name;
    let failed = |what: &str| call(format!("registering the {what} of {name} with the controller"));
    let mut release = plan.release.clone();
    release.artifacts.clear();
    for artifact in &plan.artifacts {
        // Apps of one image share the first one's artifact.
        let known = client.create_artifact(artifact).await.map_err(failed("image"))?;
        release.artifacts.extend(known.id);
    }
    ignore_exists(client.create_app(&plan.app).await).map_err(failed("app"))?;
    ignore_exists(client.create_release(&release).await).map_err(failed("release"))?;
    for (provider, resource) in &plan.resources {
        let known = ensure_provider(&provider.name, &provider.url, client).await?;
        let resource = Resource {
            provider: Some(known),
            apps: plan.app.id.iter().cloned().collect(),
            ..resource.clone()
        };
        let put = client.put_resource(&provider.name, &resource).await;
        ignore_exists(put).map_err(failed("resource"))?;
    }
    formation(plan, plan.processes.clone(), client).await?;
    let release = plan.release.id.as_ref().ok_or(ActionError::NotRun("release"))?;
    client.set_app_release(name, release).await.map_err(failed("release"))?;
    Ok(())
}

async fn formation(
    plan: &Plan,
    counts: BTreeMap<String, u32>,
    client: &Client,
) -> Result<(), ActionError> {
    let release = plan.release.id.as_ref().ok_or(ActionError::NotRun("release"))?;
    let tags = Some(plan.tags.clone()).filter(|tags| !tags.is_empty());
    let formation = Formation { processes: Some(counts), tags, ..Formation::default() };
    let put = client.put_formation(&plan.app.name, release, &formation).await;
    put.map(drop).map_err(call(format!("scaling {}", plan.app.name)))
}

async fn ensure_provider(
    name: &str,
    url: &str,
    client: &Client,
) -> Result<ProviderId, ActionError> {
    let failed = || call(format!("adding provider {name}"));
    let all = client.providers().await.map_err(failed())?;
    if let Some(id) = all.into_iter().find(|known| known.name == name).and_then(|found| found.id) {
        return Ok(id);
    }
    let provider = Provider { name: name.to_owned(), url: url.to_owned(), ..Provider::default() };
    let made = client.create_provider(&provider).await.map_err(failed())?;
    made.id.ok_or(ActionError::NotRun("provider"))
}

/// Waits until the requested number of jobs of each type is up. For omni types the count is per host.
async fn wait_for_jobs(
    plan: &Plan,
    counts: BTreeMap<String, u32>,
    client: &Client,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let limit = context.options.wait_timeout;
    let deadline = Instant::now() + limit;
    let app = &plan.app.name;
    let hosts = u32::try_from(context.hosts.len()).unwrap_or(u32::MAX);
    let is_omni = |name: &str| plan.release.processes.get(name).is_some_and(|kind| kind.omni);
    let per_host = |name: &str| is_omni(name) && !plan.tags.contains_key(name);
    let counts: BTreeMap<_, _> = counts
        .into_iter()
        .map(|(name, count)| {
            let wanted = if per_host(&name) { count.saturating_mul(hosts) } else { count };
            (name, wanted)
        })
        .collect();
    loop {
        let jobs = client.jobs(app).await.map_err(call(format!("listing the jobs of {app}")))?;
        let up = |name: &str| {
            let is_up = |job: &&controller_api::Job| {
                job.process_type == name && job.state == Some(JobState::Up)
            };
            u32::try_from(jobs.iter().filter(is_up).count()).unwrap_or(u32::MAX)
        };
        let missing: Vec<_> = counts
            .iter()
            .filter(|(name, count)| up(name) < **count)
            .map(|(name, _)| name)
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            let what = format!("jobs of {app}: {missing:?}");
            let last = jobs.iter().filter_map(|job| job.host_error.clone()).next_back();
            let last = last.unwrap_or_else(|| format!("the controller lists {} jobs", jobs.len()));
            return Err(ActionError::TimedOut { what, seconds: limit.as_secs(), last });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Treats "already exists" as success.
fn ignore_exists<T>(result: Result<T, ClientError>) -> Result<(), ClientError> {
    let Err(error) = result else { return Ok(()) };
    let exists = matches!(error.api_code(), Some(ErrorCode::ObjectExists | ErrorCode::Conflict));
    if exists { Ok(()) } else { Err(error) }
}
