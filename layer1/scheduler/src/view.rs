//! The first half of a round: reads the cluster and builds the planner's snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{ExpandedFormation, Job, JobState, JobUuid, RestartStep, Volume, VolumeReq};
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_clock::{Mono, Wall};
use kit_ids::{AppId, HostId, JobId, VolumeId};
use placement::{FormationKey, Policy, ProcessName, SharedVolumes, Snapshot, VolumeState};

use crate::cache::Cache;
use crate::cluster::{Cluster, Lookup, Unavailable};
use crate::{deleted, hosts, records};

/// How long a host may take to restart a job with `resurrect` before the scheduler replaces it.
const RESURRECTION: Duration = Duration::from_secs(60);

/// What controller and discoverd report. The hosts' reports are in the cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) formations: BTreeMap<FormationKey, ExpandedFormation>,
    /// Formations in the planner's form. Deleted ones have no process types.
    pub(crate) desired: BTreeMap<FormationKey, placement::Formation>,
    /// Jobs that have not ended according to the controller.
    pub(crate) recorded: BTreeMap<JobId, Job>,
    /// Records of jobs without a host, by process type.
    pub(crate) waiting: BTreeMap<(FormationKey, ProcessName), Vec<Job>>,
    pub(crate) volumes: Vec<Volume>,
    /// Jobs that are registered, by service. In a service that was not queried, all jobs count as registered.
    answering: BTreeMap<String, BTreeSet<JobId>>,
    /// Jobs that their host has replaced.
    replaced_by_host: BTreeSet<JobId>,
    /// Jobs ordered while the controller was unavailable, which it has not recorded yet.
    pub(crate) offline_orders: BTreeSet<JobId>,
    /// One-off jobs whose app was deleted.
    pub(crate) orphaned_jobs: Vec<(HostId, JobId)>,
}

/// Reads the rest of the cluster after its volumes. Fails if controller or discoverd do not answer; unresponsive
/// hosts are noted in the cache.
pub(crate) async fn read<C: Cluster>(
    cluster: &C,
    volumes: Vec<Volume>,
    cache: &mut Cache,
    policy: &Policy,
    now: Mono,
) -> Result<View, Unavailable> {
    let mut view = read_records(cluster, volumes).await?;
    let is_short = cache.has_short_reads(now);
    hosts::refresh(cluster, cache, &view, policy, is_short, now).await?;
    read_formations(cluster, &mut view).await?;
    read_other_formations(cluster, cache, &mut view, now).await?;
    // A restore replaces volumes in the transaction that starts their jobs, so they are read after all formations.
    if view.formations.values().any(is_scaling_with_volumes) {
        view.volumes = cluster.volumes().await?;
    }
    deleted::read_apps(cluster, cache, &mut view, now).await?;
    view.add_offline_orders(cache);
    read_jobs(cluster, cache, &mut view).await?;
    Ok(view)
}

fn is_scaling_with_volumes(formation: &ExpandedFormation) -> bool {
    let mut processes = formation.release.iter().flat_map(|release| release.processes.values());
    formation.pending_scale_request.is_some() && processes.any(|it| !it.volumes.is_empty())
}

/// Reads what a standby scheduler has to know in case it becomes the leader while the controller is
/// unavailable: the active formations with their releases, and which jobs run where.
pub(crate) async fn read_for_standby<C: Cluster>(cluster: &C) -> Result<View, Unavailable> {
    let volumes = cluster.volumes().await?;
    let mut view = read_records(cluster, volumes).await?;
    read_formations(cluster, &mut view).await?;
    Ok(view)
}

/// Reads the jobs that have not ended.
async fn read_records<C: Cluster>(cluster: &C, volumes: Vec<Volume>) -> Result<View, Unavailable> {
    let mut view = View { volumes, ..View::default() };
    for job in cluster.recorded().await? {
        if let Some(id) = records::id_of(&job) {
            view.recorded.insert(id, job);
        } else if let Some(key) = records::key_of(&job) {
            let process = job.process_type.as_str().into();
            view.waiting.entry((key, process)).or_default().push(job);
        }
    }
    Ok(view)
}

async fn read_formations<C: Cluster>(cluster: &C, view: &mut View) -> Result<(), Unavailable> {
    for formation in cluster.formations().await? {
        if let Some(key) = records::formation_key(&formation) {
            view.desired.insert(key.clone(), records::planned_formation(&formation));
            view.formations.insert(key, formation);
        }
    }
    Ok(())
}

