//! Runs a command in a running job, or copies its files. The job's host does the work, and the controller forwards
//! the connection. The volume of a process type without a job is reached through a one-off job.

use std::path::{Component, Path as FilePath};
use std::time::Duration;

use axum::extract::{FromRequest as _, Path, Request};
use axum::response::Response;
use controller_api::{
    App, CopyDirection, Job, JobBuilder, META_APP, NewCopy, NewExec, NewJob, RunSettings,
    VolumeReq, VolumeState,
};
use host_api::frame::{ServerFrame, Stream};
use host_api::{ExecRequest, UPGRADE_PROTOCOL};
use http::header::UPGRADE;
use kit_http::{ApiError, Upgraded, Upgrading, accept_upgrade};
use kit_ids::JobId;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep};

use super::attached::Attached;
use crate::apps::host_call::{NotStarted, from_host};
use crate::apps::release_lookup;
use crate::apps::volumes::files::find_host;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::state::hosts::Host;
use crate::store;

/// The entry point of slugs. It loads the buildpack's profile before it runs a command.
pub(crate) const SLUG_INIT: &str = "/runner/init";
/// How long a copy waits for a volume's last job to exit: longer than open requests and the exit may take by default.
const VOLUME_WAIT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `POST /apps/A/jobs/:id/exec` and `exec-as`: a process type means its first job.
pub(crate) async fn exec(
    controller: Controller,
    caller: Caller,
    Path((app, reference)): Path<(String, String)>,
    request: Request,
) -> Result<Response> {
    let (app, jobs) = find_jobs(&controller, &app, &reference).await?;
    let (wanted, response, upgrading) = accept::<NewExec>(request).await?;
    if !wanted.script.is_empty() && !wanted.args.is_empty() {
        return Err(Error::field("script", "cannot be combined with args"));
    }
    let user = wanted.user.clone();
    let working_dir = wanted.working_dir.clone();
    let settings = RunSettings { user, working_dir, ..RunSettings::default() };
    settings.validate().map_err(|error| Error::invalid(error.to_string()))?;
    let Some(job) = jobs.first() else {
        let hint = |run: &str| format!("run the command in a new job with `flynn {run}`");
        return Err(not_running(&controller, &app, &reference, hint).await?);
    };
    let (host, running) = find_on_host(&controller, &caller, &app, job).await?;
    let is_slug = running.config.args.first().is_some_and(|program| program == SLUG_INIT);
    let newline = if wanted.tty { "\r\n" } else { "\n" };
    let notice = (jobs.len() > 1)
        .then(|| format!("Running in {}, one of {} jobs.{newline}", label(job), jobs.len()));
    let request = ExecRequest {
        args: command(&wanted, is_slug),
        env: wanted.env,
        tty: wanted.tty,
        height: wanted.tty_lines,
        width: wanted.tty_columns,
        user: wanted.user,
        working_dir: wanted.working_dir,
    };
    if !request.user.is_empty() {
        audit::note("user", &request.user);
    }
    super::note_command(&request.args);
    let connection = host.client.exec(&running.id, &request).await;
    let connection = connection.map_err(|error| from_host(&error, "cannot run the command"))?;
    tracing::info!(app = %app.name, job = %running.id, "running a command in a job");
    forward(&controller, &caller, upgrading, connection, notice);
    Ok(response)
}

pub fn command(wanted: &NewExec, is_slug: bool) -> Vec<String> {
    // Images may not have bash. Without arguments the host chooses a shell.
    let shell = if is_slug { "bash" } else { "/bin/sh" };
    let mut args = match wanted.script.as_str() {
        "" if is_slug && wanted.args.is_empty() => vec![shell.to_owned()],
        "" => wanted.args.clone(),
        script => [shell, "-c", script].map(str::to_owned).into(),
    };
    if is_slug && args.first().is_some_and(|program| program != SLUG_INIT) {
        args.insert(0, SLUG_INIT.to_owned());
    }
    args
}

/// `POST /apps/A/jobs/:id/copy`
pub(crate) async fn copy(
    controller: Controller,
    caller: Caller,
    Path((app, reference)): Path<(String, String)>,
    request: Request,
) -> Result<Response> {
    let (app, jobs) = find_jobs(&controller, &app, &reference).await?;
    let (NewCopy { direction, path }, response, upgrading) = accept(request).await?;
    if path.is_empty() || path.contains('\0') {
        return Err(Error::field("path", "must be a path in the job"));
    }
    audit::note("direction", direction);
    audit::note("path", &path);
    let program = match direction {
        CopyDirection::Download => host_api::DOWNLOAD_COMMAND,
        CopyDirection::Upload => host_api::UPLOAD_COMMAND,
    };
    let args = vec![program.to_owned(), path.clone()];
    match jobs.as_slice() {
        [] => {
            let attached = start_with_volume(&controller, &app, &reference, &path, args).await?;
            attached.relay(&controller, &caller, upgrading);
        }
        [job, _, ..] if job.process_type == reference => {
            let (count, example) = (jobs.len(), label(job));
            return Err(Error::invalid(format!(
                "{reference} has {count} jobs, each with its own files: name one of them, such as {example}"
            )));
        }
        [job, ..] => {
            let (host, running) = find_on_host(&controller, &caller, &app, job).await?;
            let request = ExecRequest { args, ..ExecRequest::default() };
            let connection = host.client.exec(&running.id, &request).await;
            let connection = connection.map_err(|error| from_host(&error, "cannot copy"))?;
            forward(&controller, &caller, upgrading, connection, None);
        }
    }
    tracing::info!(app = %app.name, job = reference, ?direction, "copying files");
    Ok(response)
}

