//! Replaces the jobs that the controller needs for a deployment: discoverd, and a database without enough replicas.
//!
//! The scheduler leaves the app alone meanwhile. One job after the other is stopped, and a job of the new release
//! starts with its volume. When that one does not work, all get their old release back. The old job is in the record
//! while it is replaced, so that the next run can start it without the controller. For runs on other hosts, its id is
//! in discoverd.

use std::time::Duration;

use controller_api::{
    Artifact, Client, Formation, JobBuilder, META_APP_NAME, META_SYSTEM_UPDATING, META_TYPE,
    Release,
};
use host_api::{ActiveJob, HostClient, Job};
use kit_diagnostics::with_causes;
use kit_ids::JobId;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::super::run_app::{add, reason};
use super::super::{ActionError, Context, call, wait_hosts};
use super::PAUSE;
use crate::cluster::Host;
use crate::coordination::{self, ReplacedJob};

/// The entry of the record with the job that is being replaced.
const UNDER_WAY: &str = "replaced-job";
/// The variable of a job, and the metadata of its instances, with its id.
const JOB_ID: &str = "FLYNN_JOB_ID";
/// How long a new job must work before the next one is stopped.
const STABLE: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A database has five minutes to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(360);

/// A job with data, as it ran before the update.
#[derive(Debug, Serialize, Deserialize)]
struct OldJob {
    /// The address of its host's API.
    host: String,
    job: Job,
}

/// Makes `next` the release of the app. Jobs without data are left to the scheduler.
pub(super) async fn deploy(
    name: &str,
    (current, next): (&Release, &Release),
    artifacts: &[Artifact],
    client: &Client,
    context: &mut Context<'_>,
) -> Result<(), ActionError> {
    let asking = || call(format!("deploying {name}"));
    let (Some(old_id), Some(new_id)) = (&current.id, &next.id) else {
        return Err(ActionError::NotRun("release"));
    };
    let app = client.app(name).await.map_err(asking())?;
    let builder = JobBuilder::new(&app, next, artifacts)?;
    let old_jobs = jobs_with_data(name, context).await?;
    client.create_release(next).await.map_err(asking())?;
    let mut meta = app.meta.clone();
    meta.insert(META_SYSTEM_UPDATING.to_owned(), "true".to_owned());
    client.set_app_meta(name, &meta).await.map_err(asking())?;
    for (at, old) in old_jobs.iter().enumerate() {
        let volumes = old.job.config.volumes.clone();
        let job = builder.formation_job(old.job.id.clone(), old.process_type(), volumes)?;
        old.announce(context).await?;
        let Err(error) = old.replace(job, next, client, context).await else { continue };
        old.replace(old.job.clone(), current, client, context).await?;
        for old in old_jobs[..at].iter().rev() {
            old.announce(context).await?;
            old.replace(old.job.clone(), current, client, context).await?;
        }
        finish(name, client).await?;
        return Err(ActionError::RolledBack { app: name.to_owned(), reason: with_causes(&error) });
    }
    let Formation { processes, tags, .. } =
        client.formation(name, old_id).await.map_err(asking())?;
    let formation = Formation { processes, tags, ..Formation::default() };
    client.put_formation(name, new_id, &formation).await.map_err(asking())?;
    client.set_app_release(name, new_id).await.map_err(asking())?;
    finish(name, client).await
}

/// Returns an app to the scheduler, with the formation of its current release only.
pub(super) async fn finish(name: &str, client: &Client) -> Result<(), ActionError> {
    let asking = || call(format!("finishing the update of {name}"));
    let mut app = client.app(name).await.map_err(asking())?;
    if app.meta.remove(META_SYSTEM_UPDATING).is_none() {
        return Ok(());
    }
    let formations = client.formations(name).await.map_err(asking())?;
    let others = formations.into_iter().filter(|formation| formation.release != app.release);
    for release in others.filter_map(|formation| formation.release) {
        client.put_formation(name, &release, &Formation::default()).await.map_err(asking())?;
    }
    client.set_app_meta(name, &app.meta).await.map(drop).map_err(asking())
}

/// Starts the old job again if a run on any host was interrupted while it replaced one.
pub(crate) async fn recover(context: &mut Context<'_>) -> Result<(), ActionError> {
    let Some(replaced) = coordination::replaced_job(context.hosts).await? else {
        return recover_local(context).await;
    };
    if let Some(ReplacedJob { host, id }) = replaced {
        let reading = || call(format!("reading job {id} from host {host}"));
        let url = format!("http://{host}");
        let is_online = context.hosts.iter().any(|online| online.id.as_str() == id.host_part());
        if is_online {
            match HostClient::new(&url).map_err(reading())?.job(&id).await {
                Ok(ActiveJob { job, .. }) => {
                    let old = OldJob { host: host.clone(), job };
                    old.start(old.job.clone(), context).await?;
                }
                // Hosts remove old jobs from their list; the local record may still have it.
                Err(error) if error.is_not_found() => {
                    let local = context.record.data::<OldJob>(UNDER_WAY)?;
                    if local.is_some_and(|old| old.job.id == id) {
                        recover_local(context).await?;
                    }
                }
                Err(error) => return Err(reading()(error)),
            }
        }
        coordination::set_replaced_job(context.hosts, None).await?;
    }
    Ok(context.record.keep(UNDER_WAY, &())?)
}

/// [`recover`] from the local record, which works without discoverd.
pub(crate) async fn recover_local(context: &mut Context<'_>) -> Result<(), ActionError> {
    let Some(old) = context.record.data::<OldJob>(UNDER_WAY)? else { return Ok(()) };
    old.start(old.job.clone(), context).await?;
    Ok(context.record.keep(UNDER_WAY, &())?)
}