/// Reads which jobs are registered in their services, and which ones their hosts replaced.
pub(crate) async fn read_jobs<C: Cluster>(
    cluster: &C,
    cache: &Cache,
    view: &mut View,
) -> Result<(), Unavailable> {
    read_services(cluster, cache, view).await?;
    let jobs = cache.hosts.values().flat_map(|host| &host.report.jobs);
    view.replaced_by_host =
        jobs.filter_map(|active| active.job.meta(META_PREDECESSOR)?.parse().ok()).collect();
    Ok(())
}

/// Looks up formations that the controller does not list because they want no jobs: those with jobs or a
/// pending scale request still matter. Jobs of deleted formations are to end. If the controller lists no
/// formation at all, it has lost its data, and no job is ended.
async fn read_other_formations<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    view: &mut View,
    now: Mono,
) -> Result<(), Unavailable> {
    cache.watched.extend(view.formations.keys().cloned());
    let jobs = cache.hosts.values().flat_map(|host| &host.report.jobs);
    let running =
        jobs.filter(|active| !active.status.has_ended() && records::is_formation_job(&active.job));
    let running: Vec<&ActiveJob> = running.collect();
    let of_platform = running.iter().filter(|active| records::is_of_platform(&active.job));
    let of_platform: BTreeSet<FormationKey> =
        of_platform.filter_map(|active| records::owner(&active.job)).collect();
    let mut with_jobs: BTreeSet<FormationKey> =
        running.iter().filter_map(|active| records::owner(&active.job)).collect();
    // Orders that no host has confirmed are included. One-off jobs have no process type.
    let recorded = view.recorded.values().filter(|job| !job.process_type.is_empty());
    let recorded: BTreeSet<FormationKey> = recorded.filter_map(records::key_of).collect();
    with_jobs.extend(recorded.iter().cloned());
    cache.missing.retain(|key, _| with_jobs.contains(key) && !view.formations.contains_key(key));
    let keys: Vec<FormationKey> = cache.watched.union(&with_jobs).cloned().collect();
    for key in keys {
        if view.formations.contains_key(&key) {
            continue;
        }
        match cluster.formation(&key).await? {
            Lookup::Found(formation) => {
                if formation.pending_scale_request.is_none() && !with_jobs.contains(&key) {
                    cache.watched.remove(&key);
                } else {
                    cache.watched.insert(key.clone());
                }
                view.desired.insert(key.clone(), records::planned_formation(&formation));
                view.formations.insert(key, *formation);
            }
            Lookup::Deleted => {
                if cache.is_deleted(&key, now) {
                    view.desired.insert(key, placement::Formation::default());
                }
            }
            Lookup::Unknown if of_platform.contains(&key) || view.formations.is_empty() => {
                cache.watched.remove(&key);
            }
            // A job is recorded only for an app that the controller has or had.
            Lookup::Unknown => {
                if cache.is_deleted(&key, now) || recorded.contains(&key) {
                    view.desired.insert(key, placement::Formation::default());
                }
            }
        }
    }
    Ok(())
}

/// The apps whose registrations can change a decision: the platform's, and those that are being scaled or restarted,
/// and those with a surplus job or one that is not up. The jobs of other apps stay up, so their services are not
/// queried.
fn unsettled_apps(cache: &Cache, view: &View) -> BTreeSet<AppId> {
    let formations = view.formations.iter().filter(|(_, formation)| {
        formation.pending_scale_request.is_some()
            || formation.restart_step.is_some()
            || formation.app.as_ref().is_some_and(|app| app.is_system() || app.is_critical())
    });
    let jobs = cache.hosts.values().flat_map(|host| &host.report.jobs).filter(|active| {
        let recorded = view.recorded.get(&active.job.id).and_then(|job| job.state);
        if active.status.has_ended() {
            let reported = cache.reported.get(&active.job.id).copied().or(recorded);
            reported.is_some_and(|state| state != JobState::Down)
        } else {
            recorded != Some(JobState::Up)
        }
    });
    let of_jobs = jobs.filter_map(|active| Some(records::owner(&active.job)?.app));
    let of_formations = formations.map(|(key, _)| key.app.clone());
    of_formations.chain(of_jobs).chain(apps_with_surplus_jobs(cache, view)).collect()
}

/// Which of their jobs is stopped, and when, depends on which are healthy: for example, while a host is drained.
fn apps_with_surplus_jobs(cache: &Cache, view: &View) -> Vec<AppId> {
    let mut live = BTreeMap::<_, u32>::new();
    for active in cache.hosts.values().flat_map(|host| &host.report.jobs) {
        if !active.status.has_ended()
            && records::is_formation_job(&active.job)
            && let Some(key) = records::owner(&active.job)
        {
            *live.entry((key, records::process_type(&active.job))).or_default() += 1;
        }
    }
    live.retain(|(key, name), count| {
        let process = view.desired.get(key).and_then(|formation| formation.processes.get(name));
        process.is_some_and(|process| *count > process.count)
    });
    live.into_keys().map(|(key, _)| key.app).collect()
}

