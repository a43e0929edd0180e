//! Keeps one job of discoverd or of the overlay on every host while there is no scheduler.
//!
//! IDs and settings are read from the jobs that the hosts already have, and volumes are found by their metadata. So any
//! host can add another one, update the jobs, or resume an interrupted run. The release is not registered with a
//! controller yet, and keeps its ID when its image changes.

use controller_api::{META_APP, META_APP_NAME, META_RELEASE};
use discoverd_api::{Client, Servers, ServiceConfig};
use host_api::{ActiveJob, Job};
use kit_diagnostics::with_causes;
use kit_ids::JobId;
use tokio::time::{Instant, sleep};

use super::super::controller::baseline::{Baseline, depends_on_version};
use super::super::{ActionError, Context, call, wait_hosts};
use super::{POLL_INTERVAL, Plan, PlannedJob, add, build_job, create_plan, start};
use crate::cluster::Host;
use crate::steps::AppSpec;
use crate::store::is_setting;
use crate::values::Value;

/// Metadata of discoverd's jobs in a cluster without the platform.
pub const META_LAYER0: &str = "flynn-layer0";
/// The variables that the platform's bootstrap may set. The others must be equal on all hosts at all times.
const CHANGEABLE: [&str; 2] = ["CLUSTER_DOMAIN", "DEBUG"];
/// The servers that a discoverd with an empty disk contacts.
const PEERS: &str = "DISCOVERD_PEERS";
const JOB_ID: &str = "FLYNN_JOB_ID";

/// What a run does to the jobs that exist. All but `Check` start the missing ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Keeps the existing jobs as they are.
    Start,
    /// Like `Start`, on the first host only.
    Join,
    /// Replaces those of another version.
    Update,
    /// Only reports what `Update` would change.
    Check,
    /// Replaces those that differ from the release that the platform's bootstrap will register.
    AddPlatform,
}

/// Whether the hosts run discoverd from `bootstrap --layer0`, and no platform.
pub(crate) async fn is_alone(hosts: &[Host]) -> Result<bool, ActionError> {
    let mut is_marked = false;
    for host in hosts {
        let jobs = jobs(host).await?;
        if latest(&jobs, "postgres").or(latest(&jobs, "controller")).is_some() {
            return Ok(false);
        }
        is_marked |=
            latest(&jobs, "discoverd").is_some_and(|it| it.job.meta(META_LAYER0).is_some());
    }
    Ok(is_marked)
}

/// Starts and replaces the app's jobs. Returns whether any was missing or outdated.
pub(crate) async fn reconcile(
    spec: &AppSpec,
    mode: Mode,
    context: &mut Context<'_>,
) -> Result<bool, ActionError> {
    let mut found = Vec::new();
    for host in context.hosts {
        found.push((host, latest(&jobs(host).await?, spec.name).cloned()));
    }
    let model = found.iter().find_map(|(_, active)| active.as_ref()).map(|active| &active.job);
    let plan = plan(spec, model, mode, context).await?;
    if mode != Mode::Check {
        context.record.store(context.step, &plan)?;
    }
    found.truncate(if mode == Mode::Join { 1 } else { found.len() });
    let (mut missing, mut outdated) = (Vec::new(), Vec::new());
    for (host, active) in found {
        let planned = planned_job(&plan, host).await?;
        match active.filter(|active| !active.force_stop) {
            None => missing.push((host, planned)),
            Some(_) if matches!(mode, Mode::Start | Mode::Join) => {}
            Some(active) if is_current(&active.job, &build_job(&plan, &planned)?) => {}
            Some(active) => outdated.push((host, planned, active.job)),
        }
    }
    let has_work = !missing.is_empty() || !outdated.is_empty();
    if mode == Mode::Check {
        return Ok(has_work);
    }
    // A replacement needs a quorum, so the missing servers start first.
    for (host, planned) in missing {
        let mut plan = plan.clone();
        if let Some(peers) = plan.release.env.get_mut(PEERS)
            && let Some(current) = working_peers(host, context.hosts).await?
        {
            *peers = current;
        }
        start(&plan, &planned, host, context.options.job_timeout).await?;
    }
    for (host, planned, old) in outdated {
        replace(&plan, &planned, old, host, context).await?;
    }
    Ok(has_work)
}

