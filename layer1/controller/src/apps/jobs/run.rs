//! Starts one-off jobs, by the scheduler's placement rules, on the next host when one refuses, attached if
//! requested. The scheduler records a job once it learns of it from the host.

use axum::extract::{FromRequest as _, Path, Request};
use axum::response::{IntoResponse, Response};
use controller_api::{
    App, Artifact, Job, JobBuilder, JobUuid, META_APP, META_RELEASE, NewJob, Partition, Release,
    write_only,
};
use host_api::{HostClient, VolumeBinding, VolumeInfo};
use http::header::UPGRADE;
use kit_http::{ApiError, Json, accept_upgrade};
use kit_ids::{ArtifactId, JobId};
use kit_pg::GenericClient;
use kit_units::{Bytes, Millicpu};
use serde_json::Value;

use crate::apps::host_call::{NotStarted, add, from_host};
use crate::apps::jobs::attached::{Attached, LocalClient};
use crate::apps::jobs::{host_caches, shared_volumes};
use crate::apps::release_authorization::Starter;
use crate::apps::{fields, quotas, release_authorization, release_lookup, sizes, variables};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{check, removed_fields};
use crate::state::Controller;
use crate::state::hosts::Host;
use crate::store;

/// `POST /apps/A/jobs`
pub(crate) async fn run(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    mut request: Request,
) -> Result<Response> {
    let upgrade = request.headers().get(UPGRADE).is_some_and(|value| {
        value.as_bytes().eq_ignore_ascii_case(host_api::UPGRADE_PROTOCOL.as_bytes())
    });
    let switching = upgrade.then(|| accept_upgrade(&mut request, host_api::UPGRADE_PROTOCOL));
    let Json(mut body) = Json::<Value>::from_request(request, &()).await?;
    release_lookup::resolve_member(&controller, &app, &mut body).await?;
    let new_job = read(body)?;
    let spec = JobSpec::find(&controller, &caller, &app, new_job).await?;
    let (job, attached) = place(&controller, &spec, switching.is_some()).await?;
    let Some(((response, upgrading), attached)) = switching.zip(attached) else {
        return detached(&job, &spec);
    };
    attached.relay(&controller, &caller, upgrading);
    Ok(response)
}

/// Starts a job whose output the controller itself reads. The job has the rights and the audit entry of a component's.
pub(crate) async fn attach_as_platform(
    controller: &Controller,
    app: &App,
    request: NewJob,
) -> Result<LocalClient> {
    let id = store::apps::id(app)?;
    let start = async {
        let spec = JobSpec::find(controller, &Caller::platform(), id.as_str(), request).await?;
        let (_, attached) = place(controller, &spec, true).await?;
        Ok(attached.ok_or_else(ApiError::unknown)?.into_local(controller))
    };
    let request = format!("POST /apps/{}/jobs", app.name);
    audit::as_platform(controller, &request, "Run a one-off job", app, start).await
}

/// Starts the job on the best host, and on the next one while hosts refuse it.
async fn place(
    controller: &Controller,
    spec: &JobSpec,
    attach: bool,
) -> Result<(host_api::Job, Option<Attached>)> {
    let mut hosts = controller.hosts().candidates().await?;
    let volumes =
        shared_volumes::for_one_off(controller.pool(), controller.hosts(), spec, &mut hosts)
            .await?;
    let mut candidates =
        hosts.iter().map(|(id, (_, candidate))| (id.clone(), candidate.clone())).collect();
    let preferred = host_caches::last_host(controller, spec).await?;
    let mut refusal = None;
    loop {
        let process = spec.process()?;
        let chosen = host_caches::choose(preferred.as_ref(), &candidates, &process)
            .map_or_else(|| placement::choose(&candidates, &process), Ok);
        let (id, (host, _)) = match chosen.map(|id| hosts.get_key_value(&id)) {
            Ok(Some(host)) => host,
            Ok(None) => return Err(ApiError::unknown().into()),
            Err(why) => {
                let full = || ApiError::service_unavailable(format!("schedule failed: {why}"));
                return Err(refusal.unwrap_or_else(|| full().into()));
            }
        };
        let mut job = spec.build(JobId::random(id), attach)?;
        job.config.volumes.extend(volumes.clone());
        let reservation =
            quotas::reserve_job(controller.pool(), &spec.app, &spec.release, &spec.request, &job)
                .await?;
        match start(host, job, spec, attach).await {
            Ok((job, attached)) => {
                audit::note("job", &job.id);
                super::note_command(&job.config.args);
                return Ok((job, attached));
            }
            Err(NotStarted::Failed(error)) => return Err(error),
            Err(NotStarted::Refused(error)) => {
                tracing::info!(app = %spec.app.name, host = %id, ?error, "host refused a job");
                quotas::cancel_job(controller.pool(), reservation).await;
                candidates.remove(id);
                refusal = Some(error);
            }
        }
    }
}