async fn accept<T: DeserializeOwned>(mut request: Request) -> Result<(T, Response, Upgrading)> {
    let protocol = request.headers().get(UPGRADE).map(http::HeaderValue::as_bytes);
    if !protocol.is_some_and(|name| name.eq_ignore_ascii_case(UPGRADE_PROTOCOL.as_bytes())) {
        return Err(Error::invalid(format!(
            "the request needs the header Upgrade: {UPGRADE_PROTOCOL}"
        )));
    }
    let (response, upgrading) = accept_upgrade(&mut request, UPGRADE_PROTOCOL);
    let JsonBody(body) = JsonBody::<T>::from_request(request, &()).await?;
    Ok((body, response, upgrading))
}

/// The app, and its running jobs that have this ID, name or process type.
async fn find_jobs(controller: &Controller, app: &str, reference: &str) -> Result<(App, Vec<Job>)> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, app).await?;
    if app.is_system() {
        return Err(Error::invalid(format!(
            "cannot enter the jobs of {}: it is a system app. Use `flynn log` or `flynn-host doctor`",
            app.name
        )));
    }
    let jobs = store::jobs::running(&client, &store::apps::id(&app)?, reference).await?;
    Ok((app, jobs))
}

/// The job as its host has it. Its record is not trusted: it does not show the partition, and clients can write it.
async fn find_on_host(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    job: &Job,
) -> Result<(Host, host_api::Job)> {
    let (Some(id), Some(host)) = (&job.id, &job.host_id) else {
        return Err(ApiError::conflict(format!("job {} has not started yet", label(job))).into());
    };
    let host = find_host(controller, host).await?;
    let running = host.client.job(id).await;
    let running = running.map_err(|error| from_host(&error, "cannot find the job"))?.job;
    if running.meta(META_APP) != Some(store::apps::id(app)?.as_str()) {
        return Err(Error::NotFound);
    }
    // Builds and system jobs have credentials that are not the app's.
    if !matches!(running.partition.as_str(), "" | "user") {
        return Err(Error::invalid(format!("cannot enter job {id}: it is a build or system job")));
    }
    if let Some(release) = job.release.as_ref().filter(|_| !caller.is_cluster_admin()) {
        let release =
            store::releases::find_any(&controller.client().await?, release.as_str()).await?;
        if !release_lookup::belongs_to(&release, app) {
            caller.require_cluster_admin("entering a job that runs another app's release")?;
        }
    }
    audit::note("job", id);
    Ok((host, running))
}

/// Starts a job that runs `args` as the process type's user, with the volume that contains `path`. Of several
/// volumes, it is the one that the type's next job would get.
async fn start_with_volume(
    controller: &Controller,
    app: &App,
    process_type: &str,
    path: &str,
    args: Vec<String>,
) -> Result<Attached> {
    let client = controller.client().await?;
    let (app_id, release) =
        (store::apps::id(app)?, release_lookup::current_or_empty(&client, app).await?);
    let own = store::volumes::persistent(&client, Some(&app_id)).await?;
    let peers = store::volumes::shared::peers(&client, &app_id).await?;
    let shared = store::volumes::shared_of(&client, &peers).await?;
    let requests = release.processes.get(process_type).into_iter().flat_map(|it| &it.volumes);
    let shared = requests.filter_map(|request| {
        let volume = request.find_shared(&app_id, process_type, &shared)?;
        let binding = request.binding(volume.id.as_ref()?, true);
        (volume.state == Some(VolumeState::Created)).then_some((volume.host_id.clone()?, binding))
    });
    let own = own.iter().filter(|it| it.job_type == process_type && it.name.is_empty());
    let own = own.filter_map(|volume| {
        let request = VolumeReq { path: volume.path.clone(), ..VolumeReq::default() };
        Some((volume.host_id.clone()?, request.binding(volume.id.as_ref()?, false)))
    });
    let path = FilePath::new(path);
    let is_plain = !path.components().any(|part| part == Component::ParentDir);
    // Of nested volumes, the innermost has the path. Of equal ones, the last is chosen.
    let found = own.chain(shared).filter(|(_, it)| is_plain && path.starts_with(&it.target));
    let found = found.max_by_key(|(_, binding)| binding.target.len());
    let Some(((host, binding), release_id)) = found.zip(app.release.as_ref()) else {
        drop(client);
        let hint =
            |_: &str| "use an absolute path in one of its volumes (`flynn volume`)".to_owned();
        return Err(not_running(controller, app, process_type, hint).await?);
    };
    let artifacts = store::artifacts::of_release(&client, release_id.as_str()).await?;
    drop(client);
    let host = find_host(controller, &host).await?;
    let id = JobId::random(&host.id);
    let request = NewJob { args, disable_log: true, ..NewJob::default() };
    let invalid = |error| Error::invalid(format!("cannot copy: {error}"));
    let builder = JobBuilder::new(app, &release, &artifacts).map_err(invalid)?;
    let mut job = builder.one_off_job(id.clone(), &request, true).map_err(invalid)?;
    if let Ok(usual) = builder.formation_job(id, process_type, Vec::new()) {
        let usual = usual.config;
        (job.config.user, job.config.uid, job.config.gid) = (usual.user, usual.uid, usual.gid);
    }
    // As PID 1 the command would ignore the signals that stop it.
    job.config.env.remove("FLYNN_PID1");
    if !binding.shared {
        wait_until_unused(&host, &binding.volume).await?;
    }
    job.config.volumes.push(binding);
    let started = Attached::start(&host.client, &job, &request).await;
    started.map_err(|(NotStarted::Refused(error) | NotStarted::Failed(error))| error)
}

