//! Requests for restarts. A restart is a deployment of the current release that names the jobs to replace; the worker
//! runs it.

use std::collections::BTreeSet;

use axum::extract::Path;
use controller_api::{
    App, Deployment, DeploymentStatus, Job, JobState, Release, Restart, RestartRequest, RouteKind,
    Strategy,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use crate::apps::autoscaling::changes;
use crate::apps::process_types;
use crate::error::{Error, Result, optional};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::deployments::EventDetail;
use crate::store::queue::{self, Task};

/// `POST /apps/A/restart`
pub(crate) async fn post(
    controller: Controller,
    Path(app): Path<String>,
    JsonBody(RestartRequest { target }): JsonBody<RestartRequest>,
) -> Result<Json<Deployment>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &id).await?;
    let deployment = start(&mut change, &app, target).await?;
    change.commit().await?;
    Ok(Json(deployment))
}

/// Queues a restart of a locked app. An empty `target` selects all jobs that a restart can replace.
pub(crate) async fn start(
    change: &mut Change<'_>,
    app: &App,
    target: String,
) -> Result<Deployment> {
    let id = store::apps::id(app)?;
    if app.is_system() {
        return Err(Error::invalid(format!(
            "cannot restart {name}: it is part of the platform. To replace its jobs, deploy a release, for example \
             with `flynn -a {name} env set`",
            name = app.name
        )));
    }
    crate::apps::hold::refuse_for(change.tx(), app, "restart").await?;
    store::deployments::refuse_concurrent(change, app).await?;
    let current = app.release.as_ref().ok_or_else(|| nothing_runs(""))?;
    let release = store::releases::find_any(change.tx(), current.as_str()).await?;
    let (wanted, _) = store::desired::of_app(change.tx(), app).await?;
    let is_wanted = |name: &str| wanted.processes.get(name).is_some_and(|count| *count > 0);
    let running = replaceable_jobs(change.tx(), app).await?;
    let uuid = store::jobs::parse_id(&target);
    let is_target = |job: &&Job| {
        ["", job.process_type.as_str(), job.name.as_str()].contains(&target.as_str())
            || job.uuid == uuid
    };
    let jobs: Vec<&Job> = running.iter().filter(is_target).collect();
    // Nothing sleeps during a deployment. Waking gives a process type new jobs, as a restart would.
    let mut woken = changes::wake(change, &id, None, "the app is being restarted").await?;
    woken.retain(|name| target.is_empty() || *name == target);
    if jobs.is_empty() && woken.is_empty() {
        let job = optional(store::jobs::resolve(change.tx(), &id, &target).await)?;
        return Err(no_target(&target, job.as_ref(), &release, &running));
    }
    let types: BTreeSet<&str> = jobs.iter().map(|job| job.process_type.as_str()).collect();
    let mut routes = store::routes::of_app(change.tx(), &id).await?;
    routes.retain(|route| route.kind != RouteKind::Udp);
    let routed = Vec::from_iter(routes.iter().map(|route| route.service.as_str()));
    let mut warnings: Vec<String> =
        types.iter().filter_map(|name| outage(app, &release, name, &running, &routed)).collect();
    let skipped = release
        .processes
        .keys()
        .filter(|name| target.is_empty() && is_wanted(name) && !types.contains(name.as_str()))
        .filter(|name| !woken.contains(name));
    warnings.extend(woken.iter().map(|name| format!("{name} was sleeping, and is waking up")));
    warnings.extend(
        skipped.map(|name| format!("{name} has no running job to restart: see `flynn ps -a`")),
    );
    crate::identity::audit::note("jobs", jobs.iter().map(|job| &job.name).collect::<Vec<_>>());
    let restart = Restart {
        jobs: jobs.iter().filter_map(|job| job.uuid.clone()).collect(),
        warnings,
        target,
    };
    let status = DeploymentStatus::Pending;
    let mut deployment =
        store::deployments::insert(change, app, &release, status, Some(&wanted), false).await?;
    store::restarts::mark(change, &mut deployment, restart).await?;
    let detail = EventDetail::default();
    store::deployments::announce(change, &deployment, status, Op::Create, &detail)?;
    let id = deployment.id.clone().ok_or(Error::NotFound)?;
    queue::add(change, &Task::Deployment { id }).await?;
    Ok(deployment)
}

/// The running jobs of the current release that the scheduler would replace.
pub(crate) async fn replaceable_jobs(db: &impl GenericClient, app: &App) -> Result<Vec<Job>> {
    let Some(release) = &app.release else { return Ok(Vec::new()) };
    let mut jobs = store::restarts::active_jobs(db, &store::apps::id(app)?, release).await?;
    let (wanted, _) = store::desired::of_app(db, app).await?;
    // Builds have a process type too, but no count.
    jobs.retain(|job| {
        wanted.processes.get(&job.process_type).is_some_and(|count| *count > 0)
            && matches!(job.state, Some(JobState::Starting | JobState::Up))
    });
    Ok(jobs)
}

/// Why no running job matches. `job` is another job that does.
fn no_target(target: &str, job: Option<&Job>, release: &Release, running: &[Job]) -> Error {
    let process_type = target.rsplit_once('.').map(|(name, _)| name);
    let siblings = running.iter().filter(|job| Some(job.process_type.as_str()) == process_type);
    let siblings = siblings.map(|job| job.name.as_str()).collect::<Vec<_>>().join(", ");
    match job {
        Some(job) if job.process_type.is_empty() => {
            Error::invalid(format!("cannot restart {target}: it is a one-off job"))
        }
        None if !siblings.is_empty() => {
            Error::invalid(format!("unknown job {target:?}: expected one of {siblings}"))
        }
        None if !target.is_empty() && !release.processes.contains_key(target) => {
            process_types::unknown("process type or job", target, release)
        }
        Some(_) | None => nothing_runs(target),
    }
}

fn nothing_runs(target: &str) -> Error {
    let what = if target.is_empty() { "the app" } else { target };
    let text = format!(
        "cannot restart {what}: it has no running job. Check `flynn ps -a`, or start jobs with `flynn scale`"
    );
    ApiError::conflict(text).into()
}

/// The warning for a process type whose only job must stop before its replacement starts. `routed` are the services of
/// the app's routes that hold requests.
fn outage(
    app: &App,
    release: &Release,
    name: &str,
    running: &[Job],
    routed: &[&str],
) -> Option<String> {
    let process = release.processes.get(name)?;
    let volume = process.persistent_volumes().next();
    let reason = match (volume, app.strategy) {
        (Some(path), _) if release.shared_volumes().any(|(kind, _)| kind == name) => {
            format!("it has a volume at {path}, so the old job stops first")
        }
        (Some(path), _) => format!("only one job can mount its volume {path}"),
        (None, Some(strategy @ (Strategy::OneDownOneUp | Strategy::Sirenia))) => {
            format!("the strategy {strategy} stops the old job first")
        }
        (None, _) => return None,
    };
    let is_alone = running.iter().filter(|job| job.process_type == name).count() == 1;
    // The only process type of every compose service is `web`.
    let name = if release.processes.len() == 1 { app.name.as_str() } else { name };
    let effect = match process.services().any(|service| routed.contains(&service)) {
        true => format!("the router holds requests for {name}"),
        false => format!("{name} is unavailable"),
    };
    is_alone.then(|| format!("{effect} until its new job is up, because {reason}"))
}
