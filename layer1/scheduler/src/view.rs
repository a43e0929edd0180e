//! What one round knows of the apps that it covers: a copy from the controller's mirror, completed by further reads.

mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{ExpandedFormation, Job, JobState, Volume};
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_clock::Mono;
use kit_ids::{AppId, HostId, JobId};
use placement::{FormationKey, Policy, ProcessName};

use crate::cache::Cache;
use crate::cluster::{Cluster, Lookup, Unavailable};
use crate::mirror::ControllerMirror;
use crate::scope::{self, Scope};
use crate::{deleted, hosts, records};

/// What controller and discoverd report. The hosts' reports are in the cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) scope: Scope,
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
    /// Records that `recorded` reflects already, and that the controller has yet to get.
    pub(crate) unrecorded: Vec<Job>,
    /// The numbers of jobs whose exit is among them. The controller considers these numbers taken.
    pub(crate) released_numbers: BTreeMap<(FormationKey, ProcessName), BTreeSet<u32>>,
}

impl View {
    pub(crate) fn empty() -> Self {
        Self { scope: Scope::none(), ..Self::default() }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.scope == Scope::All
    }

    pub(crate) fn covers(&self, app: &AppId) -> bool {
        self.scope.covers(Some(app))
    }

    /// Copies the apps of a larger scope that the view does not cover yet.
    pub(crate) fn widen(&mut self, mirror: &ControllerMirror, scope: Scope) {
        self.volumes.retain(|volume| volume.app.is_some());
        for (id, app) in &mirror.apps {
            if id.as_ref().is_some_and(|id| !scope.covers(Some(id)) || self.covers(id)) {
                continue;
            }
            for (key, formation) in &app.formations {
                self.add_formation(key.clone(), formation.clone());
            }
            for job in &app.jobs {
                if let Some(id) = records::id_of(job) {
                    self.recorded.insert(id, job.clone());
                } else if let Some(key) = records::key_of(job) {
                    let process = job.process_type.as_str().into();
                    self.waiting.entry((key, process)).or_default().push(job.clone());
                }
            }
            self.volumes.extend(app.volumes.iter().cloned());
        }
        self.scope = scope;
    }

    fn add_formation(&mut self, key: FormationKey, formation: ExpandedFormation) {
        self.desired.insert(key.clone(), records::planned_formation(&formation));
        self.formations.insert(key, formation);
    }
}

/// Builds the view from the updated mirrors. Fails if the controller or discoverd do not respond.
pub(crate) async fn read<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    policy: &Policy,
    now: Mono,
) -> Result<View, Unavailable> {
    let scope = scope::take(cache);
    let mut view = View::empty();
    view.widen(&cache.controller, scope);
    hosts::settle(cluster, cache, &view, policy, now).await;
    read_other_formations(cluster, cache, &mut view, now).await?;
    deleted::read_apps(cluster, cache, &mut view, now).await?;
    view.add_offline_orders(cache);
    read_jobs(cluster, cache, &mut view).await?;
    Ok(view)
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
    let keys = cache.watched.union(&with_jobs).filter(|key| view.covers(&key.app));
    let keys: Vec<FormationKey> = keys.cloned().collect();
    for key in keys {
        if view.formations.contains_key(&key) {
            continue;
        }
        match cluster.formation(&key).await? {
            // It has become active since the mirror was updated, possibly together with new volumes.
            Lookup::Found(formation) if formation.processes.values().any(|count| *count > 0) => {
                cache.revisit(&key.app);
            }
            Lookup::Found(formation) => {
                if formation.pending_scale_request.is_none() && !with_jobs.contains(&key) {
                    cache.watched.remove(&key);
                } else {
                    cache.watched.insert(key.clone());
                }
                view.add_formation(key, *formation);
            }
            Lookup::Deleted => {
                if cache.is_deleted(&key, now) {
                    view.desired.insert(key, placement::Formation::default());
                }
            }
            Lookup::Unknown if of_platform.contains(&key) || !cache.controller.has_formations() => {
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
