//! The build job: started through the controller, the source on its standard input, its output passed
//! on, stopped when this process is asked to end. Its result is the slug's or image's artifact.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use controller_api::{BuildContext, Client, NewJob, Partition, Release, Resources, write_only};
use futures_util::StreamExt as _;
use host_api::ResourceKind;
use host_api::frame::ClientFrame;
use kit_auth::BuildScope;
use kit_clock::{Clock as _, SystemClock};
use kit_http::{ClientError, Upgraded};
use kit_ids::{AppId, ArtifactId};
use kit_units::Bytes;
use tokio::io::WriteHalf;
use tokio::time::timeout;

use super::attached::{JobError, Listener, Progress, TERM, send};
use super::{StageContext, dates, defaults, runtimes, shared, stack};
use crate::pipe;
use crate::push_context;
use crate::settings::BUILD_ENV;
use crate::settings::Settings;
use crate::source::{Source, is_file_name};
use crate::terminal::Terminal;

/// The process type of build jobs, and of the release's entry that states their limits.
pub(crate) const BUILD_TYPE: &str = "slugbuilder";
/// Metadata of a build job: the job whose receiver waits for it.
pub(crate) const META_JOB: &str = "gitreceive.job";
/// Metadata of a build job: the push it belongs to.
pub(crate) const META_PUSH: &str = "gitreceive.push";
/// Metadata of a build job: with the value `auto`, its host chooses the memory limit.
const META_MEMORY: &str = "flynn-host.memory";
/// Metadata of a build job: the artifact it makes.
const META_SLUG: &str = "gitreceive.slug";

/// Scratch space of builds: source, dependencies, cache and slug at once. Files are sparse.
const SCRATCH: Bytes = Bytes::gib(8);
/// What the controller fills in where nobody stated a size, which is no size for builds.
const FILLED_IN_SCRATCH: i64 = 100 << 20;
/// How long a build job has to end by itself.
const GRACE: Duration = Duration::from_secs(3);
/// How long a push waits for the caches without saying so.
const UNNOTICED: Duration = Duration::from_secs(1);
/// How long stopping it through the controller may take.
pub(super) const STOPPING: Duration = Duration::from_secs(8);

/// How long git waits in a build for a host that sends nothing; what the platform's operator states wins.
const GIT_TIMEOUTS: [(&str, &str); 2] =
    [("BUILD_ENV_GIT_HTTP_LOW_SPEED_LIMIT", "1"), ("BUILD_ENV_GIT_HTTP_LOW_SPEED_TIME", "30")];

