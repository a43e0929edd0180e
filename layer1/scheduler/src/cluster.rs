//! What a round needs from the cluster: the controller, the hosts and discoverd. `live` is the real
//! implementation, `simulation` the one for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use controller_api::{
    ClaimedVolumes, DatabaseCluster, ExpandedFormation, Job, ScaleRequest, SchedulerChange, Volume,
    VolumeClaim,
};
use host_api::{ActiveJob, ChangedJobs, VolumeInfo};
use host_job::Activity;
use kit_ids::{AppId, HostId, JobId, ReleaseId, VolumeId};
use placement::{FormationKey, Reservation};

/// A call failed. The next round tries again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unavailable(pub(crate) String);

/// Why a host did not add a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotAdded {
    /// It refused: another host is to be tried.
    Refused(String),
    /// It has run the job, which exited so long ago that it is no longer listed.
    Exited,
    /// It is unknown whether it got the order: the same job is sent again.
    Unavailable(Unavailable),
}

/// A host as registered in discoverd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostInfo {
    pub(crate) id: HostId,
    pub(crate) url: String,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) draining: bool,
}

/// What schedulers save in discoverd: all hosts that registered once and are not forgotten, and jobs ordered
/// while the controller was unavailable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DurableState {
    /// The version for compare-and-swap; 0 if nothing was saved.
    pub(crate) index: u64,
    pub(crate) hosts: BTreeMap<HostId, SavedHost>,
    pub(crate) orders: BTreeMap<JobId, SavedOrder>,
    /// A host that finds its token here after a boot restarts its jobs.
    pub(crate) restart_tokens: BTreeMap<HostId, String>,
}

/// A saved job that the controller has not recorded yet.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct SavedOrder {
    pub(crate) app: AppId,
    pub(crate) release: ReleaseId,
    pub(crate) process: String,
}

/// A saved host with its last known settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct SavedHost {
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) tags: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) draining: bool,
}

/// A host's capacity and jobs, as reported by itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HostReport {
    pub(crate) capacity: Reservation,
    pub(crate) jobs: Vec<ActiveJob>,
}

/// The requests of jobs, over all routers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) jobs: BTreeMap<JobId, Activity>,
    /// A router did not respond, so any job may have more requests.
    pub(crate) is_incomplete: bool,
}

/// How long open requests may delay the stop of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DrainTimeouts {
    pub(crate) requests: Duration,
    /// Applies if the job has no other requests.
    pub(crate) event_streams: Duration,
}

impl DrainTimeouts {
    pub(crate) fn all(timeout: Duration) -> Self {
        Self { requests: timeout, event_streams: timeout }
    }
}

/// The result of a look-up of one formation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Lookup {
    Found(Box<ExpandedFormation>),
    /// Its app exists, but the formation does not.
    Deleted,
    /// The controller has no such app.
    Unknown,
}

/// Whether a volume is new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VolumeCreation {
    /// This call created it, empty.
    Created,
    /// It existed already, with its data.
    Existed,
}