async fn read_services<C: Cluster>(
    cluster: &C,
    cache: &Cache,
    view: &mut View,
) -> Result<(), Unavailable> {
    let apps = unsettled_apps(cache, view);
    let formations = view.formations.iter().filter(|(key, _)| apps.contains(&key.app));
    let processes = formations.flat_map(|(_, formation)| {
        let release = formation.release.iter().flat_map(|release| &release.processes);
        release.filter(|(name, _)| formation.processes.get(*name).is_some_and(|count| *count > 0))
    });
    let services: BTreeSet<String> =
        processes.flat_map(|(_, process)| records::services_of(process)).collect();
    view.answering.clear();
    for service in services {
        let jobs = cluster.answering(&service).await?;
        view.answering.insert(service, jobs);
    }
    Ok(())
}

/// Tells the planner about a request that is for a shared volume. A pending volume may still move to another host.
fn set_shared(process: &mut placement::Process, request: &VolumeReq, found: Option<&Volume>) {
    if found.is_none() && !request.is_shared() {
        return;
    }
    process.volumes.retain(|need| need.path != request.path);
    let created = found.filter(|it| it.state == Some(controller_api::VolumeState::Created));
    if let Some((volume, host)) = created.and_then(|it| it.id.clone().zip(it.host_id.clone())) {
        process.shared = SharedVolumes::On { volume, host };
    } else if process.shared == SharedVolumes::None {
        process.shared = SharedVolumes::New;
    }
}

impl View {
    /// Adds orders sent while the controller was unavailable to the recorded jobs: such a job may run.
    pub(crate) fn add_offline_orders(&mut self, cache: &Cache) {
        for (id, order) in cache.durable.iter().flat_map(|durable| &durable.orders) {
            let key = FormationKey { app: order.app.clone(), release: order.release.clone() };
            if cache.lists(id) || self.recorded.contains_key(id) {
                continue;
            }
            let (Some(formation), Ok(uuid), Ok(host)) =
                (self.formations.get(&key), JobUuid::try_from(id), id.host_part().parse())
            else {
                continue;
            };
            let process = order.process.as_str().into();
            let job = records::intended(formation, &key, &process, (&uuid, &host));
            self.recorded.insert(id.clone(), job);
            self.offline_orders.insert(id.clone());
        }
    }

    /// Whether a job is up: one with services is registered in all of them.
    pub(crate) fn answers(&self, active: &ActiveJob, key: &FormationKey) -> bool {
        let process = self.formations.get(key).and_then(|formation| {
            records::process_of(formation, &records::process_type(&active.job))
        });
        let process = process.filter(|_| records::is_formation_job(&active.job));
        // The services of a type that is scaled to zero are not read, but its host reports a failing check.
        let name = records::process_type(&active.job);
        let desired = self.desired.get(key).and_then(|formation| formation.processes.get(&name));
        let fails = desired.is_none_or(|process| process.count == 0)
            && active.status == host_api::JobStatus::Running
            && active.error.is_some();
        process.into_iter().flat_map(records::services_of).all(|service| {
            self.answering.get(&service).map_or(!fails, |jobs| jobs.contains(&active.job.id))
        })
    }

    /// Whether a job has exited by itself, and its process type's restart policy does not replace it.
    pub(crate) fn has_completed(&self, active: &ActiveJob, key: &FormationKey) -> bool {
        let release = self.formations.get(key).and_then(|formation| formation.release.as_ref());
        let name = records::process_type(&active.job);
        let is_evicted =
            active.error.as_ref().is_some_and(|it| it.contains(host_api::HOST_OUT_OF_MEMORY));
        !active.force_stop
            && !is_evicted
            && records::is_formation_job(&active.job)
            && release.is_some_and(|it| it.completes(name.as_str(), active.exit_status))
    }

    /// Follows the controller, which has reduced the count because a job has completed.
    pub(crate) fn reduce_count(&mut self, key: &FormationKey, name: &ProcessName) {
        if let Some(process) = self.desired.get_mut(key).and_then(|it| it.processes.get_mut(name)) {
            process.count = process.count.saturating_sub(1);
        }
    }