/// The other hosts that have a subnet, which shows that their discoverd belongs to a cluster. The first voters may be
/// gone, or a new host may have the address of one.
async fn working_peers(new: &Host, hosts: &[Host]) -> Result<Option<String>, ActionError> {
    let mut peers = String::new();
    for host in hosts.iter().filter(|host| host.id != new.id) {
        let status = host.client.status().await;
        if status.map_err(call(format!("querying host {}", host.id)))?.network.is_some() {
            peers.push_str(&format!("{}:1111,", host.ip));
        }
    }
    Ok(Some(peers).filter(|peers| !peers.is_empty()))
}

async fn jobs(host: &Host) -> Result<Vec<ActiveJob>, ActionError> {
    let jobs = host.client.jobs().await;
    let jobs = jobs.map_err(call(format!("listing the jobs of host {}", host.id)))?;
    Ok(jobs.into_values().collect())
}

/// The app's running job, or else the one that was created last.
fn latest<'a>(jobs: &'a [ActiveJob], app: &str) -> Option<&'a ActiveJob> {
    let of_app = jobs.iter().filter(|active| active.job.meta(META_APP_NAME) == Some(app));
    of_app.max_by_key(|active| (!active.status.has_ended(), active.created_at))
}

/// This version's plan, with the IDs and settings of `model`, or else of an earlier run.
async fn plan(
    spec: &AppSpec,
    model: Option<&Job>,
    mode: Mode,
    context: &mut Context<'_>,
) -> Result<Plan, ActionError> {
    let (app, release, env) = match (model, context.record.data::<Plan>(context.step)?) {
        (Some(job), _) => {
            let id = |key| job.meta(key).unwrap_or_default();
            (id(META_APP).parse().ok(), id(META_RELEASE).parse().ok(), job.config.env.clone())
        }
        (None, Some(Plan { app, release, .. })) => (app.id, release.id, release.env),
        (None, None) => {
            let options = &crate::defaults::apply(context.options.clone(), false);
            let context = Context { options, record: &mut *context.record, ..*context };
            return create_plan(spec, &context).await;
        }
    };
    let mut plan = create_plan(spec, context).await?;
    (plan.release.app_id, plan.release.id, plan.app.id) = (app.clone(), release, app);
    let wanted = &mut plan.release.env;
    for (name, value) in spec.env.iter().filter(|(_, value)| !depends_on_version(value)) {
        let (given, kept) = (wanted.remove(*name), env.get(*name).cloned());
        let is_changeable = mode == Mode::AddPlatform && CHANGEABLE.contains(name);
        if let Value::Env(variable) = value
            && matches!(mode, Mode::Start | Mode::AddPlatform)
            && !CHANGEABLE.contains(name)
            && given.is_some()
            && given != kept
        {
            return Err(ActionError::Layer0Setting(variable));
        }
        let text = given.filter(|_| is_changeable).or(kept);
        wanted.extend(text.map(|text| ((*name).to_owned(), text)));
    }
    if let Some(prefix) = spec.env_prefix.filter(|_| !context.options.replace_store) {
        let is_inherited = |name: &str| {
            name.starts_with(prefix) && spec.env.iter().all(|(listed, _)| *listed != name)
        };
        wanted.retain(|name, _| !is_inherited(name));
        wanted.extend(env.into_iter().filter(|(name, _)| is_inherited(name)));
    }
    Baseline::new(spec, &plan.release).write(&mut plan.release)?;
    Ok(plan)
}

/// The plan's job for a host, with the volumes that the app has there.
async fn planned_job(plan: &Plan, host: &Host) -> Result<PlannedJob, ActionError> {
    let planned = plan.jobs.iter().find(|job| job.host == host.id).cloned();
    let mut planned = planned.ok_or_else(|| ActionError::HostGone(host.id.to_string()))?;
    let existing = host.client.volumes().await;
    let existing = existing.map_err(call(format!("listing the volumes of host {}", host.id)))?;
    let app = plan.app.id.as_ref().map(ToString::to_string);
    let path = format!("{}path", controller_api::META_PREFIX);
    for volume in &mut planned.volumes {
        let own = existing.iter().find(|it| {
            it.meta.get(META_APP) == app.as_ref() && it.meta.get(&path) == Some(&volume.path)
        });
        if let Some(id) = own.and_then(|own| own.id.parse().ok()) {
            volume.id = id;
        }
    }
    Ok(planned)
}

