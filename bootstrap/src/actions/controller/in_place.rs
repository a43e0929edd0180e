//! Replaces the jobs that the controller needs for a deployment: discoverd, and a database without enough replicas.
//!
//! The scheduler ignores the app meanwhile. Each job in turn is stopped, and a job of the new release starts with its
//! volume. If that job fails, all are rolled back. The old job is stored in the record while it is replaced, so that
//! the next run can start it without the controller. For runs on other hosts, its id is stored in discoverd.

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
use super::POLL_INTERVAL;
use crate::cluster::Host;
use crate::coordination::{self, ReplacedJob};

/// The entry of the record with the job that is being replaced.
const REPLACED_JOB: &str = "replaced-job";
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
    let failed = || call(format!("deploying {name}"));
    let (Some(old_id), Some(new_id)) = (&current.id, &next.id) else {
        return Err(ActionError::NotRun("release"));
    };
    let app = client.app(name).await.map_err(failed())?;
    let builder = JobBuilder::new(&app, next, artifacts)?;
    let old_jobs = jobs_with_data(name, context).await?;
    client.create_release(next).await.map_err(failed())?;
    let mut meta = app.meta.clone();
    meta.insert(META_SYSTEM_UPDATING.to_owned(), "true".to_owned());
    client.set_app_meta(name, &meta).await.map_err(failed())?;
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
        client.formation(name, old_id).await.map_err(failed())?;
    let formation = Formation { processes, tags, ..Formation::default() };
    client.put_formation(name, new_id, &formation).await.map_err(failed())?;
    client.set_app_release(name, new_id).await.map_err(failed())?;
    finish(name, client).await
}

/// Hands an app back to the scheduler, with only the formation of its current release.
pub(super) async fn finish(name: &str, client: &Client) -> Result<(), ActionError> {
    let failed = || call(format!("finishing the update of {name}"));
    let mut app = client.app(name).await.map_err(failed())?;
    if app.meta.remove(META_SYSTEM_UPDATING).is_none() {
        return Ok(());
    }
    let formations = client.formations(name).await.map_err(failed())?;
    let others = formations.into_iter().filter(|formation| formation.release != app.release);
    for release in others.filter_map(|formation| formation.release) {
        client.put_formation(name, &release, &Formation::default()).await.map_err(failed())?;
    }
    client.set_app_meta(name, &app.meta).await.map(drop).map_err(failed())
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
                    let local = context.record.data::<OldJob>(REPLACED_JOB)?;
                    if local.is_some_and(|old| old.job.id == id) {
                        recover_local(context).await?;
                    }
                }
                Err(error) => return Err(reading()(error)),
            }
        }
        coordination::set_replaced_job(context.hosts, None).await?;
    }
    Ok(context.record.store(REPLACED_JOB, &())?)
}

/// [`recover`] from the local record, which works without discoverd.
pub(crate) async fn recover_local(context: &mut Context<'_>) -> Result<(), ActionError> {
    let Some(old) = context.record.data::<OldJob>(REPLACED_JOB)? else { return Ok(()) };
    old.start(old.job.clone(), context).await?;
    Ok(context.record.store(REPLACED_JOB, &())?)
}

