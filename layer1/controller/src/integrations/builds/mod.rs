//! Builds (docs/adr/0030-unattended-builds.md). The controller queues them and keeps their state and output;
//! gitreceive runs them. `input` checks requests, `pushes` adds the builds that bypass the queue, `claims` is
//! gitreceive's side, and `recovery` settles the builds that gitreceive has abandoned.

pub(crate) mod artifact;
pub(crate) mod cache;
pub(crate) mod claims;
pub(crate) mod contexts;
pub(crate) mod deploy_key;
mod input;
pub(crate) mod output;
pub(crate) mod project_app;
pub(crate) mod pushes;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod setup;

use axum::body::Body;
use axum::extract::Path;
use controller_api::{
    App, ArtifactSource, Build, BuildInput, BuildKind, BuildState, MAX_BUILD_ARCHIVE, NewBuild,
};
use kit_http::{ApiError, Json};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;

/// How many of an app's builds are kept.
const KEPT: i64 = 50;

/// What to build, and with whose rights.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) input: BuildInput,
    /// Its role is checked when the build starts and while it runs.
    pub(crate) requester: Principal,
    /// The app whose deploy key fetches the source, if it is not the built one.
    pub(crate) key_of: Option<AppId>,
}

/// Queues a build in place of the app's queued one.
pub(crate) async fn queue(change: &Change<'_>, app: &App, order: Order) -> Result<Build> {
    if app.is_system() {
        return Err(Error::invalid(format!(
            "cannot build {}: it is part of the platform",
            app.name
        )));
    }
    crate::apps::hold::refuse_for(change.tx(), app, "build").await?;
    let (id, input) = (store::apps::id(app)?, input::checked(order.input)?);
    let (kind, source, commit) = match &input {
        BuildInput::Git { git, commit, .. } => (BuildKind::Git, git.location(), commit.as_deref()),
        BuildInput::Push { commit } => {
            (BuildKind::Git, Build::PUSHED.to_owned(), Some(&commit[..]))
        }
        BuildInput::Image { image, .. } => (BuildKind::Image, image.clone(), None),
        BuildInput::Archive { .. } => (BuildKind::Archive, "archive".to_owned(), None),
        BuildInput::Artifact(input) => match &input.source {
            ArtifactSource::Image { image } => (BuildKind::Image, image.clone(), None),
            ArtifactSource::Context { .. } => {
                (BuildKind::Archive, "build context".to_owned(), None)
            }
        },
    };
    if kind == BuildKind::Image {
        crate::apps::releases::from_build::refuse_project_app(app)?;
    }
    store::builds::lock(change).await?;
    if let Some(queued) = store::builds::queued(change.tx(), &id).await? {
        supersede(change, &queued).await?;
    }
    let new = store::builds::NewBuild {
        app: &id,
        key_app: order.key_of.as_ref().unwrap_or(&id),
        kind,
        source: &source,
        commit: commit.unwrap_or_default(),
        input: Some(&input),
        requester: &order.requester,
    };
    store::builds::insert(change, &new, KEPT).await
}

async fn supersede(change: &Change<'_>, id: &str) -> Result<()> {
    let mut reason = "a newer build replaced it".to_owned();
    let names = Vec::from_iter(store::builds::setup(change.tx(), id).await?.env.into_keys());
    if !names.is_empty() {
        reason += &format!(", and its variables were not set: {}", names.join(", "));
        output::append(change, id, &format!("       WARNING: {reason}\n")).await?;
    }
    store::builds::finish(change, id, BuildState::Superseded, &reason).await.map(drop)
}

/// `POST /apps/A/builds`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(new): JsonBody<NewBuild>,
) -> Result<Json<Build>> {
    add(&controller, &caller, &app, input::read(new)?).await
}

/// `POST /apps/A/builds/archive`
pub(crate) async fn create_from_archive(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    body: Body,
) -> Result<Json<Build>> {
    let bytes = axum::body::to_bytes(body, MAX_BUILD_ARCHIVE).await.map_err(|_| {
        Error::invalid(format!(
            "the archive is incomplete or larger than {} MiB: deploy larger sources with git",
            MAX_BUILD_ARCHIVE >> 20
        ))
    })?;
    add(&controller, &caller, &app, input::archive(&bytes)?).await
}

async fn add(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    input: BuildInput,
) -> Result<Json<Build>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find(change.tx(), app).await?;
    let order = Order { input, requester: Principal::new(caller), key_of: None };
    let build = queue(&change, &app, order).await?;
    audit::note("build", build.number);
    audit::note("source", &build.source);
    change.commit().await?;
    Ok(Json(build))
}

/// `GET /apps/A/builds`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Build>>> {
    let client = controller.client().await?;
    store::builds::list(&client, &store::apps::find_id(&client, &app).await?).await.map(Json)
}

/// `GET /apps/A/builds/B`
pub(crate) async fn get(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Build>> {
    find(&controller.client().await?, &app, &id).await.map(Json)
}

/// `DELETE /apps/A/builds/B`. gitreceive stops the build's job when it finds its claim ended.
pub(crate) async fn cancel(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Build>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::builds::lock(&change).await?;
    // This waits for a request that is deploying the build, and later ones fail. So the build is read again.
    let id = find(change.tx(), &app, &id).await?.id;
    store::builds::unfinished(&change, &id).await?;
    store::builds::end_claim(&change, &id).await?;
    let build = find(change.tx(), &app, &id).await?;
    let refused = |reason: &str| -> Error {
        ApiError::conflict(format!("cannot cancel build {}: {reason}", build.number)).into()
    };
    if build.state.is_finished() {
        return Err(refused(&format!("it has finished with the state {}", build.state)));
    }
    if store::builds::deployment(change.tx(), &build).await?.is_some() {
        return Err(refused(
            "its deployment has started. To stop that, run `flynn deployment cancel`",
        ));
    }
    let build = finish_canceled(&change, &build, format!("canceled by {}", caller.name())).await?;
    audit::note("build", build.number);
    change.commit().await?;
    Ok(Json(build))
}

async fn finish_canceled(change: &Change<'_>, build: &Build, mut reason: String) -> Result<Build> {
    let app = optional(store::apps::find(change.tx(), build.app.as_str()).await)?;
    if app.is_some_and(|app| app.is_project_app()) && build.state == BuildState::Running {
        reason.push_str(". A compose operation that has started continues: see `flynn compose ps`");
    }
    store::builds::finish(change, &build.id, BuildState::Canceled, &reason).await
}

/// A build whose deployment was canceled has not failed, so it is no problem of its app.
async fn finish_failed(change: &Change<'_>, build: &Build, error: &str) -> Result<()> {
    let (state, error) = match store::builds::deployment_cancellation(change.tx(), build).await? {
        Some(reason) => (BuildState::Canceled, reason),
        None => (BuildState::Failed, error.to_owned()),
    };
    store::builds::finish(change, &build.id, state, &error).await.map(drop)
}

async fn find(db: &impl GenericClient, app: &str, id: &str) -> Result<Build> {
    let app = store::apps::find_id(db, app).await?;
    let missing = ApiError::object_not_found("build not found").with_missing_kind("build");
    store::builds::find(db, &app, id).await.map_err(|error| error.if_not_found(missing.into()))
}
