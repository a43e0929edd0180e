//! Conversions between the host's, the controller's and the planner's form of a job.

use std::time::Duration;

use controller_api::{
    Architecture, ArchitectureMismatch, ExpandedFormation, Job, JobState, JobUuid, META_APP,
    META_FORMATION, META_NAME, META_PREFIX, META_RELEASE, META_TYPE, Partition, ProcessType,
    Strategy, Timestamp,
};
use host_api::{ActiveJob, JobStatus};
use kit_ids::{HostId, JobId};
use kit_units::{Bytes, Millicpu};
use placement::{FormationKey, Process, ProcessName, Reservation, VolumeNeed};

/// How long open requests may delay the stop of a platform job. Its event streams never finish.
const PLATFORM_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a job whose replacement needs its volume. Together with the default stop timeout, it leaves the next
/// job 20 s of the 60 s for which routers hold requests.
const VOLUME_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long open requests may delay the stop of a job whose exit is awaited: usually as long as its stop timeout.
pub(crate) fn drain_timeout(job: Option<&host_api::Job>) -> Duration {
    match job {
        Some(job) if is_of_platform(job) => PLATFORM_DRAIN_TIMEOUT,
        Some(job) => {
            let timeout = controller_api::effective_stop_timeout(job.config.stop_timeout);
            match has_volume(job) && timeout <= controller_api::DEFAULT_STOP_TIMEOUT {
                true => timeout.min(VOLUME_DRAIN_TIMEOUT),
                false => timeout,
            }
        }
        None => controller_api::DEFAULT_STOP_TIMEOUT,
    }
}

/// Whether a job has a volume that outlives it.
pub(crate) fn has_volume(job: &host_api::Job) -> bool {
    job.config.volumes.iter().any(|volume| !volume.delete_on_stop)
}

/// The app and release of a host's job. One-off jobs have them too.
pub(crate) fn owner(job: &host_api::Job) -> Option<FormationKey> {
    let app = job.meta(META_APP)?.parse().ok()?;
    let release = job.meta(META_RELEASE)?.parse().ok()?;
    Some(FormationKey { app, release })
}

/// Whether a job belongs to the platform. Such a job may run before the controller has its app.
pub(crate) fn is_of_platform(job: &host_api::Job) -> bool {
    job.partition == Partition::System.as_str()
}

/// Whether a job belongs to a formation; otherwise it is a one-off job.
pub(crate) fn is_formation_job(job: &host_api::Job) -> bool {
    job.meta(META_FORMATION) == Some("true")
}

pub(crate) fn process_type(job: &host_api::Job) -> ProcessName {
    job.meta(META_TYPE).unwrap_or_default().into()
}

/// The controller's record of a host's job.
pub(crate) fn record_of(
    active: &ActiveJob,
    key: &FormationKey,
    known: Option<&Job>,
    state: JobState,
) -> Option<Job> {
    let uuid = JobUuid::try_from(&active.job.id).ok()?;
    let meta = active.job.metadata.iter().filter(|(key, _)| !key.starts_with(META_PREFIX));
    let base = known.cloned().unwrap_or_else(|| Job {
        process_type: process_type(&active.job).to_string(),
        name: active.job.meta(META_NAME).unwrap_or_default().to_owned(),
        meta: meta.map(|(key, value)| (key.clone(), value.clone())).collect(),
        ..Job::default()
    });
    // The reason for a restart says more than the signal that ended the job.
    let unhealthy = known.and_then(Job::unhealthy_reason).map(str::to_owned);
    let volumes =
        active.job.config.volumes.iter().filter_map(|binding| binding.volume.parse().ok());
    Some(Job {
        id: Some(active.job.id.clone()),
        uuid: Some(uuid),
        host_id: active.job.id.host_part().parse().ok(),
        app: Some(key.app.clone()),
        release: Some(key.release.clone()),
        state: Some(state),
        args: active.job.config.args.clone(),
        volumes: volumes.collect(),
        exit_status: active.exit_status,
        // discoverd may report a job as up before its host withdraws the reason why it was not.
        host_error: unhealthy.or_else(|| active.error.clone()).filter(|_| state != JobState::Up),
        restarts: active.job.restart.map_or(base.restarts, |policy| restart_count(policy.restarts)),
        run_at: None,
        created_at: None,
        updated_at: None,
        ..base
    })
}

/// A restart count as it is recorded.
pub(crate) fn restart_count(restarts: u32) -> Option<i32> {
    i32::try_from(restarts).ok().filter(|restarts| *restarts > 0)
}

