//! Keeps the jobs that the platform needs: checks scale requests and new releases of its apps.

use controller_api::{App, Job, JobState, ProcessCounts, ProcessType, Release, ScaleRequest};
use kit_pg::GenericClient;

use super::{is_server, required_types};
use crate::error::{Error, Result, optional};
use crate::state::hosts::Hosts;
use crate::store;

/// Checks a request that changes the counts or tags of the release that `app` runs. `before` are its counts.
pub(crate) async fn check_scale(
    db: &impl GenericClient,
    hosts: &Hosts,
    app: &App,
    before: &ProcessCounts,
    request: &ScaleRequest,
) -> Result<()> {
    let name = &app.name;
    for kind in required_types(app).unwrap_or_default() {
        let count = request.wanted_processes().and_then(|counts| counts.get(kind));
        if let Some(&count) = count.filter(|count| Some(*count) < before.get(kind)) {
            if count == 0 {
                return Err(Error::invalid(format!(
                    "cannot scale {name} to {kind}=0: it is part of the platform and needs at least one \
                     {kind} job. To replace its jobs, deploy a release, for example with `flynn -a {name} env set`"
                )));
            }
            if is_server(app, kind) {
                // A job on a lost host may still be recorded as up beside its replacement.
                let scaled_to = before.get(kind).copied().unwrap_or_default();
                check_servers(
                    (name, kind),
                    count,
                    store::jobs::count_running(db, app, kind).await?.min(scaled_to),
                )?;
            }
        }
        let tags = request.wanted_tags().and_then(|tags| tags.get(kind));
        let Some(tags) = tags.filter(|tags| !tags.is_empty()) else { continue };
        let reason = if ["discoverd", "flannel"].contains(&name.as_str()) {
            "must run on every host. Scale it without tags"
        } else {
            let tagged = hosts.with_tags(tags).await?;
            if tagged.is_empty() {
                "no host has these tags. Set them first with `flynn-host tags set`"
            } else if is_server(app, kind)
                && store::jobs::runs_elsewhere(db, app, kind, &tagged).await?
            {
                "a server could not restart on the host that has its data. First set the tags on every host \
                 that runs a server, with `flynn-host tags set`"
            } else {
                continue;
            }
        };
        return Err(Error::invalid(format!(
            "cannot set tags for the {kind} jobs of {name}: it is part of the platform and {reason}"
        )));
    }
    Ok(())
}

/// The scheduler stops database servers regardless of their role. The database survives the loss of one server at
/// a time, and accepts writes only while two are left.
fn check_servers((name, kind): (&str, &str), wanted: u32, running: u32) -> Result<()> {
    let minimum = if running < 2 { 1 } else { (running - 1).max(2) };
    if wanted >= minimum {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot scale {name} to {kind}={wanted}: it is part of the platform and needs {minimum} of its \
         {running} running servers to accept writes. Remove one server at a time, down to two. To keep a single \
         server, first remove the other hosts and run `failover --alone` for the database, such as `flynn pg failover --alone`"
    )))
}

/// Refuses to deploy a release to a platform app if it lacks a required process type or loses the app's data. A
/// deployment would not detect either, because all jobs that it starts come up.
pub(crate) async fn check_release(
    db: &impl GenericClient,
    app: &App,
    next: &Release,
) -> Result<()> {
    let (Some(required), Some(current)) = (required_types(app), &app.release) else {
        return Ok(());
    };
    let current = store::releases::find_any(db, current.as_str()).await?;
    let name = &app.name;
    let refuse = |reason: String| {
        Err(Error::invalid(format!(
            "cannot use this release for {name}: it is part of the platform and {reason}. Base the release on \
             the current one, or run `flynn-host update`"
        )))
    };
    if next.app_id != app.id {
        return refuse("the release belongs to another app".to_owned());
    }
    for kind in required {
        let Some(old) = current.processes.get(kind) else { continue };
        let Some(new) = next.processes.get(kind) else {
            return refuse(format!("needs the process type {kind}"));
        };
        if old.omni && !new.omni {
            return refuse(format!("needs a {kind} job on every host"));
        }
        // The router's volume is only a cache, which its first version did not have.
        let lost = data_paths(old).find(|path| !data_paths(new).any(|kept| kept == *path));
        if let Some(path) = lost.filter(|_| name != "router") {
            return refuse(format!("needs the volume {path} of {kind}"));
        }
    }
    super::keys::check_release(db, app, (&current, next)).await?;
    crate::apps::encryption::check_release(db, app, (&current, next)).await?;
    let differs = |key: &&str| current.env.get(*key) != next.env.get(*key);
    match super::data::DATABASE_VARIABLES.into_iter().find(differs) {
        Some(key) if name == "controller" => refuse(format!("needs its database: keep {key}")),
        Some(_) | None => Ok(()),
    }
}

/// Checks a release that becomes current without a deployment. It must already have the required jobs, because
/// the previous release can be scaled to zero afterwards.
pub(crate) async fn check_current(
    db: &impl GenericClient,
    app: &App,
    next: &Release,
) -> Result<()> {
    let (Some(required), Some(current), Some(id)) = (required_types(app), &app.release, &next.id)
    else {
        return Ok(());
    };
    check_release(db, app, next).await?;
    let (before, after) =
        (counts(db, app, current.as_str()).await?, counts(db, app, id.as_str()).await?);
    let has_jobs = |counts: &ProcessCounts, kind: &str| counts.get(kind).is_some_and(|n| *n > 0);
    match required.iter().find(|kind| has_jobs(&before, kind) && !has_jobs(&after, kind)) {
        None => Ok(()),
        Some(kind) => Err(Error::invalid(format!(
            "cannot use this release for {name}: it is part of the platform and the release has no {kind} \
             jobs. Deploy it instead: `flynn -a {name} release rollback {id}`",
            name = app.name
        ))),
    }
}

/// The counts of a release's formation.
pub(crate) async fn counts(
    db: &impl GenericClient,
    app: &App,
    release: &str,
) -> Result<ProcessCounts> {
    let formation = store::formations::find(db, &store::apps::id(app)?, release).await?;
    Ok(formation.and_then(|formation| formation.processes).unwrap_or_default())
}

/// The paths of the volumes that outlive a job.
pub(super) fn data_paths(process: &ProcessType) -> impl Iterator<Item = &str> {
    process
        .volumes
        .iter()
        .filter(|volume| !volume.delete_on_stop)
        .map(|volume| volume.path.as_str())
}

/// Refuses to kill the last job of a process type that is needed to start its replacement.
pub(crate) async fn check_kill(db: &impl GenericClient, job: &Job) -> Result<()> {
    let (Some(app), Some(JobState::Up)) = (&job.app, job.state) else { return Ok(()) };
    let Some(app) = optional(store::apps::find(db, app.as_str()).await)? else { return Ok(()) };
    let (name, kind) = (app.name.as_str(), job.process_type.as_str());
    let is_needed = matches!((name, kind), ("scheduler", "scheduler") | ("discoverd", "app"));
    if !is_needed || !app.is_system() || store::jobs::count_running(db, &app, kind).await? > 1 {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot kill the last job of {name}: it is part of the platform and is needed to start a new one. To \
         check it, run `flynn-host doctor`"
    )))
}