async fn jobs_with_data(app: &str, context: &Context<'_>) -> Result<Vec<OldJob>, ActionError> {
    let discoverd = context.discoverd().await?.ok_or(ActionError::NotRun("discoverd"))?;
    let mut found = Vec::new();
    for host in discoverd.instances(wait_hosts::SERVICE).await? {
        let asking = || call(format!("listing the jobs of host {}", host.addr));
        let client = HostClient::new(&format!("http://{}", host.addr)).map_err(asking())?;
        for ActiveJob { job, .. } in client.active_jobs().await.map_err(asking())?.into_values() {
            let has_data = job.config.volumes.iter().any(|volume| !volume.delete_on_stop);
            if has_data && job.resurrect && job.meta(META_APP_NAME) == Some(app) {
                found.push(OldJob { host: host.addr.clone(), job });
            }
        }
    }
    Ok(found)
}

impl OldJob {
    fn process_type(&self) -> &str {
        self.job.meta(META_TYPE).unwrap_or_default()
    }

    /// Tells later runs on other hosts that this job is about to be replaced.
    async fn announce(&self, context: &Context<'_>) -> Result<(), ActionError> {
        let job = ReplacedJob { host: self.host.clone(), id: self.job.id.clone() };
        coordination::set_replaced_job(context.hosts, Some(job)).await
    }

    /// Runs `job`, which is of `release`, in this one's place, and waits until the platform works with it.
    async fn replace(
        &self,
        job: Job,
        release: &Release,
        client: &Client,
        context: &mut Context<'_>,
    ) -> Result<(), ActionError> {
        context.record.keep(UNDER_WAY, self)?;
        let (host, id) = self.start(job, context).await?;
        let process = release.processes.get(self.process_type());
        let service = process.map_or("", |process| &process.service);
        let within = context.options.wait_timeout;
        let (started, mut works_since) = (Instant::now(), None);
        loop {
            let active =
                host.client.job(&id).await.map_err(call(format!("asking for job {id}")))?;
            if active.status.has_ended() {
                let (job, process) = (id.to_string(), service.to_owned());
                return Err(ActionError::JobEnded { job, process, reason: reason(&active) });
            }
            let checked =
                timeout(CHECK_TIMEOUT, check((&host, &id), service, client, context)).await;
            match checked.unwrap_or_else(|_| Err("no answer".to_owned())) {
                Ok(()) if works_since.get_or_insert_with(Instant::now).elapsed() >= STABLE => {
                    coordination::set_replaced_job(context.hosts, None).await?;
                    return Ok(context.record.keep(UNDER_WAY, &())?);
                }
                Ok(()) => {}
                Err(last) if started.elapsed() > within => {
                    let (what, seconds) = (format!("job {id}"), within.as_secs());
                    return Err(ActionError::TimedOut { what, seconds, last });
                }
                Err(_) => works_since = None,
            }
            sleep(PAUSE).await;
        }
    }

    /// Starts `job` under a new id, once this one's volumes are free.
    async fn start(
        &self,
        mut job: Job,
        context: &Context<'_>,
    ) -> Result<(Host, JobId), ActionError> {
        let asking = || call(format!("asking host {}", self.host));
        let client = HostClient::new(&format!("http://{}", self.host)).map_err(asking())?;
        let id = client.status().await.map_err(asking())?.id;
        let host = Host { id, ip: String::new(), client };
        self.free_volumes(&host.client).await?;
        job.id = JobId::random(&host.id);
        job.config.env.insert(JOB_ID.to_owned(), job.id.to_string());
        add(&job, &host, context.options.job_timeout).await?;
        Ok((host, job.id))
    }

    /// Stops every job that uses this one's volumes, or that its host would restart with them.
    async fn free_volumes(&self, host: &HostClient) -> Result<(), ActionError> {
        let (started, mut last) = (Instant::now(), "it does not end".to_owned());
        while started.elapsed() < STOP_TIMEOUT {
            let mut jobs = host.jobs().await.map_err(call(format!("asking host {}", self.host)))?;
            jobs.retain(|_, active| {
                let is_over = active.status.has_ended() && active.force_stop;
                active.job.config.volumes == self.job.config.volumes && !is_over
            });
            if jobs.is_empty() {
                return Ok(());
            }
            for id in jobs.keys() {
                match host.stop_job(id).await {
                    Err(error) if !error.is_conflict() => last = with_causes(&error),
                    Ok(()) | Err(_) => {}
                }
            }
            sleep(PAUSE / 10).await;
        }
        let what = format!("the end of job {}", self.job.id);
        Err(ActionError::TimedOut { what, seconds: STOP_TIMEOUT.as_secs(), last })
    }
}

/// The job is registered, and the controller is found and reads its database.
async fn check(
    (host, job): (&Host, &JobId),
    service: &str,
    client: &Client,
    context: &Context<'_>,
) -> Result<(), String> {
    let discoverd = context.discoverd().await.map_err(|error| with_causes(&error))?;
    let instances = discoverd.ok_or("the host knows no discoverd")?.instances(service).await;
    let instances = instances.map_err(|error| with_causes(&error))?;
    // A job of discoverd registers with its host.
    let own = host.client.status().await.map_err(|error| with_causes(&error))?.discoverd;
    let registered = instances.iter().filter_map(|found| found.meta.get(JOB_ID));
    if !registered.chain(own.iter().map(|own| &own.job_id)).any(|id| id == job.as_str()) {
        return Err(format!("it is not registered as {service}"));
    }
    client.providers().await.map(drop).map_err(|error| with_causes(&error))
}