    /// Whether an ended job is about to be restarted by its host.
    pub(crate) fn restarts_on_host(
        &self,
        active: &ActiveJob,
        reported: Option<JobState>,
        wall: Wall,
    ) -> bool {
        let ended = active.ended_at.wall().map(Wall::since_epoch).unwrap_or_default();
        active.job.resurrect
            && !active.force_stop
            && reported != Some(JobState::Stopping)
            && !self.replaced_by_host.contains(&active.job.id)
            && wall.since_epoch().saturating_sub(ended) < RESURRECTION
    }

    /// Takes the record of a job that waits for a host, to be used by the job that gets one.
    pub(crate) fn take_waiting(
        &mut self,
        key: &FormationKey,
        process: &ProcessName,
    ) -> Option<JobUuid> {
        let waiting = self.waiting.get_mut(&(key.clone(), process.clone()))?;
        waiting.pop().and_then(|job| job.uuid)
    }

    /// Whether a restart wants a replacement beside the job. The planner then treats it like a one-off job.
    fn restart_replaces(&self, id: &JobId) -> bool {
        self.restart_step(id).is_some_and(|(step, uuid)| step.replace.contains(uuid))
    }

    /// Whether a restart wants the job stopped.
    pub(crate) fn restart_stops(&self, id: &JobId) -> bool {
        self.restart_step(id).is_some_and(|(step, uuid)| step.stop.contains(uuid))
    }

    fn restart_step(&self, id: &JobId) -> Option<(&RestartStep, &JobUuid)> {
        let job = self.recorded.get(id)?;
        let formation = self.formations.get(&records::key_of(job)?)?;
        Some((formation.restart_step.as_ref()?, job.uuid.as_ref()?))
    }

    /// The number that decides which job stops first. Jobs that their hosts restart, such as database servers, stop
    /// in the order of their age instead.
    fn number(&self, id: &JobId) -> u32 {
        let number = self.recorded.get(id).and_then(|job| {
            let formation = self.formations.get(&records::key_of(job)?)?;
            let process = formation.release.as_ref()?.processes.get(&job.process_type)?;
            job.number().filter(|_| !process.resurrect)
        });
        number.unwrap_or(0)
    }

    /// Builds the planner's input.
    pub(crate) fn snapshot(&self, cache: &Cache, wall: Wall) -> Snapshot {
        let mut snapshot = Snapshot {
            formations: self.scheduled_formations(),
            retries: cache.retries.clone(),
            refusals: cache.refusals.iter().map(|known| known.refusal.clone()).collect(),
            generation: cache.generation,
            ..Snapshot::default()
        };
        let mut listed = BTreeSet::new();
        for (id, host) in &cache.hosts {
            snapshot.hosts.insert(id.clone(), hosts::planned_host(host, cache));
            for active in &host.report.jobs {
                listed.insert(&active.job.id);
                snapshot.jobs.extend(self.planned_job(id, active, cache, wall));
            }
        }
        let unlisted = self.recorded.iter().filter(|(id, _)| !listed.contains(id));
        snapshot.jobs.extend(unlisted.filter_map(|(id, job)| self.planned_record(id, job)));
        snapshot.volumes = self.planned_volumes(&self.holders(cache, wall));
        snapshot
    }

    /// All formations but those of apps that are being updated. The planner leaves jobs without a formation alone.
    fn scheduled_formations(&self) -> BTreeMap<FormationKey, placement::Formation> {
        let apps = self.formations.values().filter_map(|formation| formation.app.as_ref());
        let updating: BTreeSet<_> =
            apps.filter(|app| app.is_updating()).filter_map(|app| app.id.as_ref()).collect();
        let mut formations = self.desired.clone();
        formations.retain(|key, _| !updating.contains(&key.app));
        let shared: Vec<&Volume> =
            self.volumes.iter().filter(|volume| volume.is_shared()).collect();
        for (key, formation) in &mut formations {
            let Some(expanded) = self.formations.get(key) else { continue };
            for (name, process) in &mut formation.processes {
                let requests = records::process_of(expanded, name).map(|process| &process.volumes);
                for request in requests.into_iter().flatten() {
                    let found =
                        request.find_shared(&key.app, name.as_str(), shared.iter().copied());
                    set_shared(process, request, found);
                }
            }
        }
        formations
    }

