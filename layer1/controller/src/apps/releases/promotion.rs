//! Promotion: runs one app's build in another app. The controller creates the release, runs its release command and
//! starts the deployment, and streams these steps to the client. As with a push, a client that disconnects before the
//! deployment has started cancels the promotion.
//!
//! Both releases refer to the same artifacts, which are deleted only with the last release that uses them.

pub(crate) mod build;
pub(crate) mod command;

pub(crate) use self::build::is_slug;
pub(super) use self::command::job as release_command;

use axum::extract::Path;
use axum::response::Response;
use controller_api::{
    App, Deployment, NewJob, ProcessCounts, Promotion, PromotionEvent, Release, Role,
    free_service_name, read_only_volumes_note, service_name,
};
use kit_http::sse;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Author, description};
use crate::apps::{deployments, fields, services};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// Events that the client has not read yet.
const QUEUE: usize = 16;

/// The stream to the client.
struct Progress(mpsc::Sender<sse::Event>);

impl Progress {
    async fn report(&self, event: PromotionEvent) {
        // A disconnect is detected separately.
        drop(self.0.send(sse::Event::json(&event)).await);
    }
}

/// A stored release, and how to deploy it.
struct Plan {
    /// As it was when the release was created.
    app: App,
    release: Release,
    warnings: Vec<String>,
    command: Option<NewJob>,
    /// Empty unless the app was never scaled.
    first_counts: ProcessCounts,
}

/// `POST /apps/A/promote`
pub(crate) async fn promote(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    JsonBody(promotion): JsonBody<Promotion>,
) -> Result<Response> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let plan = plan(&mut change, &caller, &app, &promotion, &author).await?;
    change.commit().await?;
    let (events, stream) = mpsc::channel(QUEUE);
    let tasks = controller.tasks().clone();
    tasks.spawn_until_stop("promotion", async move {
        let progress = Progress(events);
        if let Err(reason) = perform(&controller, &caller, &plan, &progress).await {
            let (app, label) = (&plan.app.name, plan.release.label());
            tracing::info!(%app, release = %label, %reason, "promotion failed");
            let error = sse::Event::error(format!("{label} was not deployed: {reason}"));
            drop(progress.0.send(error).await);
        }
    });
    Ok(sse::response(ReceiverStream::new(stream)))
}

async fn plan(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &str,
    promotion: &Promotion,
    author: &Author,
) -> Result<Plan> {
    let id = store::apps::find_id(change.tx(), app).await?;
    let app = store::apps::lock(change, &id).await?;
    let (from, source) = find_source(change, caller, &app, promotion).await?;
    fields::strategy(caller, app.strategy)?;
    let source_id = source.id.as_ref().map_or("", |id| id.as_str());
    let Some(artifact) = store::artifacts::of_release(change.tx(), source_id).await?.pop() else {
        let (name, label) = (&from.name, source.label());
        return Err(Error::invalid(format!(
            "{name} {label} has no build: choose a release that was pushed or deployed"
        )));
    };
    let (current, is_scaled) = match &app.release {
        Some(current) => (
            store::releases::find_any(change.tx(), current.as_str()).await?,
            store::formations::find(change.tx(), &id, current.as_str()).await?.is_some(),
        ),
        None => (Release::default(), false),
    };
    let base =
        crate::apps::volumes::declared::with_removed(change.tx(), &current, &artifact).await?;
    let mut release = build::release(&app, &base, &source, &artifact);
    super::findings::resolve(change.tx(), &app, &artifact, &mut release).await?;
    super::run_settings::complete(&app, &mut release, &current);
    release.default_restart_after(&current);
    avoid_taken_services(change, caller, &app, &mut release).await?;
    super::complete(change, &id, &mut release).await?;
    let name = description::build_name(&Release::default(), &source);
    let text = format!("Promote {} {}: {name}", from.name, source.label());
    release.description = check::single_line(&text, description::MAX_LENGTH);
    release.author = author.name();
    for artifact in &release.artifacts {
        store::artifacts::add_owner(change, artifact, &id).await?;
    }
    let release = super::store_checked(change, caller, &app, release, &current).await?;
    store::deployments::refuse_concurrent(change, &app).await?;
    let first_counts = if is_scaled {
        ProcessCounts::new()
    } else {
        let (theirs, _) = store::desired::of_app(change.tx(), &from).await?;
        build::first_counts(&release, &artifact, &theirs.processes)
    };
    let (command, mut warnings) =
        (command::job(&release), build::missing_settings(&app.name, &source, &release));
    for (name, count) in store::desired::of_app(change.tx(), &app).await?.0.processes {
        if count > 0
            && current.processes.contains_key(&name)
            && !release.processes.contains_key(&name)
        {
            warnings.push(format!(
                "this build has no process type {name}, so its jobs will be stopped"
            ));
        }
    }
    Ok(Plan { app, release, warnings, command, first_counts })
}