async fn start(
    host: &Host,
    mut job: host_api::Job,
    spec: &JobSpec,
    attach: bool,
) -> Result<(host_api::Job, Option<Attached>), NotStarted> {
    let mut volume = None;
    if spec.request.data {
        let created = data_volume(&host.client, spec, &job).await.map_err(NotStarted::Refused)?;
        volume = Some(created.volume.clone());
        job.config.volumes.push(created);
    }
    let started = if attach {
        Attached::start(&host.client, &job, &spec.request).await.map(Some)
    } else {
        add(&host.client, &job).await.map(|()| None)
    };
    let unused = volume.filter(|_| matches!(started, Err(NotStarted::Refused(_))));
    if let Some(volume) = unused
        && let Err(error) = host.client.destroy_volume(&volume).await
    {
        tracing::warn!(host = %host.id, volume, %error, "cannot destroy the volume of a refused job");
    }
    Ok((job, started?))
}

/// Everything a job is built from.
pub(crate) struct JobSpec {
    pub(crate) app: App,
    pub(crate) release: Release,
    pub(crate) artifacts: Vec<Artifact>,
    pub(crate) request: NewJob,
    /// The app's write-only values, for the placeholders in the job's variables.
    values: write_only::Values,
    /// The paths of unshared volumes at which the job may write temporary files.
    pub(super) temporary_paths: Vec<String>,
}

impl JobSpec {
    /// Fails unless `starter` may run the release in the app.
    pub(crate) async fn new(
        db: &impl GenericClient,
        starter: Starter<'_>,
        app: App,
        release: Release,
        artifacts: Vec<Artifact>,
        request: NewJob,
    ) -> Result<Self> {
        release_authorization::authorize(db, starter, &app, &release).await?;
        let values = variables::write_only::for_job(db, &app, &release, &request).await?;
        let mut temporary_paths = Vec::new();
        if release.undecided_volumes().next().is_some() {
            let id = store::apps::id(&app)?;
            temporary_paths = store::volumes::shared::temporary_paths(db, &id).await?;
        }
        Ok(Self { app, release, artifacts, request, values, temporary_paths })
    }

    pub(crate) async fn find(
        controller: &Controller,
        caller: &Caller,
        app: &str,
        request: NewJob,
    ) -> Result<Self> {
        sizes::job(caller, &request)?;
        let client = controller.client().await?;
        let app = store::apps::find(&client, app).await?;
        let release = request.release.as_ref().map_or("", |id| id.as_str());
        let release = store::releases::find(&client, release).await?;
        let release = if caller.is_cluster_admin() {
            release
        } else {
            let release = Self::usable_part(&client, &app, release).await?;
            fields::job(caller, &request, &release)?;
            let id = store::apps::id(&app)?;
            for artifact in &request.artifacts {
                if !store::artifacts::is_usable_by(&client, &id, artifact).await? {
                    return Err(missing_artifact(artifact));
                }
            }
            release
        };
        // Database consoles run in an app, but with the release of a system app.
        if store::hold::is_held(&client).await? {
            let owner = release.app_id.as_ref().map_or("", |id| id.as_str());
            let owner = optional(store::apps::find(&client, owner).await)?;
            crate::apps::hold::refuse_for(&client, owner.as_ref().unwrap_or(&app), "run a job of")
                .await?;
        }
        let id = release.id.as_ref().map_or("", |id| id.as_str());
        let artifacts = Self::artifacts(&client, &request, id).await?;
        if artifacts.is_empty() {
            return Err(Error::field("release.ArtifactIDs", "cannot be empty"));
        }
        crate::apps::architecture::check_artifacts(&artifacts)?;
        Self::new(&client, Starter::Caller(caller), app, release, artifacts, request).await
    }