    /// The job that uses each volume, or used it and is about to restart. A job's own volumes are the truth:
    /// hosts restart jobs without changing the volume's record.
    pub(crate) fn holders(&self, cache: &Cache, wall: Wall) -> BTreeMap<String, JobId> {
        let mut holders = BTreeMap::new();
        let mut listed = BTreeSet::new();
        let jobs = cache.hosts.values().flat_map(|host| &host.report.jobs);
        for active in jobs.filter(|active| !active.job.config.volumes.is_empty()) {
            let id = &active.job.id;
            listed.insert(id);
            let recorded = self.recorded.get(id).and_then(|job| job.state);
            let reported = recorded.or(cache.reported.get(id).copied());
            if !active.status.has_ended() || self.restarts_on_host(active, reported, wall) {
                let volumes = active.job.config.volumes.iter();
                holders.extend(volumes.map(|bound| (bound.volume.clone(), id.clone())));
            }
        }
        for (id, job) in self.recorded.iter().filter(|(id, _)| !listed.contains(id)) {
            holders.extend(job.volumes.iter().map(|volume| (volume.to_string(), id.clone())));
        }
        holders
    }

    fn planned_job(
        &self,
        host: &HostId,
        active: &ActiveJob,
        cache: &Cache,
        wall: Wall,
    ) -> Option<placement::Job> {
        let key = records::owner(&active.job);
        let reported = cache.reported.get(&active.job.id).copied();
        let recorded = self.recorded.get(&active.job.id).and_then(|job| job.state);
        let stopping = reported == Some(JobState::Stopping)
            || recorded == Some(JobState::Stopping)
            || self.restart_stops(&active.job.id);
        let answers = key.as_ref().is_none_or(|key| self.answers(active, key));
        let state = match active.status {
            host_api::JobStatus::Starting | host_api::JobStatus::Running if stopping => {
                placement::JobState::Stopping
            }
            host_api::JobStatus::Running if answers => placement::JobState::Running,
            host_api::JobStatus::Starting | host_api::JobStatus::Running => {
                placement::JobState::Starting
            }
            host_api::JobStatus::Done
            | host_api::JobStatus::Crashed
            | host_api::JobStatus::Failed => {
                if !self.restarts_on_host(active, recorded.or(reported), wall) {
                    return None;
                }
                placement::JobState::Resurrecting
            }
        };
        Some(placement::Job {
            id: active.job.id.clone(),
            host: host.clone(),
            formation: key.filter(|_| {
                records::is_formation_job(&active.job) && !self.restart_replaces(&active.job.id)
            }),
            number: self.number(&active.job.id),
            process: records::process_type(&active.job),
            state,
            created: active.created_at.wall().unwrap_or_default(),
            reservation: records::reservation(&active.job.resources),
        })
    }

    /// A job that its host does not list: it is ordered and not confirmed, or its host has never answered.
    fn planned_record(&self, id: &JobId, job: &Job) -> Option<placement::Job> {
        let state = match job.state? {
            JobState::Pending | JobState::Blocked => placement::JobState::Intended,
            JobState::Starting => placement::JobState::Starting,
            JobState::Up => placement::JobState::Running,
            JobState::Stopping => placement::JobState::Stopping,
            JobState::Down | JobState::Crashed | JobState::Failed => return None,
        };
        let (key, process) =
            (records::key_of(job), placement::ProcessName::from(job.process_type.as_str()));
        let desired = key
            .as_ref()
            .and_then(|key| self.desired.get(key))
            .and_then(|desired| desired.processes.get(&process));
        Some(placement::Job {
            id: id.clone(),
            host: records::host_of(job)?,
            reservation: desired.map(|desired| desired.reservation).unwrap_or_default(),
            // One-off jobs have no process type, and no formation.
            formation: key.filter(|_| !job.process_type.is_empty() && !self.restart_replaces(id)),
            number: self.number(id),
            process,
            state,
            created: job.created_at.and_then(controller_api::Timestamp::wall).unwrap_or_default(),
        })
    }

    fn planned_volumes(
        &self,
        holders: &BTreeMap<String, JobId>,
    ) -> BTreeMap<VolumeId, placement::Volume> {
        let durable = self.volumes.iter().filter(|volume| {
            !volume.delete_on_stop
                && volume.name.is_empty()
                && !volume.app_deleted
                && volume.state != Some(controller_api::VolumeState::Destroyed)
        });
        let planned = durable.filter_map(|volume| {
            let id = volume.id.clone()?;
            let state = match holders.get(id.as_str()) {
                _ if volume.decommissioned_at.is_some() => VolumeState::Decommissioned,
                Some(job) => VolumeState::InUse(job.clone()),
                None => VolumeState::Free,
            };
            let used = volume.used_at.or(volume.updated_at);
            let planned = placement::Volume {
                host: volume.host_id.clone()?,
                formation: FormationKey {
                    app: volume.app.clone()?,
                    release: volume.release.clone()?,
                },
                process: volume.job_type.as_str().into(),
                path: volume.path.clone(),
                used: used.and_then(controller_api::Timestamp::wall).unwrap_or_default(),
                state,
            };
            Some((id, planned))
        });
        planned.collect()
    }
}