/// The host adds variables to a job, so only the wanted ones are compared.
fn is_current(job: &Job, wanted: &Job) -> bool {
    let layers = |job: &Job| job.mountspecs.iter().map(|it| it.id.clone()).collect::<Vec<_>>();
    let is_dropped = |name: &String| is_setting(name) && !wanted.config.env.contains_key(name);
    let mut env =
        wanted.config.env.iter().filter(|(name, _)| ![JOB_ID, PEERS].contains(&name.as_str()));
    layers(job) == layers(wanted)
        && !job.config.env.keys().any(is_dropped)
        && job.config.args == wanted.config.args
        && job.config.linux_capabilities == wanted.config.linux_capabilities
        && job.meta(META_LAYER0) == wanted.meta(META_LAYER0)
        && env.all(|(name, value)| job.config.env.get(name) == Some(value))
}

/// Replaces a job, and starts the old one again if the new one does not work.
async fn replace(
    plan: &Plan,
    planned: &PlannedJob,
    mut old: Job,
    host: &Host,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let (app, timeout) = (&plan.app.name, context.options.job_timeout);
    stop(app, host, context).await?;
    let started = async {
        start(plan, planned, host, timeout).await?;
        wait_until_serving(&planned.id, host, context).await
    };
    let Err(error) = started.await else { return Ok(()) };
    stop(app, host, context).await?;
    old.id = JobId::random(&host.id);
    old.config.env.insert(JOB_ID.to_owned(), old.id.to_string());
    add(&old, host, timeout).await?;
    let app = format!("{app} on host {}", host.id);
    Err(ActionError::RolledBack { app, reason: with_causes(&error) })
}

/// Stops the app's job, and cancels the restart of one that has crashed.
async fn stop(app: &str, host: &Host, context: &Context<'_>) -> Result<(), ActionError> {
    let limit = context.options.timeout;
    let (started, mut last) = (Instant::now(), "it is still running".to_owned());
    while started.elapsed() < limit {
        let jobs = jobs(host).await?;
        let is_live = |active: &&ActiveJob| !active.force_stop || !active.status.has_ended();
        let Some(active) = latest(&jobs, app).filter(is_live) else { return Ok(()) };
        match host.client.stop_job(&active.job.id).await {
            Err(error) if !error.is_conflict() => last = with_causes(&error),
            Ok(()) | Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    let what = format!("{app} to stop on host {}", host.id);
    Err(ActionError::TimedOut { what, seconds: limit.as_secs(), last })
}

/// Waits until the job has reported to its host, and the host's discoverd accepts writes.
async fn wait_until_serving(
    id: &JobId,
    host: &Host,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let (started, limit) = (Instant::now(), context.options.timeout);
    loop {
        let failed = || call(format!("querying host {} for job {id}", host.id));
        let active = host.client.job(id).await.map_err(failed())?;
        if active.status.has_ended() {
            let process = active.job.meta(META_APP_NAME).unwrap_or_default().to_owned();
            let (job, reason) = (id.to_string(), super::reason(&active));
            return Err(ActionError::JobEnded { job, process, reason });
        }
        let status = host.client.status().await.map_err(failed())?;
        let (discoverd, network) =
            (status.discoverd.unwrap_or_default(), status.network.unwrap_or_default());
        let last = if [&discoverd.job_id, &network.job_id].iter().any(|it| *it == id.as_str()) {
            let client = Client::new(&Servers::parse(&discoverd.url))?;
            match client.ensure_service(wait_hosts::SERVICE, ServiceConfig::default()).await {
                Ok(()) => return Ok(()),
                Err(error) => with_causes(&error),
            }
        } else {
            "it has not reported to its host".to_owned()
        };
        if started.elapsed() > limit {
            let what = format!("job {id} to serve");
            return Err(ActionError::TimedOut { what, seconds: limit.as_secs(), last });
        }
        sleep(POLL_INTERVAL).await;
    }
}