/// The record of a job that is about to be ordered.
pub(crate) fn intended(
    formation: &ExpandedFormation,
    key: &FormationKey,
    name: &ProcessName,
    (uuid, host): (&JobUuid, &HostId),
) -> Job {
    let app = formation.app.as_ref();
    let process = process_of(formation, name);
    Job {
        uuid: Some(uuid.clone()),
        host_id: Some(host.clone()),
        app: Some(key.app.clone()),
        release: Some(key.release.clone()),
        process_type: name.to_string(),
        state: Some(JobState::Pending),
        args: process.map(|process| process.args.clone()).unwrap_or_default(),
        meta: app.map(|app| app.meta.clone()).unwrap_or_default(),
        ..Job::default()
    }
}

/// The record of a job that its host refused: it waits for another host, without its volumes.
pub(crate) fn without_host(job: &Job) -> Job {
    Job { id: None, host_id: None, volumes: Vec::new(), ..job.clone() }
}

/// The record of a job that cannot be placed, with the reason.
pub(crate) fn waiting(
    formation: &ExpandedFormation,
    unplaced: &placement::Unplaced,
    uuid: &JobUuid,
) -> Job {
    let process = process_of(formation, &unplaced.process);
    let restarts = match unplaced.reason {
        placement::UnplacedReason::BackingOff { restarts, .. } => i32::try_from(restarts).ok(),
        placement::UnplacedReason::NoHosts
        | placement::UnplacedReason::Unrunnable(_)
        | placement::UnplacedReason::NoTags(_)
        | placement::UnplacedReason::NoRoom { .. }
        | placement::UnplacedReason::Refused { .. }
        | placement::UnplacedReason::StillStopping
        | placement::UnplacedReason::DataInUse
        | placement::UnplacedReason::AwaitingHost { .. }
        | placement::UnplacedReason::DataOnHost { .. } => None,
    };
    Job {
        uuid: Some(uuid.clone()),
        app: Some(unplaced.formation.app.clone()),
        release: Some(unplaced.formation.release.clone()),
        process_type: unplaced.process.to_string(),
        state: Some(JobState::Pending),
        args: process.map(|process| process.args.clone()).unwrap_or_default(),
        meta: formation.app.as_ref().map(|app| app.meta.clone()).unwrap_or_default(),
        host_error: Some(unplaced.reason.to_string()),
        restarts,
        ..Job::default()
    }
}

pub(crate) fn process_of<'a>(
    formation: &'a ExpandedFormation,
    name: &ProcessName,
) -> Option<&'a ProcessType> {
    formation.release.as_ref()?.processes.get(name.as_str())
}

/// The services in which a process type's jobs are registered: its own, and those of its ports.
pub(crate) fn services_of(process: &ProcessType) -> Vec<String> {
    let of_ports = process.ports.iter().filter_map(|port| port.service.as_ref());
    let names = of_ports.map(|service| &service.name).chain([&process.service]);
    names.filter(|name| !name.is_empty()).cloned().collect()
}

/// A recorded job's id on its host; `None` if it has no host yet.
pub(crate) fn id_of(job: &Job) -> Option<JobId> {
    job.id.clone().or_else(|| job.uuid.as_ref()?.on(job.host_id.as_ref()?).ok())
}

pub(crate) fn host_of(job: &Job) -> Option<HostId> {
    job.host_id.clone().or_else(|| job.id.as_ref()?.host_part().parse().ok())
}

pub(crate) fn key_of(job: &Job) -> Option<FormationKey> {
    Some(FormationKey { app: job.app.clone()?, release: job.release.clone()? })
}

pub(crate) fn formation_key(formation: &ExpandedFormation) -> Option<FormationKey> {
    let (app, release) = (formation.app.as_ref()?, formation.release.as_ref()?);
    Some(FormationKey { app: app.id.clone()?, release: release.id.clone()? })
}

/// The planner's form of a formation, with every process type of the release.
pub(crate) fn planned_formation(formation: &ExpandedFormation) -> placement::Formation {
    let (app, release) = (formation.app.as_ref(), formation.release.as_ref());
    let processes = release.into_iter().flat_map(|release| &release.processes);
    placement::Formation {
        system: app.is_some_and(controller_api::App::is_system),
        critical: app.is_some_and(controller_api::App::is_critical),
        scaled_at: formation.updated_at.wall().unwrap_or_default(),
        processes: processes
            .map(|(name, process)| {
                (ProcessName::from(name.as_str()), planned_process(formation, name, process))
            })
            .collect(),
    }
}

