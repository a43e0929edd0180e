//! Puts a finished build into an app's current release and deploys it, under the app's lock, so that no concurrent
//! change is lost. `registry_api::build` decides what the release contains.

use axum::extract::Path;
use controller_api::{
    App, BUILD_HEADER, BuildDeployment, BuildResult, BuildStep, MAX_PROCESS_COUNT,
    NewBuildDeployment, Release,
};
use http::HeaderMap;
use kit_http::{ApiError, Json};
use kit_ids::ReleaseId;
use kit_pg::GenericClient;

use super::{Author, promotion};
use crate::apps::routes::app_json::Declared;
use crate::apps::{deployments, fields};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::kept_builds::KeptBuild;

/// Counted in bytes, not characters.
const MAX_POSTDEPLOY: usize = 64 << 10;

/// `POST /apps/A/deploy-build`
pub(crate) async fn deploy(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    headers: HeaderMap,
    JsonBody(request): JsonBody<NewBuildDeployment>,
) -> Result<Json<BuildDeployment>> {
    check(&caller, &request.build)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let routes = Declared::lock(&change, &id, &request.build).await?;
    let app = store::apps::lock(&change, &id).await?;
    fields::strategy(&caller, app.strategy)?;
    let mut response = perform(&mut change, &caller, &app, request, &author).await?;
    // This keeps the build from being canceled until the transaction ends.
    if let (Some(build), Some(release)) = (headers.get(BUILD_HEADER), &response.release.id) {
        let build = build.to_str().unwrap_or_default();
        let pusher = Principal::new(&caller);
        if !store::builds::set_release_of_push(&change, &id, build, &pusher, release).await? {
            let text = "the push's build was canceled, has expired or is somebody else's: see `flynn build`";
            return Err(ApiError::precondition_failed(text).into());
        }
    }
    if let Some(routes) = routes.filter(|_| response.deployment.is_some()) {
        Box::pin(routes.apply(&controller, &mut change, &caller, &app, &mut response)).await?;
    }
    change.commit().await?;
    Ok(Json(response))
}

async fn perform(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    request: NewBuildDeployment,
    author: &Author,
) -> Result<BuildDeployment> {
    refuse_project_app(app)?;
    let (id, build) = (store::apps::id(app)?, &request.build);
    let missing = || Error::invalid("an artifact does not exist");
    let artifact =
        build.artifact.as_ref().ok_or_else(|| Error::field("artifact", "is required"))?;
    let artifact = store::artifacts::find(change.tx(), artifact).await;
    let artifact = artifact.map_err(|error| error.if_not_found(missing()))?;
    let current = super::current_or_empty(change.tx(), app).await?;
    if request.unless_current && current.artifacts.iter().eq(&artifact.id) {
        let pending = super::edit::pending_release(change, app).await?;
        if pending.is_some_and(|pending| pending.artifacts != current.artifacts) {
            return Err(store::deployments::already_in_progress());
        }
        store::kept_builds::delete(change, &id).await?;
        return Ok(BuildDeployment { release: current, ..BuildDeployment::default() });
    }
    let base =
        crate::apps::volumes::declared::with_removed(change.tx(), &current, &artifact).await?;
    let base = app.release.as_ref().map(|_| &base);
    let is_scaled = is_scaled(change.tx(), app).await?;
    let (mut planned, strategy) = registry_api::build::plan(app, base, is_scaled, build, &artifact);
    let notes = super::findings::resolve(change.tx(), app, &artifact, &mut planned.release).await?;
    planned.notes.extend(notes);
    let earlier = match &request.release {
        Some(earlier) => Some(find_earlier(change, app, earlier, &planned.release).await?),
        None => None,
    };
    planned.release = match earlier.as_ref().filter(|_| request.base == app.release) {
        Some(earlier) => earlier.clone(),
        None => {
            let mut release = std::mem::take(&mut planned.release);
            super::check_env(&release)?;
            super::variable_names::check(change.tx(), &id, &release, &current).await?;
            controller_api::references::forget_overwritten(&mut release, &current);
            crate::apps::variables::uses::forget_overwritten(change, &id, &release, &current)
                .await?;
            promotion::avoid_taken_services(change, caller, app, &mut release).await?;
            super::create_in(change, caller, &id, release, author).await?
        }
    };
    store::deployments::refuse_concurrent(change, app).await?;
    let (release, step) = (&planned.release, request.step.unwrap_or(BuildStep::Deploy));
    audit::note("release", release.label());
    audit::note("step", step);
    // The release command has to run with the variables that are deployed.
    let needs_command = earlier.is_some_and(|earlier| earlier.env != release.env)
        && promotion::release_command(release).is_some();
    if step == BuildStep::Create || (step == BuildStep::Deploy && needs_command) {
        return Ok(planned);
    }
    super::hold_build_token(change, caller).await?;
    // A kept build is deployed later, possibly by somebody with more rights.
    super::authorize(change.tx(), super::Starter::Caller(caller), app, release).await?;
    let kept = KeptBuild {
        release: release.id.clone().ok_or(Error::NotFound)?,
        base: app.release.clone(),
        counts: planned.first_counts.clone(),
        strategy,
        postdeploy: build.postdeploy.clone().filter(|_| planned.is_first),
        is_retry: false,
    };
    store::kept_builds::put(change, &id, &kept).await?;
    if step == BuildStep::Deploy {
        let app = App { strategy: strategy.or(app.strategy), ..app.clone() };
        planned.deployment =
            Some(deployments::start(change, caller, &app, release, kept.counts).await?);
    } else {
        super::kept::record_failure(change, app, release, "the release command failed").await?;
    }
    Ok(planned)
}

/// A project app runs nothing.
pub(crate) fn refuse_project_app(app: &App) -> Result<()> {
    if app.is_project_app() {
        return Err(Error::invalid(format!(
            "cannot deploy an image or slug to {}: it deploys a compose project from its repository",
            app.name
        )));
    }
    Ok(())
}

/// Whether anybody has set the counts of the app's current release.
pub(super) async fn is_scaled(db: &impl GenericClient, app: &App) -> Result<bool> {
    let Some(current) = &app.release else { return Ok(false) };
    if store::desired::awaits_code(app, &super::current_or_empty(db, app).await?) {
        return Ok(!store::desired::of_app(db, app).await?.0.processes.is_empty());
    }
    Ok(store::formations::find(db, &store::apps::id(app)?, current.as_str()).await?.is_some())
}

/// The release that an earlier request created for the same build, locked against deletion.
async fn find_earlier(
    change: &Change<'_>,
    app: &App,
    id: &ReleaseId,
    planned: &Release,
) -> Result<Release> {
    let found = crate::error::optional(store::releases::lock_shared(change, id.as_str()).await)?;
    found
        .filter(|found| found.app_id == app.id && found.artifacts == planned.artifacts)
        .ok_or_else(|| Error::field("release", "must be one of the app's releases of this build"))
}

/// Checks what does not become part of the release.
fn check(caller: &Caller, build: &BuildResult) -> Result<()> {
    if build.formation.values().any(|count| *count > MAX_PROCESS_COUNT) {
        return Err(Error::field(
            "formation",
            format!("must have counts up to {MAX_PROCESS_COUNT}"),
        ));
    }
    if build.postdeploy.as_ref().is_some_and(|it| it.len() > MAX_POSTDEPLOY || it.contains('\0')) {
        let what = format!("must have at most {} KiB, and no NUL", MAX_POSTDEPLOY >> 10);
        return Err(Error::field("postdeploy", what));
    }
    fields::strategy(caller, build.settings.as_ref().and_then(|settings| settings.strategy))
}