/// A host gives a volume to one job at a time, and after a scale to zero the last one may still be stopping.
async fn wait_until_unused(host: &Host, volume: &str) -> Result<()> {
    let (deadline, mut first) = (Instant::now() + VOLUME_WAIT, None);
    loop {
        let jobs = host.client.active_jobs().await;
        let jobs = jobs.map_err(|error| from_host(&error, "cannot copy"))?;
        let user = jobs.into_iter().find(|(_, active)| {
            active.job.config.volumes.iter().any(|binding| binding.volume == volume)
        });
        let Some((id, _)) = user else { return Ok(()) };
        if *first.get_or_insert_with(|| id.clone()) != id {
            let text = format!("cannot copy: job {id} has just started with the volume. Try again");
            return Err(ApiError::conflict(text).into());
        }
        if Instant::now() >= deadline {
            let text = format!(
                "cannot copy: job {id} still uses the volume. Try again when it has exited"
            );
            return Err(ApiError::conflict(text).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The error for a reference without a running job. `alternative` is for a process type that exists, and gets the
/// command that starts a one-off job.
async fn not_running(
    controller: &Controller,
    app: &App,
    reference: &str,
    alternative: impl FnOnce(&str) -> String,
) -> Result<Error> {
    let types = match &app.release {
        Some(id) => {
            store::releases::find(&controller.client().await?, id.as_str()).await?.processes
        }
        None => Default::default(),
    };
    let id = store::apps::id(app)?;
    let policies = store::scaling::processes(&controller.client().await?, Some(&id)).await?;
    let is_asleep = policies.iter().any(|it| it.name == reference && it.is_asleep());
    let service = store::compose::service_of(&controller.client().await?, &id).await?;
    let alternative = match &service {
        Some((name, _)) => alternative(&format!("compose run {name}")),
        None => alternative("run"),
    };
    Ok(Error::invalid(if is_asleep {
        format!("{reference} is sleeping: wake it with a request to the app, or {alternative}")
    } else if types.contains_key(reference) {
        match service {
            Some((name, true)) => {
                format!("service {name} runs once, and has no running job: {alternative}")
            }
            Some((name, false)) => format!(
                "service {name} has no running job: start it with `flynn compose up {name}`, or {alternative}"
            ),
            None => format!(
                "no {reference} job is running: start one with `flynn scale {reference}=1`, or {alternative}"
            ),
        }
    } else {
        format!("{} has no running job or process type {reference:?}: see `flynn ps`", app.name)
    }))
}

fn label(job: &Job) -> String {
    let id = || job.uuid.as_ref().map(ToString::to_string).unwrap_or_default();
    if job.name.is_empty() { id() } else { job.name.clone() }
}

/// Connects the client with the host until either leaves or the caller loses access. The host kills the command when
/// its connection is closed. The client gets `notice` on stderr first.
fn forward(
    controller: &Controller,
    caller: &Caller,
    client: Upgrading,
    mut host: Upgraded,
    notice: Option<String>,
) {
    let revoked = caller.revoked(controller);
    controller.tasks().spawn_until_stop("exec", async move {
        let forwarded = async {
            let mut client = client.connection().await?;
            if let Some(notice) = notice {
                client
                    .write_all(&ServerFrame::Data(Stream::Stderr, notice.into()).encode())
                    .await?;
            }
            tokio::io::copy_bidirectional_with_sizes(&mut client, &mut host, 64 << 10, 64 << 10)
                .await
        };
        tokio::select! {
            result = forwarded => if let Err(error) = result {
                tracing::debug!(%error, "the connection of a command broke");
            },
            () = revoked => tracing::info!("ending a command, because its client has lost access"),
        }
    });
}