async fn jobs_with_data(app: &str, context: &Context<'_>) -> Result<Vec<OldJob>, ActionError> {
    let discoverd = context.discoverd().await?.ok_or(ActionError::NotRun("discoverd"))?;
    let mut found = Vec::new();
    for host in discoverd.instances(wait_hosts::SERVICE).await? {
        let failed = || call(format!("listing the jobs of host {}", host.addr));
        let client = HostClient::new(&format!("http://{}", host.addr)).map_err(failed())?;
        for ActiveJob { job, .. } in client.active_jobs().await.map_err(failed())?.into_values() {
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

    /// Replaces this job with `job` of `release`, and waits until the platform is healthy.
    async fn replace(
        &self,
        job: Job,
        release: &Release,
        client: &Client,
        context: &mut Context<'_>,
    ) -> Result<(), ActionError> {
        context.record.store(REPLACED_JOB, self)?;
        let (host, id) = self.start(job, context).await?;
        let process = release.processes.get(self.process_type());
        let service = process.map_or("", |process| &process.service);
        let limit = context.options.wait_timeout;
        let (started, mut works_since) = (Instant::now(), None);
        loop {
            let active = host.client.job(&id).await.map_err(call(format!("reading job {id}")))?;
            if active.status.has_ended() {
                let (job, process) = (id.to_string(), service.to_owned());
                return Err(ActionError::JobEnded { job, process, reason: reason(&active) });
            }
            let checked =
                timeout(CHECK_TIMEOUT, check((&host, &id), service, client, context)).await;
            match checked.unwrap_or_else(|_| Err("no response".to_owned())) {
                Ok(()) if works_since.get_or_insert_with(Instant::now).elapsed() >= STABLE => {
                    coordination::set_replaced_job(context.hosts, None).await?;
                    return Ok(context.record.store(REPLACED_JOB, &())?);
                }
                Ok(()) => {}
                Err(last) if started.elapsed() > limit => {
                    let (what, seconds) = (format!("job {id}"), limit.as_secs());
                    return Err(ActionError::TimedOut { what, seconds, last });
                }
                Err(_) => works_since = None,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts `job` under a new id, once this one's volumes are free.
    async fn start(
        &self,
        mut job: Job,
        context: &Context<'_>,
    ) -> Result<(Host, JobId), ActionError> {
        let failed = || call(format!("querying host {}", self.host));
        let client = HostClient::new(&format!("http://{}", self.host)).map_err(failed())?;
        let status = client.status().await.map_err(failed())?;
        let host =
            Host { id: status.id, ip: String::new(), client, architecture: status.architecture };
        self.free_volumes(&host.client).await?;
        job.id = JobId::random(&host.id);
        job.config.env.insert(JOB_ID.to_owned(), job.id.to_string());
        add(&job, &host, context.options.job_timeout).await?;
        Ok((host, job.id))
    }

    /// Stops every job that uses this one's volumes, or that its host would restart with them.
    async fn free_volumes(&self, host: &HostClient) -> Result<(), ActionError> {
        let (started, mut last) = (Instant::now(), "it is still running".to_owned());
        while started.elapsed() < STOP_TIMEOUT {
            let mut jobs =
                host.jobs().await.map_err(call(format!("querying host {}", self.host)))?;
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
            sleep(POLL_INTERVAL / 10).await;
        }
        let what = format!("job {} to stop", self.job.id);
        Err(ActionError::TimedOut { what, seconds: STOP_TIMEOUT.as_secs(), last })
    }
}

/// Checks that the job is registered, and that the controller is reachable and can query its database.
async fn check(
    (host, job): (&Host, &JobId),
    service: &str,
    client: &Client,
    context: &Context<'_>,
) -> Result<(), String> {
    let discoverd = context.discoverd().await.map_err(|error| with_causes(&error))?;
    let instances = discoverd.ok_or("the host has no discoverd address")?.instances(service).await;
    let instances = instances.map_err(|error| with_causes(&error))?;
    // A job of discoverd registers with its host.
    let own = host.client.status().await.map_err(|error| with_causes(&error))?.discoverd;
    let registered = instances.iter().filter_map(|found| found.meta.get(JOB_ID));
    if !registered.chain(own.iter().map(|own| &own.job_id)).any(|id| id == job.as_str()) {
        return Err(format!("it is not registered as {service}"));
    }
    client.providers().await.map(drop).map_err(|error| with_causes(&error))
}

#[cfg(test)]
mod tests {
    use kit_tasks::Tasks;
    use serde_json::json;

    use super::*;
    use crate::options::Options;
    use crate::record::Record;
    use crate::test_host::TestHost;

    #[tokio::test]
    async fn killed_replacement_is_recovered_from_another_host() {
        // discoverd's port is fixed, so this test has a loopback address of its own.
        const ADDR: &str = "127.0.27.1:1111";
        let tasks = Tasks::root("test");
        let (mock, host) = TestHost::start(&tasks, "host1", ADDR).await;
        let (dir, hosts) = (tempfile::tempdir().unwrap(), &[host]);
        let (options, record) = (&Options::new(dir.path()), &mut Record::open(dir.path()).unwrap());
        let mut context = Context { step: "test", hosts, options, record, backup: None };
        let job = |version: &str| -> Job {
            let config = json!({"args": [version], "volumes": [{"volume": "data"}]});
            serde_json::from_value(json!({"id": JobId::random(&hosts[0].id), "config": config}))
                .unwrap()
        };
        let running = || -> Vec<Job> {
            let jobs = mock.lock().jobs.clone().into_values();
            jobs.filter(|active| !active.status.has_ended()).map(|active| active.job).collect()
        };
        let old = OldJob { host: ADDR.to_owned(), job: job("old") };
        hosts[0].client.add_job(&old.job).await.unwrap();

        // The killed run left nothing in this host's record.
        for new_job_was_started in [false, true] {
            old.announce(&context).await.unwrap();
            old.free_volumes(&hosts[0].client).await.unwrap();
            if new_job_was_started {
                old.start(job("new"), &context).await.unwrap();
            }
            recover(&mut context).await.unwrap();
            let recovered = running();
            assert_eq!(recovered.len(), 1);
            assert_eq!(recovered[0].config.args, ["old"]);
            assert_eq!(recovered[0].config.volumes, old.job.config.volumes);
            assert_eq!(recovered[0].config.env[JOB_ID], recovered[0].id.as_str());

            recover(&mut context).await.unwrap();
            assert_eq!(running(), recovered, "a second run must not restart the job");
        }
    }
}
