//! The state that all parts of the daemon share, with short queries on it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use host_api::{DEFAULT_TEAM, Job, JobOwner};
use host_image::{Fetcher, Images, LayerMounts, LayerStore, Mounted};
use host_job::{Limits, Stated, StatedResources};
use kit_clock::Clock;
use kit_ids::{AppId, JobId};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::attaches::Attaches;
use crate::config::Config;
use crate::jobs::Jobs;
use crate::logs::{Logs, Origin};
use crate::network_driver::NetworkDriver;
use crate::scratch::Scratch;
use crate::settings::Settings;
use crate::sinks::{Drains, Sinks};
use crate::store::Store;
use crate::supervisor::Launcher;
use crate::uid_ranges::UidRanges;
use crate::volumes::Volumes;

/// What all parts of a daemon share.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) config: Config,
    /// URL of the API for other hosts.
    pub(crate) url: String,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) store: Store,
    pub(crate) jobs: Jobs,
    pub(crate) restarts: crate::runner::Restarts,
    pub(crate) settings: Settings,
    pub(crate) volumes: Volumes,
    pub(crate) uid_ranges: UidRanges,
    pub(crate) scratch: Scratch,
    pub(crate) logs: Arc<Logs>,
    pub(crate) sinks: Sinks,
    pub(crate) drains: Arc<Drains>,
    pub(crate) layers: LayerStore,
    pub(crate) mounts: LayerMounts,
    pub(crate) fetcher: Fetcher,
    pub(crate) images: Images,
    pub(crate) network: Arc<dyn NetworkDriver>,
    pub(crate) launcher: Arc<dyn Launcher>,
    pub(crate) attaches: Attaches,
    /// Notified when a member was refused, so that it gets the credential.
    pub(crate) member_lacks_credential: tokio::sync::Notify,
    pub(crate) remote_owners: crate::remote_owners::RemoteOwners,
    pub(crate) floating_ip: crate::floating_ip::State,
    pub(crate) join_port: crate::join::JoinPort,
    /// Base URLs of the other hosts.
    pub(crate) peers: watch::Sender<Vec<String>>,
    /// Permits for jobs that are being prepared.
    pub(crate) making: Arc<Semaphore>,
    /// Mounted layers by the job that uses them.
    pub(crate) held: Mutex<BTreeMap<JobId, Vec<Mounted>>>,
    pub(crate) exited: crate::usage::ExitedJobs,
    /// Set when the host shuts down: from then on no job is added or restarted.
    pub(crate) shutting_down: AtomicBool,
    pub(crate) tasks: Tasks,
}

impl Host {
    /// The directory of a job's supervisor.
    pub(crate) fn job_dir(&self, job: &JobId) -> PathBuf {
        self.config.data_dir.join("jobs").join(job.as_str())
    }

    /// What identifies a job in its log messages.
    pub(crate) fn origin(&self, job: &Job) -> Origin {
        Origin {
            host: self.config.id.to_string(),
            app: app_of(job),
            process_type: job.meta("flynn-controller.type").unwrap_or_default().replace(' ', "_"),
            job: job.id.clone(),
        }
    }

    /// The job's limits and reservation.
    pub(crate) fn limits(&self, job: &Job) -> Limits {
        Limits::of(&stated(job), &self.config.defaults)
    }

    /// The owners of the running jobs outside partition `system`, by address.
    pub(crate) async fn owners(&self) -> BTreeMap<IpAddr, JobOwner> {
        let records = self.jobs.list().await;
        let jobs = records.iter().map(|record| &record.active);
        let jobs = jobs.filter(|it| !it.status.has_ended() && it.job.partition != "system");
        jobs.filter_map(|active| Some((active.internal_ip?, owner_of(&active.job)))).collect()
    }

    /// Keeps layers mounted for a job.
    pub(crate) fn hold(&self, job: &JobId, layers: Vec<Mounted>) {
        self.held.lock().insert(job.clone(), layers);
    }

    /// Releases a job's layers: they are unmounted when the result is dropped.
    pub(crate) fn release(&self, job: &JobId) -> Option<Vec<Mounted>> {
        self.held.lock().remove(job)
    }
}

/// The job's app, if it has one.
pub(crate) fn app_of(job: &Job) -> Option<AppId> {
    let named =
        job.meta("flynn-controller.app").or(job.config.env.get("FLYNN_APP_ID").map(String::as_str));
    named.and_then(|app| app.parse().ok())
}

pub(crate) fn owner_of(job: &Job) -> JobOwner {
    JobOwner { team: job.team().map(str::to_owned), app: app_of(job), app_group: job.group() }
}

/// The only team that may see the job's instances in discoverd. `None` if all may: for system jobs, database
/// servers, and jobs with neither a team nor an app.
pub(crate) fn instance_team(job: &Job) -> Option<&str> {
    let is_of_app = job.partition != "system" && job.meta("flynn-controller.app").is_some();
    job.team().or(is_of_app.then_some(DEFAULT_TEAM)).filter(|_| job.database_server().is_none())
}

/// Whether a job may not use a service name. Apps from before these engines existed can own an engine's name, and
/// they are all in the default team. The controller gives such a name to no other app.
pub(crate) fn is_reserved_service(job: &Job, name: &str) -> bool {
    let is_engine =
        matches!(name.strip_suffix("-api").unwrap_or(name), "mariadb" | "mongodb" | "redis");
    let is_declared = || job.config.services().any(|service| service.name == name);
    let is_default = job.team().is_none_or(|team| team == DEFAULT_TEAM);
    let is_dashboard = job.is_confined() && name == host_api::DASHBOARD_SERVICE;
    let is_provider =
        job.server_service().is_some_and(|own| name.strip_suffix("-api") == Some(own));
    let is_own = is_dashboard || is_provider || (is_engine && is_default && is_declared());
    host_api::is_platform_service(name) && !is_own
}

/// What a job may not reach, and the ports on which it serves confined jobs: those of the controller's API.
pub(crate) fn confinement(job: &Job) -> host_network::Confinement {
    let is_open = |port: &&host_api::Port| {
        job.partition == "system" && port.service.as_ref().is_some_and(|it| it.name == "controller")
    };
    let open_ports = job.config.ports.iter().filter(is_open).map(|port| port.port).collect();
    host_network::Confinement {
        is_confined: job.is_confined(),
        is_public_only: job.is_public_only(),
        open_ports,
    }
}

/// Whether a job is a database server or belongs to one. These system jobs run the apps' SQL, so
/// they cannot use the host API. The test uses only what releases of every version contain.
pub(crate) fn is_database(job: &Job) -> bool {
    let app = job.meta("flynn-controller.app_name");
    job.partition == "system"
        && (job.config.env.contains_key("SIRENIA_PROCESS")
            || matches!(app, Some("postgres" | "postgres-backup")))
}

/// Whether a job's output goes to the attached client only, not into the log.
pub(crate) fn is_direct(job: &Job) -> bool {
    job.config.tty || job.config.disable_log
}

/// The resources a job states. Negative numbers count as not stated.
fn stated(job: &Job) -> StatedResources {
    use host_api::ResourceKind;
    let of = |kind| {
        let resource = job.resources.get(kind);
        let number = |value: Option<i64>| value.and_then(|value| u64::try_from(value).ok());
        Stated { request: number(resource.request), limit: number(resource.limit) }
    };
    StatedResources {
        memory: of(ResourceKind::Memory),
        cpu: of(ResourceKind::Cpu),
        temp_disk: of(ResourceKind::TempDisk),
        max_fd: of(ResourceKind::MaxFd),
        max_procs: of(ResourceKind::MaxProcs),
    }
}