    /// What the app's deployers may run of a release: all of their own, and the image of a database's.
    async fn usable_part(db: &impl GenericClient, app: &App, release: Release) -> Result<Release> {
        if release_lookup::belongs_to(&release, app) {
            return Ok(release);
        }
        let owner = release.app_id.as_ref().map_or("", |id| id.as_str());
        let owner = optional(store::apps::find(db, owner).await)?;
        owner.filter(release_lookup::has_console_image).ok_or(Error::NotFound)?;
        Ok(release_lookup::image_only(release))
    }

    pub(crate) async fn artifacts(
        db: &impl GenericClient,
        request: &NewJob,
        release: &str,
    ) -> Result<Vec<Artifact>> {
        if request.artifacts.is_empty() {
            return store::artifacts::of_release(db, release).await;
        }
        let mut found = Vec::with_capacity(request.artifacts.len());
        for id in &request.artifacts {
            found.push(
                store::artifacts::find(db, id)
                    .await
                    .map_err(|error| error.if_not_found(missing_artifact(id)))?,
            );
        }
        Ok(found)
    }

    /// The resources that the job needs, in the form of `placement`.
    pub(crate) fn process(&self) -> Result<placement::Process> {
        let any: kit_ids::HostId = "any".parse().map_err(|error| Error::internal(&error))?;
        let (memory, cpu) =
            controller_api::reserved(&self.build(JobId::random(&any), false)?.resources);
        let reservation = placement::Reservation { memory: Bytes(memory), cpu: Millicpu(cpu) };
        Ok(placement::Process { reservation, ..placement::Process::default() })
    }

    pub(crate) fn build(&self, id: JobId, attached: bool) -> Result<host_api::Job> {
        let built = JobBuilder::new(&self.app, &self.release, &self.artifacts)
            .and_then(|builder| builder.one_off_job(id, &self.request, attached));
        let mut job = built.map_err(|error| Error::invalid(error.to_string()))?;
        job.config.read_only_paths = shared_volumes::read_only_paths(self);
        write_only::fill(&mut job.config.env, &self.values)
            .map_err(|error| Error::invalid(error.to_string()))?;
        Ok(job)
    }
}

fn missing_artifact(id: &ArtifactId) -> Error {
    Error::field("artifacts", format!("{id} does not exist"))
}

pub(crate) fn read(body: Value) -> Result<NewJob> {
    let body = check::object(body)?;
    check::required(&body, "release")?;
    removed_fields::job(&body)?;
    let partitions = check::names(Partition::ALL, Partition::as_str);
    check::one_of(&body, "partition", &partitions)?;
    let request: NewJob = check::read(body)?;
    timetable::check_limits(request.time_limit, 0)
        .map_err(|error| Error::invalid(error.to_string()))?;
    Ok(request)
}

fn detached(job: &host_api::Job, spec: &JobSpec) -> Result<Response> {
    let uuid = JobUuid::try_from(&job.id).map_err(|error| Error::internal(&error))?;
    Ok(Json(Job {
        id: Some(job.id.clone()),
        uuid: Some(uuid),
        host_id: job.id.host_part().parse().ok(),
        release: spec.release.id.clone(),
        args: job.config.args.clone(),
        ..Job::default()
    })
    .into_response())
}

/// Creates the volume for a job with `data`; it is deleted with the job.
async fn data_volume(
    host: &HostClient,
    spec: &JobSpec,
    job: &host_api::Job,
) -> Result<VolumeBinding> {
    let meta = [META_APP, META_RELEASE]
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), job.meta(key)?.to_owned())));
    let info =
        VolumeInfo { kind: "data".to_owned(), meta: meta.collect(), ..VolumeInfo::default() };
    let created = host.create_volume("default", &info).await;
    let created = created.map_err(|error| from_host(&error, "cannot create the volume"))?;
    tracing::debug!(app = %spec.app.name, volume = %created.id, "volume for a one-off job");
    Ok(VolumeBinding {
        target: "/data".to_owned(),
        volume: created.id,
        writeable: true,
        delete_on_stop: true,
        shared: false,
    })
}
