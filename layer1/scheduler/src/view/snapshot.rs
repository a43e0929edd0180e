//! Builds the planner's snapshot from the view and the hosts' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{Job, JobState, JobUuid, RestartStep, Volume, VolumeReq};
use host_api::ActiveJob;
use kit_clock::Wall;
use kit_ids::{HostId, JobId, VolumeId};
use placement::{FormationKey, ProcessName, SharedVolumes, Snapshot, VolumeState};

use super::View;
use crate::cache::{Cache, KnownHost};
use crate::{hosts, lineage, records};

/// How long a host may take to restart a job with `resurrect` before the scheduler replaces it.
const RESURRECTION: Duration = Duration::from_secs(60);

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
            && active.successor.is_none()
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

    /// Whether an exited job is about to be restarted by its host. Hosts report that only for restart policies.
    pub(crate) fn restarts_on_host(
        &self,
        active: &ActiveJob,
        reported: Option<JobState>,
        wall: Wall,
    ) -> bool {
        if active.awaits_restart() {
            return true;
        }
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
    pub(crate) fn restart_replaces(&self, id: &JobId) -> bool {
        self.restart_step(id).is_some_and(|(step, uuid)| step.replace.contains(uuid))
    }

    /// The same for a listed job. A successor takes its predecessor's place in the restart.
    fn restart_replaces_lineage(&self, host: &KnownHost, active: &ActiveJob) -> bool {
        let formation = records::owner(&active.job).and_then(|key| self.formations.get(&key));
        formation.and_then(|it| it.restart_step.as_ref()).is_some_and(|step| {
            let mut uuids =
                lineage::ancestry(host, active).filter_map(|id| JobUuid::try_from(&id).ok());
            uuids.any(|uuid| step.replace.contains(&uuid))
        })
    }

    /// Whether a restart wants the job or one of its predecessors stopped.
    pub(crate) fn restart_stops(&self, id: &JobId, cache: &Cache) -> bool {
        let Some((step, uuid)) = self.restart_step(id) else { return false };
        let is_named = |id: JobId| JobUuid::try_from(&id).is_ok_and(|it| step.stop.contains(&it));
        let host = id.host_part().parse().ok().and_then(|host: HostId| cache.hosts.get(&host));
        step.stop.contains(uuid)
            || host.is_some_and(|host| {
                let listed = host.report.jobs.iter().find(|it| lineage::current_id(it) == id);
                listed.is_some_and(|active| lineage::ancestry(host, active).any(is_named))
            })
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
            snapshot.omitted.insert(id.clone(), host.omitted.clone());
            for active in &host.report.jobs {
                listed.extend([&active.job.id, lineage::current_id(active)]);
                snapshot.jobs.extend(self.planned_job(host, active, cache, wall));
                if lineage::backed_off_restarts(active).is_some_and(placement::is_due_to_move) {
                    snapshot.failing.insert(lineage::current_id(active).clone());
                }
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
            let id = lineage::current_id(active);
            listed.extend([&active.job.id, id]);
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
        host: &KnownHost,
        active: &ActiveJob,
        cache: &Cache,
        wall: Wall,
    ) -> Option<placement::Job> {
        let key = records::owner(&active.job);
        let id = lineage::current_id(active);
        let reported = cache.reported.get(id).copied();
        let recorded = self.recorded.get(id).and_then(|job| job.state);
        let stopping = reported == Some(JobState::Stopping)
            || recorded == Some(JobState::Stopping)
            || self.restart_stops(id, cache);
        let answers = key.as_ref().is_none_or(|key| self.answers(active, key));
        let state = match active.status {
            _ if stopping && lineage::is_live(active) => placement::JobState::Stopping,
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
            id: id.clone(),
            host: host.info.id.clone(),
            formation: key.filter(|_| {
                records::is_formation_job(&active.job)
                    && !self.restart_replaces_lineage(host, active)
            }),
            number: self.number(id),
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
