//! From a source to a running release: a build job, then the steps of `rollout`.
//! The hook and `flynn-receiver` do this.

mod access;
mod addons;
mod app_json;
pub(crate) mod artifact;
mod attached;
mod base_images;
mod build;
mod compose;
mod cron;
mod dates;
mod declarations;
mod defaults;
mod deploy;
mod failure;
pub(crate) mod fetch_job;
mod fetching;
mod follow;
mod frameworks;
mod host_cache;
mod image_files;
mod method;
mod phase;
mod process_settings;
mod reasons;
mod release;
mod rollout;
mod runtimes;
mod shared;
mod stack;
mod token;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::SystemTime;

use controller_api::{
    App, BuildSettings, Client, Failure, FailureKind, Release, Requester, Resource,
};
use kit_http::ClientError;
use kit_ids::{AppId, ArtifactId};
use slug::AppJson;

use crate::builds::push::PushBuild;
use crate::record::Record;
use crate::repository::{Repositories, Repository, RepositoryError};
use crate::settings::{Settings, SettingsError};
use crate::source::Source;
use crate::terminal::Terminal;
use crate::updates::Update;
use access::Access;
use attached::JobError;
use build::{BuildError, Built};
use image_files::ImageFiles;
use method::Method;

pub(crate) use build::{BUILD_TYPE, META_JOB, META_PUSH};

/// What precedes the cause that a builder has reported.
pub(crate) const BUILD_FAILED: &str = "Build failed: ";

/// What is to be deployed where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    /// The app's name or id.
    pub(crate) app: String,
    /// What the source is a revision of.
    pub(crate) revision: String,
    /// Variables on top of the app's.
    pub(crate) env: BTreeMap<String, String>,
    /// Variables for an app that lacks them.
    pub(crate) defaults: BTreeMap<String, String>,
    /// Metadata on top of the release's.
    pub(crate) meta: BTreeMap<String, String>,
}