fn planned_process(formation: &ExpandedFormation, name: &str, process: &ProcessType) -> Process {
    Process {
        count: formation.processes.get(name).copied().unwrap_or(0),
        omni: process.omni,
        resurrect: process.resurrect,
        replicated: process.resurrect
            && formation.app.as_ref().is_some_and(|app| app.strategy == Some(Strategy::Sirenia)),
        tags: formation.tags.get(name).cloned().unwrap_or_default(),
        reservation: reservation(&process.resources),
        volumes: process
            .volumes
            .iter()
            .map(|volume| VolumeNeed {
                path: volume.path.clone(),
                delete_on_stop: volume.delete_on_stop,
            })
            .collect(),
        // The snapshot sets this, because it depends on the volumes that exist.
        shared: placement::SharedVolumes::None,
        unrunnable: ArchitectureMismatch::find(&formation.artifacts, Architecture::NATIVE)
            .map(|mismatch| mismatch.to_string()),
    }
}

/// What a job reserves of its host.
pub(crate) fn reservation(resources: &host_api::Resources) -> Reservation {
    let (memory, cpu) = controller_api::reserved(resources);
    Reservation { memory: Bytes(memory), cpu: Millicpu(cpu) }
}

/// How long an ended job ran.
pub(crate) fn ran_for(active: &ActiveJob) -> Duration {
    let time = |at: Timestamp| at.wall().map(kit_clock::Wall::since_epoch).unwrap_or_default();
    if active.started_at.is_zero() {
        return Duration::ZERO;
    }
    time(active.ended_at).saturating_sub(time(active.started_at))
}

/// The states to report from the last reported one to the present one. None is left out, so that a client
/// that waits for `up` or `down` gets the event, however fast the job was.
pub(crate) fn states_on_the_way(
    reported: Option<JobState>,
    status: JobStatus,
    answers: bool,
    started: bool,
) -> Vec<JobState> {
    let order = |state: JobState| match state {
        JobState::Pending | JobState::Blocked => 0,
        JobState::Starting => 1,
        JobState::Up => 2,
        JobState::Stopping => 3,
        JobState::Down | JobState::Crashed | JobState::Failed => 4,
    };
    let reached: &[JobState] = match status {
        JobStatus::Starting => &[JobState::Starting],
        JobStatus::Running if answers => &[JobState::Starting, JobState::Up],
        JobStatus::Running => &[JobState::Starting],
        JobStatus::Done | JobStatus::Crashed | JobStatus::Failed if started && answers => {
            &[JobState::Starting, JobState::Up, JobState::Down]
        }
        JobStatus::Done | JobStatus::Crashed | JobStatus::Failed => {
            &[JobState::Starting, JobState::Down]
        }
    };
    let reported = reported.map_or(-1, order);
    reached.iter().copied().filter(|state| order(*state) > reported).collect()
}

#[cfg(test)]
mod tests {
    use host_api::{ResourceKind, Resources};
    use host_job::{Limits, Stated, StatedResources, WireDefaults};

    use super::*;

    #[test]
    fn open_requests_get_the_stop_timeout() {
        let mut job = host_api::Job::new(JobId::random(&"a".parse().unwrap()));
        assert_eq!(drain_timeout(Some(&job)), Duration::from_secs(30));
        job.config.volumes.push(host_api::VolumeBinding::default());
        assert_eq!(drain_timeout(Some(&job)), VOLUME_DRAIN_TIMEOUT);
        job.config.stop_timeout = Duration::from_secs(90).into();
        assert_eq!(drain_timeout(Some(&job)), Duration::from_secs(90));
        job.partition = Partition::System.to_string();
        assert_eq!(drain_timeout(Some(&job)), PLATFORM_DRAIN_TIMEOUT);
    }

    /// The planner must count like the host, otherwise the host refuses the jobs.
    #[test]
    fn reservations_equal_those_of_the_host() {
        let amounts =
            [None, Some(0), Some(40), Some(50), Some(96 << 20), Some(1 << 30), Some(2 << 30)];
        for request in amounts {
            for limit in amounts {
                let mut resources = Resources::default();
                resources.set(ResourceKind::Memory, request, limit);
                resources.set(ResourceKind::Cpu, request, limit);
                let number = |value: Option<i64>| value.and_then(|value| u64::try_from(value).ok());
                let stated = Stated { request: number(request), limit: number(limit) };
                let all =
                    StatedResources { memory: stated, cpu: stated, ..StatedResources::default() };
                let host = Limits::of(&all, &WireDefaults::default()).reservation;
                let reported = reservation(&resources);
                assert_eq!(
                    (reported.memory, reported.cpu),
                    (host.memory, host.cpu),
                    "{request:?} of {limit:?}"
                );
            }
        }
    }
}