/// Why there is no slug.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error("{0}")]
    Image(String),
    #[error("CONTROLLER_KEY is not set")]
    NoKey,
    #[error("no release to run the build job with: neither the app nor gitreceive has one")]
    NoRelease,
    #[error("cannot read the previous slug, which determines the default versions (push again)")]
    Defaults(#[source] ClientError),
    #[error("cannot read the app's consents (push again)")]
    Consents(#[source] ClientError),
    #[error("{}. {}", .0.summary, .0.hint)]
    Refused(Box<controller_api::Failure>),
    #[error("cannot start the build job")]
    Start(#[source] ClientError),
    #[error("cannot get the values of write-only variables")]
    Values(#[source] ClientError),
    #[error(transparent)]
    Placeholder(#[from] write_only::FillError),
    #[error("cannot send the source: {0}")]
    Source(std::io::Error),
    #[error(transparent)]
    Job(#[from] JobError),
    #[error("cancelled")]
    Cancelled,
}

/// What a successful build job leaves besides its artifact.
#[derive(Debug)]
pub(super) struct Built {
    pub(super) saving: Option<SavingCaches>,
    /// Those of an image. A slug has its own.
    pub(super) findings: Vec<controller_api::BuildFinding>,
}

/// A build job that has published its artifact and is saving its caches.
#[derive(Debug)]
pub(super) struct SavingCaches(Listener);

impl SavingCaches {
    /// Waits for the job's exit, so that the app's next build finds the caches. A failure only costs that build time.
    pub(super) async fn wait(mut self, terminal: &mut Terminal) {
        let mut exit = timeout(UNNOTICED, self.0.until_exit(terminal)).await;
        if exit.is_err() {
            terminal.print_line("-----> Saving the build cache...").await;
            exit = Ok(self.0.until_exit(terminal).await);
        }
        if let Ok(Err(error)) = exit {
            let line = format!("-----> WARN: the build cache may not have been saved: {error}");
            terminal.print_line(&line).await;
        }
    }
}

/// Builds until the artifact exists, or stops the build job when `shutdown` resolves.
pub(super) async fn run(
    context: &StageContext<'_>,
    slug: &ArtifactId,
    source: Source,
    terminal: &mut Terminal,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<Built, BuildError> {
    for name in context.env().keys().filter(|name| !is_file_name(name)) {
        terminal
            .print_line(&format!(
                "WARNING: the variable {name:?} is not passed to the build: invalid name"
            ))
            .await;
    }
    let defaults = if context.method == super::Method::Buildpack {
        Some(defaults::for_build(context, &source, terminal).await?)
    } else {
        None
    };
    let shared = defaults.as_ref().and_then(|defaults| shared::request(context, &source, defaults));
    let mounts = match shared {
        // A job that is left behind runs until it is found to be an orphan, or until its time limit.
        Some(runtime) => tokio::select! {
            () = &mut shutdown => return Err(BuildError::Cancelled),
            mounts = shared::mounts(context, runtime, terminal) => mounts,
        },
        None => runtimes::mounts(context, slug).await,
    };
    let mut request = request(context, slug, mounts.images.clone())?;
    super::host_cache::request(context, &mut request);
    request.env.extend(mounts.variables());
    request.env.extend(defaults.map(defaults::variable));
    request.env.extend(dates::variable(context).await);
    request.env.extend(cluster_ca(&context.platform).await);
    request.env.extend(super::fetching::variables(context, &source, terminal).await?);
    let app = context.target.id.as_str();
    let mut env = context.image_files.build_env.clone();
    env.extend(super::fetching::without_key(context.env()));
    let ids = write_only::ids(env.values());
    if !ids.is_empty() {
        let values = context.platform.write_only_values(app, &ids).await;
        write_only::fill(&mut env, &values.map_err(BuildError::Values)?)?;
    }
    let connection = tokio::select! {
        () = &mut shutdown => Err(BuildError::Cancelled),
        started = context.platform.run_job_attached(app, &request) => {
            started.map_err(BuildError::Start)
        }
    };
    let outcome = match connection {
        Ok(connection) => {
            let (reader, mut writer) = tokio::io::split(connection);
            let mut listener = Listener::new(reader, true);
            let talk = talk(&mut listener, &mut writer, env, source, terminal);
            let outcome = tokio::select! {
                () = &mut shutdown => Err(BuildError::Cancelled),
                outcome = talk => outcome,
            };
            if let Err(BuildError::Cancelled | BuildError::Source(_)) = &outcome {
                // The connection may be gone, and the job with it.
                drop(timeout(GRACE, send(&mut writer, &ClientFrame::Signal(TERM))).await);
            }
            outcome.map(|progress| Built {
                findings: listener.findings(),
                saving: (progress == Progress::Published).then_some(SavingCaches(listener)),
            })
        }
        Err(error) => Err(error),
    };
    if let Err(error) = &outcome
        && may_still_run(error)
    {
        drop(timeout(STOPPING, stop(&context.platform, app, slug)).await);
    }
    outcome
}

/// The variable with the cluster's CA, for images and repositories that the cluster itself serves.
pub(super) async fn cluster_ca(platform: &Client) -> Option<(String, String)> {
    let pem = timeout(GRACE, platform.ca_cert()).await.ok()?;
    let pem =
        pem.inspect_err(|error| tracing::debug!(%error, "cannot get the cluster's CA")).ok()?;
    Some((slug::CLUSTER_CA_VARIABLE.to_owned(), String::from_utf8(pem.into()).ok()?))
}

fn may_still_run(error: &BuildError) -> bool {
    match error {
        BuildError::Job(JobError::Exit { .. })
        | BuildError::Image(_)
        | BuildError::NoKey
        | BuildError::Defaults(_)
        | BuildError::Consents(_)
        | BuildError::Refused(_)
        | BuildError::Values(_)
        | BuildError::Placeholder(_)
        | BuildError::NoRelease => false,
        BuildError::Start(_)
        | BuildError::Job(
            JobError::Connection(_) | JobError::Lost | JobError::Frame(_) | JobError::Host(_),
        )
        | BuildError::Source(_)
        | BuildError::Cancelled => true,
    }
}

/// The job, as the controller is asked for it.
fn request(
    context: &StageContext<'_>,
    slug: &ArtifactId,
    runtimes: Vec<ArtifactId>,
) -> Result<NewJob, BuildError> {
    let image = context.method.builder(context.settings).map_err(BuildError::Image)?;
    let mut env = env(context, slug)?;
    env.insert(slug::BUILD_IMAGE_VARIABLE.to_owned(), image.to_string());
    Ok(NewJob {
        // The builder's image is on top, so that no layer of an earlier build replaces its files.
        artifacts: runtimes.into_iter().chain([image]).collect(),
        env,
        profiles: context.method.profiles(),
        ..job(context.settings, context.target.release.as_ref(), slug)?
    })
}

/// A build job without its images and variables. Its limits come from the app's current release.
pub(super) fn job(
    settings: &Settings,
    current: Option<&Release>,
    slug: &ArtifactId,
) -> Result<NewJob, BuildError> {
    let release = current.and_then(|release| release.id.clone()).or_else(|| settings.own_release());
    let mut meta = BTreeMap::from([
        (controller_api::META_TYPE.to_owned(), BUILD_TYPE.to_owned()),
        (META_SLUG.to_owned(), slug.to_string()),
    ]);
    let own = settings.own_job().map(|job| (META_JOB.to_owned(), job.to_owned()));
    let push = std::env::var(push_context::PUSH).ok().map(|push| (META_PUSH.to_owned(), push));
    meta.extend(own.into_iter().chain(push));
    let resources = resources(settings, current);
    if resources.get(ResourceKind::Memory).limit.is_none() {
        meta.insert(META_MEMORY.to_owned(), "auto".to_owned());
    }
    Ok(NewJob {
        release: Some(release.ok_or(BuildError::NoRelease)?),
        args: vec!["/builder/build.sh".to_owned()],
        meta,
        disable_log: true,
        partition: Some(Partition::Background),
        resources,
        ..NewJob::default()
    })
}

fn env(
    context: &StageContext<'_>,
    slug: &ArtifactId,
) -> Result<BTreeMap<String, String>, BuildError> {
    let settings = context.settings;
    let mut env = BTreeMap::new();
    let mut set = |name: &str, value: &str| drop(env.insert(name.to_owned(), value.to_owned()));
    GIT_TIMEOUTS.iter().for_each(|(name, value)| set(name, value));
    // The cluster's variables may contain the passwords of mirrors and proxies.
    let is_fork = context.target.app.is_fork_preview();
    let is_given = |(name, _): &(&str, &str)| !is_fork || !name.starts_with(BUILD_ENV);
    settings.build_env().filter(is_given).for_each(|(name, value)| set(name, value));
    if let Some(url) = context.env().get("BUILDPACK_URL") {
        set("BUILDPACK_URL", url);
    }
    for (name, value) in context.method.variables(&context.target.app.name, &context.order.revision)
    {
        set(name, &value);
    }
    if !context.base_images.is_empty() {
        set(
            BuildContext::BASE_IMAGES_VARIABLE,
            &serde_json::json!(context.base_images).to_string(),
        );
    }
    set("STACK", stack::NAME);
    set("CF_STACK", stack::CLOUD_FOUNDRY_NAME);
    set("SOURCE_VERSION", &context.order.revision);
    if context.target.app.is_preview() {
        set(slug::PREVIEW_VARIABLE, "true");
    }
    set("SLUG_IMAGE_ID", slug.as_str());
    let app = &context.target.id;
    set("BUILD_CACHE_URL", &format!("{}/{app}-cache.tgz", settings.blobstore_url()));
    set("CONTROLLER_KEY", &token(context, slug)?);
    if context.method == super::Method::Buildpack {
        set(&format!("{BUILD_ENV}{}", slug::VOLUMES_VARIABLE), &volume_paths(context));
        let paths = context.target.release.as_ref().map(app_paths).unwrap_or_default();
        if !paths.is_empty() {
            set(&format!("{BUILD_ENV}{}", slug::APP_PATHS_VARIABLE), &paths);
        }
    }
    Ok(env)
}

/// The paths of the volumes in the current release and in `app.json`, one per line.
fn volume_paths(context: &StageContext<'_>) -> String {
    let processes = context.target.release.iter().flat_map(|release| release.processes.values());
    let declared = context.process_settings.volumes.values().flatten();
    let volumes = processes.flat_map(|process| &process.volumes).chain(declared);
    volumes.map(|volume| volume.path.as_str()).collect::<Vec<_>>().join("\n")
}

/// The paths in `/app` of a release's files and process settings, one per line. The rest of a command may be secret.
fn app_paths(release: &Release) -> String {
    const MAX_PATHS: usize = 32;
    const MAX_LENGTH: usize = 1024;
    let mut texts = Vec::from_iter(controller_api::files::paths(release).map(str::to_owned));
    for name in release.types_with_run_settings() {
        let run = release.run_settings(&name);
        let check = run.check.map(|check| check.command);
        texts.extend([run.entrypoint, run.command, check].into_iter().flatten().flatten());
        texts.push(run.working_dir);
    }
    let is_separator = |c: char| !c.is_alphanumeric() && !"/._-".contains(c);
    let words = texts.iter().flat_map(|text| text.split(is_separator));
    let paths = words
        .filter(|word| std::path::Path::new(word).starts_with("/app") && word.len() <= MAX_LENGTH);
    Vec::from_iter(paths.take(MAX_PATHS)).join("\n")
}

/// In place of the cluster's key: good for this slug, and not for long.
pub(super) fn token(context: &StageContext<'_>, slug: &ArtifactId) -> Result<String, BuildError> {
    token_for(context.settings, &context.target.id, slug)
}

pub(super) fn token_for(
    settings: &Settings,
    app: &AppId,
    slug: &ArtifactId,
) -> Result<String, BuildError> {
    let now = SystemClock::start().wall().since_epoch();
    let scope = BuildScope {
        app: app.clone(),
        artifact: slug.clone(),
        expires: kit_clock::Wall::from_epoch(now + BuildScope::LIFETIME),
    };
    settings.keys().mint(&scope).ok_or(BuildError::NoKey)
}

/// What the release states for builds, else the platform's default.
fn resources(settings: &Settings, release: Option<&Release>) -> Resources {
    let stated = release.and_then(|release| release.processes.get(BUILD_TYPE));
    let mut resources = stated.map(|process| process.resources.clone()).unwrap_or_default();
    if resources.get(ResourceKind::Memory).limit.is_none()
        && let Some(memory) = settings.default_memory()
        && let Ok(memory) = i64::try_from(memory.0)
    {
        resources.set(ResourceKind::Memory, Some(memory), Some(memory));
    }
    let scratch = resources.get(ResourceKind::TempDisk).limit;
    if scratch.is_none_or(|limit| limit == FILLED_IN_SCRATCH) {
        let scratch = i64::try_from(SCRATCH.0).ok();
        resources.set(ResourceKind::TempDisk, scratch, scratch);
    }
    resources
}

/// Sends the source and passes the output on until the job has published its artifact or exited.
async fn talk(
    listener: &mut Listener,
    writer: &mut WriteHalf<Upgraded>,
    env: BTreeMap<String, String>,
    source: Source,
    terminal: &mut Terminal,
) -> Result<Progress, BuildError> {
    let mut listening = std::pin::pin!(listener.until_progress(terminal));
    let sent = tokio::select! {
        outcome = &mut listening => return Ok(outcome?),
        sent = send_source(writer, env, source) => sent,
    };
    match sent {
        // A job that does not want all of it says why by its end.
        Ok(()) | Err(BuildError::Job(JobError::Connection(_))) => Ok(listening.await?),
        Err(error) => Err(error),
    }
}

async fn send_source(
    writer: &mut WriteHalf<Upgraded>,
    env: BTreeMap<String, String>,
    source: Source,
) -> Result<(), BuildError> {
    let (to, pieces) = pipe::writer();
    let reading = tokio::task::spawn_blocking(move || source.send(&env, to));
    let mut pieces = std::pin::pin!(pieces);
    while let Some(Ok(piece)) = pieces.next().await {
        send(writer, &ClientFrame::Stdin(piece)).await.map_err(JobError::Connection)?;
    }
    let read = reading.await.map_err(std::io::Error::other).and_then(|read| read);
    // The end of the input is sent only when it is the end of the source.
    read.map_err(BuildError::Source)?;
    Ok(send(writer, &ClientFrame::Stdin(bytes::Bytes::new()))
        .await
        .map_err(JobError::Connection)?)
}

/// Stops the job through the controller, which knows it as soon as the scheduler heard of it.
pub(super) async fn stop(platform: &Client, app: &str, slug: &ArtifactId) {
    loop {
        match platform.jobs(app).await {
            Ok(jobs) => {
                let ours = jobs
                    .iter()
                    .find(|job| job.meta.get(META_SLUG).map(String::as_str) == Some(slug.as_str()));
                match ours {
                    Some(job) if job.state.is_some_and(|state| !state.is_active()) => return,
                    Some(job) => {
                        let id = job.uuid.as_ref().map_or("", |uuid| uuid.as_str());
                        if platform.kill_job(app, id).await.is_ok() {
                            return;
                        }
                    }
                    None => {}
                }
            }
            Err(error) => tracing::debug!(%error, "cannot list jobs"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_in_app_are_taken_from_commands() {
        let command = ["sh", "-c", "x --db=pg://a:secret@b/app --conf=/app/a.conf /application"];
        let command = Some(command.map(str::to_owned).into());
        let run = controller_api::RunSettings {
            command,
            working_dir: "/app".into(),
            ..Default::default()
        };
        let mut release = Release::default();
        release.set_run_settings("web", &run);
        assert_eq!(app_paths(&release), "/app/a.conf\n/app");
    }
}