/// Why it did not become a running release. The texts are what people see.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("Unknown app {0:?}")]
    UnknownApp(String),
    #[error("Error retrieving app")]
    App(#[source] ClientError),
    #[error("the controller returned an object without an ID")]
    NoId,
    #[error("Error getting current app release")]
    CurrentRelease(#[source] ClientError),
    #[error(
        "Unknown FLYNN_STACK: {0:?}. To use the default stack, run `flynn env unset FLYNN_STACK`"
    )]
    UnknownStack(String),
    #[error("invalid BUILD_WITH {0:?}: expected dockerfile or buildpack")]
    UnknownMethod(String),
    #[error(
        "the repository has no {0}: set DOCKERFILE_PATH to the path of its Dockerfile, or BUILD_WITH=buildpack"
    )]
    NoDockerfile(String),
    #[error("cannot read the Procfile")]
    ReadProcfile(#[source] std::io::Error),
    #[error("cannot read heroku.yml")]
    ReadHerokuYml(#[source] std::io::Error),
    #[error(transparent)]
    HerokuYml(#[from] slug::HerokuYmlError),
    #[error(
        "the Dockerfile {0:?} is not inside the repository: check DOCKERFILE_PATH or heroku.yml"
    )]
    DockerfilePath(String),
    #[error(transparent)]
    AppJson(#[from] slug::AppJsonError),
    #[error("app.json: {0}")]
    Setting(String),
    #[error("cannot create the add-on {addon} of app.json: {reason}")]
    Addon { addon: &'static str, reason: String },
    #[error("cannot read app.json")]
    ReadAppJson(#[source] std::io::Error),
    #[error("Error getting {image} image: {reason}")]
    Image { image: &'static str, reason: String },
    #[error("cannot fetch {url}: {reason}")]
    Fetch { url: String, reason: String, kind: FailureKind, hint: &'static str },
    #[error("cannot download the build context: {0}")]
    Context(String),
    #[error(
        "cannot get the base image {image}: {reason}. To build it again, run `flynn compose up --pull`"
    )]
    BaseImage { image: String, reason: String },
    #[error(transparent)]
    Compose(#[from] compose_client::Error),
    #[error("{0}")]
    Project(String),
    #[error("{}. {}", .0.summary, .0.hint)]
    ProjectConsent(Box<Failure>),
    #[error("stopped. A compose operation that has started continues: see `flynn compose ps`")]
    ProjectStopped,
    #[error("Build failed")]
    Build(#[from] BuildError),
    #[error("{BUILD_FAILED}{}", .0.summary)]
    BuildJob(Box<Failure>),
    #[error("Error getting slug image")]
    Slug(#[source] ClientError),
    #[error("the slug's manifest is invalid")]
    Manifest(#[source] serde_json::Error),
    #[error("the slug contains the layer {0}, which this app has not uploaded: push again")]
    ForeignLayer(String),
    #[error("{}. {}", .0.summary, .0.hint)]
    Refused(Box<Failure>),
    #[error("Error creating release")]
    CreateRelease(#[source] ClientError),
    #[error("Error storing the repository; nothing was deployed")]
    Store(#[source] RepositoryError),
    #[error("cannot start the release command; nothing was deployed")]
    StartCommand(#[source] ClientError),
    #[error("the release command failed; nothing was deployed")]
    Command(#[source] JobError),
    #[error("the release command failed; nothing was deployed: {}", .0.summary)]
    CommandExit(Box<Failure>),
    #[error("Error deploying app release: {0}")]
    Deploy(String),
    #[error("{text}")]
    JobStart { text: String, failure: Option<Box<Failure>> },
    #[error("the push was stopped: {0}. A deployment that has already started continues")]
    Denied(String),
    #[error(
        "the push was stopped, because its build was canceled or has expired: see `flynn build {0}`"
    )]
    BuildLost(i64),
    #[error("cancelled")]
    Cancelled,
}

/// The app as it is before.
#[derive(Debug)]
pub(crate) struct Target {
    app: App,
    id: AppId,
    release: Option<Release>,
}

impl Target {
    /// An app without code was never deployed.
    fn is_new(&self) -> bool {
        self.release.as_ref().is_none_or(|release| release.artifacts.is_empty())
    }
}

/// What a stage works with.
struct StageContext<'a> {
    settings: &'a Settings,
    /// With the credential of the person who pushes. Everything that the repository influences goes through it.
    controller: Client,
    /// With gitreceive's own credential, for build jobs and artifacts.
    platform: Client,
    /// The ID of a push's build. The controller knows that of an unattended build from its token.
    push_build: Option<String>,
    order: Order,
    target: Target,
    method: Method,
    /// The references of other services' images, by the words that name them in the Dockerfile.
    base_images: BTreeMap<String, String>,
    image_files: ImageFiles,
    app_json: AppJson,
    process_settings: BuildSettings,
    /// Whether `postdeploy` could find a resource or volume that is older than this build.
    had_storage: bool,
    /// The resources of the add-ons in `app.json`.
    addons: Vec<Resource>,
}

/// The repository that belongs to the source, stored before its release is deployed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Push<'a> {
    pub(crate) requester: &'a Requester,
    pub(crate) repositories: &'a Repositories,
    pub(crate) staged: &'a Repository,
    pub(crate) updates: &'a [Update],
}

impl Push<'_> {
    async fn store(&self, slug: &ArtifactId) -> Result<(), ReceiveError> {
        let (slug, updates) = (slug.clone(), self.updates.to_vec());
        let record = Record { slug, time: SystemTime::now(), updates };
        let stored = self.repositories.store(self.staged, self.updates, Some(&record)).await;
        stored.map_err(ReceiveError::Store)
    }

    async fn forget(&self) {
        if let Err(error) = self.repositories.forget_failed(&self.staged.app).await {
            tracing::debug!(%error, "cannot revert the failed push now; the next request will");
        }
    }
}

/// Builds and deploys. When this process is asked to end, or the person who pushes loses access, the build job is
/// stopped first.
pub(crate) async fn receive(
    settings: &Settings,
    order: Order,
    source: Source,
    push: Option<Push<'_>>,
    build: Option<PushBuild>,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let requester = push.map(|push| push.requester);
    let access = Access::new(settings.controller()?, requester, &order.app).with_build(build);
    match stages(settings, &access, order, source, push, terminal).await {
        Ok(()) => Ok(()),
        Err(error) => Err(access.explain(error).await),
    }
}

/// Like [`receive`], for a source that was not pushed.
pub(crate) async fn receive_for(
    settings: &Settings,
    requester: &Requester,
    order: Order,
    source: Source,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let access = Access::new(settings.controller()?, Some(requester), &order.app);
    match stages(settings, &access, order, source, None, terminal).await {
        Ok(()) => Ok(()),
        Err(error) => Err(access.explain(error).await),
    }
}

async fn stages(
    settings: &Settings,
    access: &Access,
    order: Order,
    source: Source,
    push: Option<Push<'_>>,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let mut shutdown = std::pin::pin!(interrupted(access));
    let target = unless(shutdown.as_mut(), target(&access.controller, &order.app)).await?;
    if target.app.is_project_app() {
        let origin = (&target, order.revision.as_str());
        return tokio::select! {
            () = shutdown => Err(ReceiveError::ProjectStopped),
            done = compose::deploy(&access.controller, origin, source, push, terminal) => done,
        };
    }
    let preparing = prepare(settings, access, (order, target), &source, terminal);
    let mut context = unless(shutdown.as_mut(), preparing).await?;
    let (slug, built) = build_checked(&context, source, terminal, shutdown.as_mut()).await?;
    if !built.findings.is_empty() {
        let findings = serde_json::json!(built.findings).to_string();
        context.order.meta.insert(controller_api::META_SOURCE_FINDINGS.to_owned(), findings);
    }
    let deployed = rollout::run(&context, &slug, push, terminal, shutdown.as_mut()).await;
    if let Some(saving) = built.saving {
        if !matches!(deployed, Err(ReceiveError::Cancelled)) {
            // `shutdown` may have completed during a postdeploy script.
            tokio::select! {
                () = interrupted(access) => {}
                () = saving.wait(terminal) => {}
            }
        }
        token::revoke(&context, &slug).await;
    }
    deployed
}

/// Runs the build job, and returns the artifact once its layers are checked. If the job is still saving its caches,
/// the caller has to revoke its token.
async fn build_checked(
    context: &StageContext<'_>,
    source: Source,
    terminal: &mut Terminal,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(ArtifactId, Built), ReceiveError> {
    let slug = ArtifactId::random();
    let built = build::run(context, &slug, source, terminal, shutdown.as_mut()).await;
    terminal.end_line().await;
    let checked = match built {
        Ok(built) => unless(shutdown, token::check_layers(context, &slug)).await.map(|()| built),
        Err(error) => Err(failure::from_build(error)),
    };
    if !matches!(checked, Ok(Built { saving: Some(_), .. })) {
        token::revoke(context, &slug).await;
    }
    checked.map(|built| (slug, built))
}

/// Completes when this process is asked to end, or its requester loses access.
async fn interrupted(access: &Access) {
    tokio::select! {
        () = shutdown() => {}
        () = access.lost() => {}
    }
}

pub(crate) async fn shutdown() {
    if let Err(error) = kit_tasks::terminate_signal().await {
        tracing::warn!(%error, "cannot install signal handlers");
        std::future::pending::<()>().await;
    }
}

/// Does a step that can be left at any point.
async fn unless<T>(
    shutdown: Pin<&mut impl Future<Output = ()>>,
    step: impl Future<Output = Result<T, ReceiveError>>,
) -> Result<T, ReceiveError> {
    tokio::select! {
        () = shutdown => Err(ReceiveError::Cancelled),
        done = step => done,
    }
}

async fn prepare<'a>(
    settings: &'a Settings,
    access: &Access,
    (mut order, target): (Order, Target),
    source: &Source,
    terminal: &mut Terminal,
) -> Result<StageContext<'a>, ReceiveError> {
    let (controller, platform) = (access.controller.clone(), access.platform.clone());
    let release = target.release.as_ref();
    stack::check(release)?;
    let is_buildpack_app = release.is_some_and(release::is_of_slug);
    let app_json = app_json::read(source, &order.env_on(release), target.app.is_preview())?;
    let mut process_settings = process_settings::read(&app_json)?;
    declarations::read(&app_json, source, &order.env_on(release), &mut process_settings)?;
    let schedules = cron::apply(&app_json, &mut order)?;
    let had_storage =
        app_json.postdeploy.is_some() && phase::may_have_storage(&controller, &target).await;
    let addons = addons::create(access, &app_json.addons, &target, &mut order, terminal).await?;
    let mut lines = app_json::apply(&app_json, &mut order, release, &target.app.name);
    let mut env = order.env_on(release);
    if app_json.stack.as_deref() == Some("container") {
        env.entry("BUILD_WITH".to_owned()).or_insert_with(|| "dockerfile".to_owned());
    }
    let (method, note) = method::choose(&env, source, is_buildpack_app)?;
    let image_files = image_files::read(source, &env, &method)?;
    lines.extend(frameworks::apply(source, &method, &app_json, &target, &mut order));
    for (image, id) in method.images(settings) {
        let missing = |reason| ReceiveError::Image { image, reason };
        let id = id.map_err(missing)?;
        let found = platform.artifact(&id).await;
        found.map_err(|error| missing(kit_diagnostics::with_causes(&error)))?;
    }
    terminal.print_line(&format!("-----> Building {}...", target.app.name)).await;
    if let Some(note) = note {
        terminal.print_line(note).await;
    }
    for line in image_files.notes.iter().chain(&lines).chain(&schedules) {
        terminal.print_line(line).await;
    }
    Ok(StageContext {
        settings,
        controller,
        platform,
        push_build: access.build.as_ref().map(|build| build.id.clone()),
        order,
        target,
        method,
        base_images: BTreeMap::new(),
        image_files,
        app_json,
        process_settings,
        had_storage,
        addons,
    })
}

async fn target(controller: &Client, name: &str) -> Result<Target, ReceiveError> {
    let app = controller.app(name).await.map_err(|error| {
        if error.is_not_found() {
            ReceiveError::UnknownApp(name.to_owned())
        } else {
            ReceiveError::App(error)
        }
    })?;
    let id = app.id.clone().ok_or(ReceiveError::NoId)?;
    let release = current_release(controller, &id).await?;
    Ok(Target { app, id, release })
}

async fn current_release(
    controller: &Client,
    app: &AppId,
) -> Result<Option<Release>, ReceiveError> {
    match controller.app_release(app.as_str()).await {
        Ok(release) => Ok(Some(release)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(ReceiveError::CurrentRelease(error)),
    }
}

impl StageContext<'_> {
    /// The app's environment with what the order adds.
    fn env(&self) -> BTreeMap<String, String> {
        self.order.env_on(self.target.release.as_ref())
    }
}

impl Order {
    /// The environment of a release with what the order adds.
    fn env_on(&self, release: Option<&Release>) -> BTreeMap<String, String> {
        let mut env = self.defaults.clone();
        env.extend(release.map(|release| release.env.clone()).unwrap_or_default());
        env.extend(self.env.clone());
        env
    }
}
