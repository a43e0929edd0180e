//! The real cluster: HTTP to controller, discoverd and hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use controller_api::{
    Client, DatabaseCluster, Job, ScaleRequest, SchedulerChange, SchedulerTurn, Volume,
};
use discoverd_api::ServiceMeta;
use host_api::{ChangedJobs, HostClient, VolumeInfo};
use kit_http::{ClientError, ErrorCode};
use kit_ids::{AppId, HostId, JobId, VolumeId};
use kit_tasks::Tasks;
use kit_units::{Bytes, Millicpu};
use parking_lot::Mutex;
use placement::{FormationKey, Reservation};

use crate::cluster::{
    Cluster, DrainTimeouts, DurableState, HostInfo, Lookup, NotAdded, SavedHost, SavedOrder,
    Traffic, Unavailable, VolumeCreation,
};
use crate::routers::Routers;

/// The service in which all schedulers register. Its metadata holds the saved hosts.
pub(crate) const SERVICE: &str = "controller-scheduler";
/// The instance metadata in which a supervisor writes its job's id.
const META_JOB: &str = "FLYNN_JOB_ID";
/// Timeout for calls that a host answers from memory.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for a host's list of jobs, which contains the variables of each job.
const MAX_HOST_RESPONSE: usize = 256 << 20;
/// The capacity assumed for a host that does not report any; it refuses what does not fit.
const UNKNOWN_CAPACITY: Reservation =
    Reservation { memory: Bytes::gib(1024), cpu: Millicpu(1_000_000) };
/// Timeout of the request that stops a job. The host keeps stopping a job that takes longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Most jobs that are being stopped at a time.
const MAX_STOPS: usize = 1024;
/// Time for clients that resolve a service by DNS to notice the deregistration.
const DEREGISTRATION_DELAY: Duration = Duration::from_millis(300);

/// Clients for controller, discoverd and hosts.
#[derive(Debug)]
pub(crate) struct Live {
    pub(crate) controller: Client,
    pub(crate) discoverd: discoverd_api::Client,
    pub(crate) tasks: Tasks,
    routers: Routers,
    hosts: Mutex<BTreeMap<String, HostClient>>,
    /// The fencing token, from when this scheduler gets one until another scheduler gets a later one.
    token: Mutex<Option<SchedulerTurn>>,
    /// The jobs that are being stopped, and how long open requests may delay that.
    stopping: Arc<Mutex<BTreeMap<JobId, DrainTimeouts>>>,
}

/// The JSON format of the saved state.
#[derive(Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
struct StoredMetadata {
    hosts: BTreeMap<HostId, SavedHost>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    orders: BTreeMap<JobId, SavedOrder>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    restart_tokens: BTreeMap<HostId, String>,
}

impl Live {
    pub(crate) fn new(controller: Client, discoverd: discoverd_api::Client, tasks: Tasks) -> Self {
        let routers = Routers::follow(&discoverd, &tasks);
        let (hosts, token, stopping) = (Mutex::default(), Mutex::default(), Arc::default());
        Self { controller, discoverd, tasks, routers, hosts, token, stopping }
    }

    fn current_token(&self) -> Result<SchedulerTurn, Unavailable> {
        self.token.lock().ok_or_else(superseded)
    }

    /// Gives up the token if it is the reason why a record was refused.
    fn note_refusal(&self, error: ClientError) -> Unavailable {
        if error.api_code() != Some(ErrorCode::PreconditionFailed) {
            return unavailable(error);
        }
        *self.token.lock() = None;
        superseded()
    }

    /// The client for a host. It is reused, so that connections are too.
    pub(crate) fn host(&self, info: &HostInfo) -> Result<HostClient, Unavailable> {
        let mut hosts = self.hosts.lock();
        if let Some(client) = hosts.get(&info.url) {
            return Ok(client.clone());
        }
        let http = kit_http::Client::builder(&info.url).request_timeout(HOST_TIMEOUT);
        let http = http.max_body(MAX_HOST_RESPONSE).build();
        let client = HostClient::from_client(http.map_err(unavailable)?);
        hosts.insert(info.url.clone(), client.clone());
        Ok(client)
    }
}

impl Cluster for Live {
    async fn acquire_token(&self) -> Result<bool, Unavailable> {
        if self.current_token().is_ok() {
            return Ok(false);
        }
        let token = self.controller.next_scheduler_turn().await.map_err(unavailable)?;
        *self.token.lock() = Some(token);
        Ok(true)
    }