/// The app and the release that have the build. The release cannot be deleted until the transaction ends.
async fn find_source(
    change: &Change<'_>,
    caller: &Caller,
    target: &App,
    promotion: &Promotion,
) -> Result<(App, Release)> {
    let missing = Error::invalid(format!("app {:?} not found", promotion.from));
    let from = caller.app(change.tx(), &promotion.from, Role::Deployer).await;
    let from = from.map_err(|error| error.if_not_found(missing))?;
    audit::add_apps(&from.id);
    let name = &from.name;
    if let Some(system) = [&from, target].into_iter().find(|app| app.is_system()) {
        let name = &system.name;
        return Err(Error::invalid(format!(
            "cannot promote from or to {name}: it is part of the platform"
        )));
    }
    if from.id == target.id {
        return Err(Error::invalid(format!("cannot promote {name} to itself")));
    }
    let reference = match (promotion.release.as_str(), &from.release) {
        ("", Some(current)) => current.as_str(),
        ("", None) => {
            return Err(Error::invalid(format!("{name} has no release: deploy to {name} first")));
        }
        (reference, _) => reference,
    };
    let missing = || Error::invalid(format!("{name} has no release {reference:?}"));
    let found = store::releases::find_own(change.tx(), &store::apps::id(&from)?, reference).await;
    let id = found.map_err(|error| error.if_not_found(missing()))?.id.ok_or_else(missing)?;
    let locked = store::releases::lock_shared(change, id.as_str()).await;
    let release = locked.map_err(|error| error.if_not_found(missing()))?;
    Ok((from, release))
}

/// Gives a process type the service `APP--TYPE` if another app owns `APP-TYPE`.
pub(super) async fn avoid_taken_services(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &mut Release,
) -> Result<()> {
    let id = store::apps::id(app)?;
    for (name, process) in &mut release.processes {
        let usual = service_name(&app.name, name);
        if process.service != usual
            || store::services::is_named(change.tx(), id.as_str(), &usual).await?
            || services::other_owner(change, caller, app, &usual).await?.is_none()
        {
            continue;
        }
        process.service = free_service_name(&app.name, name);
        let registered = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
        for service in registered.filter(|service| service.name == usual) {
            service.name.clone_from(&process.service);
        }
    }
    Ok(())
}

/// Runs the release command and starts the deployment. The error is a message for the client.
async fn perform(
    controller: &Controller,
    caller: &Caller,
    plan: &Plan,
    progress: &Progress,
) -> Result<(), String> {
    progress.report(PromotionEvent::Release(Box::new(plan.release.clone()))).await;
    for warning in &plan.warnings {
        progress.report(PromotionEvent::Warning(warning.clone())).await;
    }
    if let Some(job) = &plan.command {
        progress.report(PromotionEvent::Command).await;
        if let Some(warning) = read_only_volumes_note(&plan.release, "the release command") {
            progress.report(PromotionEvent::Warning(warning)).await;
        }
        let result = command::run(controller, &plan.app, job, progress).await;
        result.map_err(|reason| format!("the release command failed: {reason}"))?;
    }
    let (request, deploy) =
        (format!("POST /apps/{}/deploy", plan.app.name), deploy(controller, caller, plan));
    let started =
        audit::as_platform(controller, &request, "Deploy a release", &plan.app, deploy).await;
    let deployment = started.map_err(|error| error.message().to_owned())?;
    progress.report(PromotionEvent::Deployment(Box::new(deployment))).await;
    Ok(())
}

/// Starts the deployment, unless that would undo a change from while the release command ran.
async fn deploy(controller: &Controller, caller: &Caller, plan: &Plan) -> Result<Deployment> {
    let changed = || Error::invalid("the app changed during the promotion: promote again");
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = store::apps::lock(&change, &store::apps::id(&plan.app)?).await;
    let app = app.map_err(|error| error.if_not_found(Error::invalid("the app was deleted")))?;
    if app.release != plan.app.release || store::deployments::is_running(&change, &app).await? {
        return Err(changed());
    }
    let id = plan.release.id.as_ref().map_or("", |id| id.as_str());
    let release = store::releases::lock_shared(&change, id).await;
    let release = release.map_err(|error| error.if_not_found(changed()))?;
    audit::note("release", release.label());
    let deployment =
        deployments::start(&mut change, caller, &app, &release, plan.first_counts.clone()).await?;
    change.commit().await?;
    Ok(Deployment { deploy_batch_size: None, ..deployment })
}