/// The cluster as a scheduler uses it.
pub(crate) trait Cluster: Send + Sync + 'static {
    /// Gets a fencing token from the controller, unless this scheduler has the latest one. As soon as another
    /// scheduler gets one, every [`record`](Self::record) fails until this is called again. Returns whether
    /// another scheduler may have acted since the last call.
    fn acquire_token(&self) -> impl Future<Output = Result<bool, Unavailable>> + Send;
    /// A new id for a job or a volume.
    fn fresh_name(&self) -> uuid::Uuid;
    /// The active formations, active jobs and volumes of the apps that have changed since a cursor, or of all apps.
    fn changes(
        &self,
        since: &str,
        all: bool,
    ) -> impl Future<Output = Result<Vec<SchedulerChange>, Unavailable>> + Send;
    /// A formation that is not among the active ones.
    fn formation(
        &self,
        key: &FormationKey,
    ) -> impl Future<Output = Result<Lookup, Unavailable>> + Send;
    /// Whether the controller has an app.
    fn has_app(&self, app: &AppId) -> impl Future<Output = Result<bool, Unavailable>> + Send;
    /// Records a job's state in the controller. Returns the job's name.
    fn record(&self, job: &Job) -> impl Future<Output = Result<String, Unavailable>> + Send;
    /// Stores all of these records in order, or none.
    fn record_all(&self, jobs: &[Job]) -> impl Future<Output = Result<(), Unavailable>> + Send;
    fn record_volume(
        &self,
        volume: &Volume,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;
    /// Requests the shared volumes of a job from the controller, which creates those that are new.
    fn claim_volumes(
        &self,
        app: &AppId,
        claim: &VolumeClaim,
    ) -> impl Future<Output = Result<ClaimedVolumes, NotAdded>> + Send;
    /// The state of the replicated database whose servers register in `service`. It has no servers before the first one starts.
    fn database(
        &self,
        service: &str,
    ) -> impl Future<Output = Result<DatabaseCluster, Unavailable>> + Send;
    /// Reports a scale request as complete.
    fn complete(
        &self,
        key: &FormationKey,
        request: &ScaleRequest,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;
    /// The hosts that are registered in discoverd.
    fn hosts(&self) -> impl Future<Output = Result<Vec<HostInfo>, Unavailable>> + Send;
    /// Reads the state saved in discoverd.
    fn durable_state(&self) -> impl Future<Output = Result<DurableState, Unavailable>> + Send;
    /// Saves a state in place of the one with `durable.index` and returns the new index. Needs a quorum of
    /// discoverd, and fails if another scheduler has saved in the meantime.
    fn save(&self, durable: &DurableState)
    -> impl Future<Output = Result<u64, Unavailable>> + Send;
    /// Queries a host's capacity, and the changes of its job list since a cursor.
    fn host_changes(
        &self,
        host: &HostInfo,
        since: &str,
    ) -> impl Future<Output = Result<(Reservation, ChangedJobs), Unavailable>> + Send;
    /// The jobs that are registered in a service.
    fn answering(
        &self,
        service: &str,
    ) -> impl Future<Output = Result<BTreeSet<JobId>, Unavailable>> + Send;
    /// The requests of jobs, according to the routers that respond.
    fn traffic(&self) -> impl Future<Output = Traffic> + Send;
    /// Sends a host a job to start. It is no error if the host has the job already.
    fn add(
        &self,
        host: &HostInfo,
        job: &host_api::Job,
    ) -> impl Future<Output = Result<(), NotAdded>> + Send;
    /// Takes a job out of its services and has it stopped, without waiting for its end. Open requests delay
    /// the stop by at most `drain` from the first call; a later call replaces that limit.
    fn stop(
        &self,
        host: &HostInfo,
        job: &JobId,
        drain: DrainTimeouts,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;
    /// Tells a host that this scheduler restarts unhealthy jobs, and gives it its restart token or takes it away.
    fn heartbeat(
        &self,
        host: &HostInfo,
        token: Option<&str>,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;
    /// Sets or removes a job's restart policy. Returns false if the host will never restart the job.
    fn set_restart_policy(
        &self,
        host: &HostInfo,
        job: &JobId,
        policy: Option<&host_api::RestartPolicy>,
    ) -> impl Future<Output = Result<bool, Unavailable>> + Send;
    /// Creates a volume on a host, unless it exists. A host refuses one that its disk has no room for.
    fn make_volume(
        &self,
        host: &HostInfo,
        volume: &VolumeInfo,
    ) -> impl Future<Output = Result<VolumeCreation, NotAdded>> + Send;
    /// Deletes a volume with its data. It is no error if the volume does not exist.
    fn destroy_volume(
        &self,
        host: &HostInfo,
        volume: &VolumeId,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;
}