    fn fresh_name(&self) -> uuid::Uuid {
        uuid::Uuid::new_v4()
    }

    async fn changes(&self, since: &str, all: bool) -> Result<Vec<SchedulerChange>, Unavailable> {
        self.controller.scheduler_changes(since, all).await.map_err(unavailable)
    }

    async fn formation(&self, key: &FormationKey) -> Result<Lookup, Unavailable> {
        match self.controller.resolved_formation(key.app.as_str(), &key.release).await {
            Ok(formation) => return Ok(Lookup::Found(Box::new(formation))),
            Err(error) if is_missing(&error) => {}
            Err(error) => return Err(unavailable(error)),
        }
        Ok(if self.has_app(&key.app).await? { Lookup::Deleted } else { Lookup::Unknown })
    }

    async fn has_app(&self, app: &AppId) -> Result<bool, Unavailable> {
        match self.controller.app(app.as_str()).await {
            Ok(_) => Ok(true),
            Err(error) if is_missing(&error) => Ok(false),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn record(&self, job: &Job) -> Result<String, Unavailable> {
        let recorded = self.controller.put_job_in_turn(job, self.current_token()?).await;
        recorded.map(|job| job.name).map_err(|error| self.note_refusal(error))
    }

    async fn record_all(&self, jobs: &[Job]) -> Result<(), Unavailable> {
        let recorded = self.controller.put_jobs_in_turn(jobs, self.current_token()?).await;
        recorded.map(drop).map_err(|error| self.note_refusal(error))
    }

    async fn record_volume(&self, volume: &Volume) -> Result<(), Unavailable> {
        self.controller.put_volume(volume).await.map(drop).map_err(unavailable)
    }

    async fn claim_volumes(
        &self,
        app: &AppId,
        claim: &controller_api::VolumeClaim,
    ) -> Result<controller_api::ClaimedVolumes, NotAdded> {
        self.controller.claim_volumes(app.as_str(), claim).await.map_err(|error| {
            let codes = [ErrorCode::Conflict, ErrorCode::Validation, ErrorCode::ServiceUnavailable];
            match error.api().filter(|response| codes.contains(&response.code)) {
                Some(refusal) => NotAdded::Refused(refusal.message.clone()),
                None => NotAdded::Unavailable(unavailable(error)),
            }
        })
    }

    async fn database(&self, service: &str) -> Result<DatabaseCluster, Unavailable> {
        match self.controller.database_cluster(service).await {
            Err(error) if error.is_not_found() => Ok(DatabaseCluster::default()),
            read => read.map_err(unavailable),
        }
    }

    async fn complete(
        &self,
        key: &FormationKey,
        request: &ScaleRequest,
    ) -> Result<(), Unavailable> {
        self.controller
            .put_scale(key.app.as_str(), &key.release, request)
            .await
            .map(drop)
            .map_err(unavailable)
    }

    async fn hosts(&self) -> Result<Vec<HostInfo>, Unavailable> {
        let instances = match self.discoverd.instances("flynn-host").await {
            Ok(instances) => instances,
            Err(error) if error.is_not_found() => Vec::new(),
            Err(error) => return Err(Unavailable(error.to_string())),
        };
        Ok(instances.iter().filter_map(host_info).collect())
    }

    async fn durable_state(&self) -> Result<DurableState, Unavailable> {
        let meta =
            self.discoverd.meta(SERVICE).await.map_err(|error| Unavailable(error.to_string()))?;
        let Some(meta) = meta else { return Ok(DurableState::default()) };
        let known = meta.parse::<Option<StoredMetadata>>();
        let known =
            known.map_err(|error| Unavailable(format!("cannot read the saved hosts: {error}")))?;
        let StoredMetadata { hosts, orders, restart_tokens } = known.unwrap_or_default();
        Ok(DurableState { index: meta.index, hosts, orders, restart_tokens })
    }

    async fn save(&self, durable: &DurableState) -> Result<u64, Unavailable> {
        let DurableState { hosts, orders, restart_tokens, .. } = durable.clone();
        let meta = StoredMetadata { hosts, orders, restart_tokens };
        let meta = ServiceMeta::replace(durable.index, &meta);
        let meta = meta.map_err(|error| Unavailable(error.to_string()))?;
        let written = self.discoverd.set_meta(SERVICE, &meta).await;
        written.map(|written| written.index).map_err(|error| Unavailable(error.to_string()))
    }

    async fn host_changes(
        &self,
        host: &HostInfo,
        since: &str,
    ) -> Result<(Reservation, ChangedJobs), Unavailable> {
        if host.url.is_empty() {
            return Err(Unavailable("its address is not known".to_owned()));
        }
        host_changes(&self.host(host)?, &host.id, since).await
    }

    async fn answering(&self, service: &str) -> Result<BTreeSet<JobId>, Unavailable> {
        match self.discoverd.instances(service).await {
            Ok(instances) => Ok(instances
                .iter()
                .filter_map(|instance| instance.meta.get(META_JOB)?.parse().ok())
                .collect()),
            Err(error) if error.is_not_found() => Ok(BTreeSet::new()),
            Err(error) => Err(Unavailable(error.to_string())),
        }
    }

    async fn traffic(&self) -> Traffic {
        self.routers.traffic().await
    }

    async fn add(&self, host: &HostInfo, job: &host_api::Job) -> Result<(), NotAdded> {
        let client = self.host(host).map_err(NotAdded::Unavailable)?;
        add_job(&client, job).await
    }

    /// Requests end before the program does: the job is taken out of its services, the routers finish their
    /// requests, then it is stopped. This runs in a task of its own, once per job.
    async fn stop(
        &self,
        host: &HostInfo,
        job: &JobId,
        drain: DrainTimeouts,
    ) -> Result<(), Unavailable> {
        let http = kit_http::Client::builder(&host.url).request_timeout(STOP_TIMEOUT).build();
        let client = HostClient::from_client(http.map_err(unavailable)?);
        let (stopping, job) = (self.stopping.clone(), job.clone());
        {
            let mut stopping = stopping.lock();
            let is_refused = stopping.len() >= MAX_STOPS && !stopping.contains_key(&job);
            if is_refused || stopping.insert(job.clone(), drain).is_some() {
                return Ok(());
            }
        }
        let routers = self.routers.clone();
        self.tasks.spawn_until_stop("stop", async move {
            match client.deregister_job(&job).await {
                Ok(()) => {
                    tokio::time::sleep(DEREGISTRATION_DELAY).await;
                    let timeouts = || stopping.lock().get(&job).copied().unwrap_or_default();
                    if !routers.drain(&job, timeouts).await {
                        tracing::info!(%job, "stopping a job that still has requests");
                    }
                }
                Err(error) => {
                    tracing::debug!(%job, %error, "cannot deregister the job from its services");
                }
            }
            if let Err(error) = client.stop_job(&job).await {
                tracing::debug!(%job, %error, "cannot stop the job");
            }
            stopping.lock().remove(&job);
        });
        Ok(())
    }

    async fn heartbeat(&self, host: &HostInfo, token: Option<&str>) -> Result<(), Unavailable> {
        let token = token.map(|value| host_api::RestartToken {
            service: SERVICE.to_owned(),
            key: format!("/restart_tokens/{}", host.id),
            value: value.to_owned(),
        });
        let heartbeat = host_api::SchedulerHeartbeat { token };
        self.host(host)?.scheduler_heartbeat(&heartbeat).await.map_err(unavailable)
    }

    async fn set_restart_policy(
        &self,
        host: &HostInfo,
        job: &JobId,
        policy: Option<&host_api::RestartPolicy>,
    ) -> Result<bool, Unavailable> {
        match self.host(host)?.set_restart_policy(job, policy).await {
            Err(error) if error.api_code() == Some(ErrorCode::Conflict) => Ok(false),
            set => set.map(|()| true).map_err(unavailable),
        }
    }

    async fn make_volume(
        &self,
        host: &HostInfo,
        volume: &VolumeInfo,
    ) -> Result<VolumeCreation, NotAdded> {
        let client = self.host(host).map_err(NotAdded::Unavailable)?;
        match client.create_volume("default", volume).await {
            Ok(_) => Ok(VolumeCreation::Created),
            Err(error) if error.api_code() == Some(ErrorCode::ObjectExists) => {
                Ok(VolumeCreation::Existed)
            }
            Err(error) => match error.api().filter(|answer| answer.code == ErrorCode::Conflict) {
                Some(refusal) => Err(NotAdded::Refused(refusal.message.clone())),
                None => Err(NotAdded::Unavailable(unavailable(error))),
            },
        }
    }

    async fn destroy_volume(&self, host: &HostInfo, volume: &VolumeId) -> Result<(), Unavailable> {
        match self.host(host)?.destroy_volume(volume.as_str()).await {
            Ok(()) => Ok(()),
            Err(error) if is_missing(&error) => Ok(()),
            Err(error) => Err(unavailable(error)),
        }
    }
}

/// Sends a host a job to start. If the host answers with an error, it either has the job already or refuses
/// it (no memory, a full disk, a volume in use), so it is asked for the job. Only a busy host is asked to
/// start it again later.
pub(crate) async fn add_job(client: &HostClient, job: &host_api::Job) -> Result<(), NotAdded> {
    let Err(error) = client.add_job(job).await else { return Ok(()) };
    match error.api() {
        None => return Err(NotAdded::Unavailable(unavailable(error))),
        Some(answer) if answer.code == ErrorCode::RateLimited => {
            return Err(NotAdded::Unavailable(unavailable(error)));
        }
        Some(_) => {}
    }
    match client.job(&job.id).await {
        // Rounds learn of an exit only from the host's list, which drops old jobs.
        Ok(active) if active.status.has_ended() => match client.jobs().await {
            Ok(listed) if listed.contains_key(&job.id) => Ok(()),
            Ok(_) => Err(NotAdded::Exited),
            Err(unclear) => Err(NotAdded::Unavailable(unavailable(unclear))),
        },
        Ok(_) => Ok(()),
        Err(unknown) if is_missing(&unknown) => {
            let said = error.api().map(|answer| answer.message.clone());
            Err(NotAdded::Refused(said.unwrap_or_else(|| unavailable(error).0)))
        }
        Err(unclear) => Err(NotAdded::Unavailable(unavailable(unclear))),
    }
}

/// Queries a host's jobs and capacity. Another host may have its address by now.
pub(crate) async fn host_changes(
    client: &HostClient,
    id: &HostId,
    since: &str,
) -> Result<(Reservation, ChangedJobs), Unavailable> {
    let status = client.status().await.map_err(unavailable)?;
    if status.id != *id {
        return Err(Unavailable(format!("the host at its address has the ID {}", status.id)));
    }
    let changes = client.changed_jobs(since).await.map_err(unavailable)?;
    let capacity = status.resources.map_or(UNKNOWN_CAPACITY, |resources| Reservation {
        memory: Bytes(resources.memory.total),
        cpu: Millicpu(resources.cpu.total),
    });
    Ok((capacity, changes))
}

/// Reads a host's id, tags and shutdown mark from its instance.
fn host_info(instance: &discoverd_api::Instance) -> Option<HostInfo> {
    let tags = instance.meta.iter().filter_map(|(key, value)| {
        key.strip_prefix("tag:").map(|key| (key.to_owned(), value.clone()))
    });
    Some(HostInfo {
        id: instance.meta.get("id")?.parse().ok()?,
        url: format!("http://{}", instance.addr),
        tags: tags.collect(),
        draining: instance.meta.get("shutdown").is_some_and(|value| value == "true"),
    })
}

fn superseded() -> Unavailable {
    Unavailable("another scheduler is the leader".to_owned())
}

fn is_missing(error: &ClientError) -> bool {
    let code = error.api_code();
    error.is_not_found()
        || code == Some(ErrorCode::NotFound)
        || code == Some(ErrorCode::ObjectNotFound)
}

/// The error with its causes, for the log of whoever handles it.
#[expect(clippy::needless_pass_by_value, reason = "the form map_err takes")]
fn unavailable(error: ClientError) -> Unavailable {
    Unavailable(kit_diagnostics::with_causes(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_hosts_of_every_format_are_read() {
        let hosts = r#""hosts":{"a":{"url":"http://192.0.2.1:1113","tags":{"disk":"ssd"}}}"#;
        let first: StoredMetadata = serde_json::from_str(&format!("{{{hosts}}}")).unwrap();
        assert_eq!(first.hosts.len(), 1);
        let id = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let order = format!(r#"{{"app":"{id}","release":"{id}","process":"web"}}"#);
        let text = format!(r#"{{{hosts},"orders":{{"a-{id}":{order}}}}}"#);
        let second: StoredMetadata = serde_json::from_str(&text).unwrap();
        assert_eq!(second.orders.len(), 1);
        assert_eq!(StoredMetadata { orders: BTreeMap::new(), ..second }, first);
    }
}
