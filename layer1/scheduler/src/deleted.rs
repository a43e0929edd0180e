//! Removes what deleted apps leave behind: running one-off jobs and volumes. Jobs of their formations end
//! like those of any formation that is scaled to zero.
//!
//! Jobs are stopped only on the controller's word: it has a record of the job or volume but not the app, or
//! it has not known the app for a while.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{Job, JobState, Volume, VolumeState};
use futures_util::StreamExt as _;
use kit_clock::{Mono, Wall};
use kit_ids::{AppId, HostId, JobId};

use crate::cache::{Cache, KnownHost};
use crate::cluster::{Cluster, Unavailable};
use crate::records;
use crate::round::Scheduler;
use crate::view::View;

/// Volumes deleted in one round; the next round continues.
const DESTROYED_PER_ROUND: usize = 32;
const CONCURRENT_DELETIONS: usize = 8;

/// Finds one-off jobs whose app was deleted.
pub(crate) async fn read_apps<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    view: &mut View,
    now: Mono,
) -> Result<(), Unavailable> {
    let one_off = one_off_jobs(cache);
    cache.apps.retain(|app, _| one_off.contains_key(app));
    if !cache.controller.has_formations() {
        return Ok(());
    }
    let running: BTreeSet<AppId> = view.formations.keys().map(|key| key.app.clone()).collect();
    for (app, jobs) in one_off {
        if running.contains(&app) || !cache.needs_check(&app, now) {
            continue;
        }
        let is_there = cluster.has_app(&app).await?;
        let is_long_missing = cache.note_app(&app, is_there, now);
        // A job is recorded only for an app that the controller has or had.
        let was_there = || jobs.iter().any(|(_, id)| view.recorded.contains_key(id));
        if !is_there && (is_long_missing || was_there()) {
            view.orphaned_jobs.extend(jobs);
        }
    }
    Ok(())
}

fn one_off_jobs(cache: &Cache) -> BTreeMap<AppId, Vec<(HostId, JobId)>> {
    let mut by_app = BTreeMap::<AppId, Vec<_>>::new();
    for (host, known) in cache.hosts.iter().filter(|(_, known)| known.unresponsive_since.is_none())
    {
        let running = known.report.jobs.iter().filter(|active| {
            !active.status.has_ended()
                && !records::is_formation_job(&active.job)
                && !records::is_of_platform(&active.job)
        });
        for active in running {
            if let Some(key) = records::owner(&active.job) {
                by_app.entry(key.app).or_default().push((host.clone(), active.job.id.clone()));
            }
        }
    }
    by_app
}

impl<C: Cluster> Scheduler<C> {
    /// Stops one-off jobs whose app was deleted.
    pub(crate) async fn stop_orphaned_jobs(&self, view: &mut View) {
        for (host, id) in std::mem::take(&mut view.orphaned_jobs) {
            let job =
                self.stored_record(view, &id).filter(|job| job.state != Some(JobState::Stopping));
            if let Some(job) = job {
                tracing::info!(job = %id, "stopping job: its app was deleted");
                let record = Job { state: Some(JobState::Stopping), ..job.clone() };
                if let Err(error) = self.cluster.record(&record).await {
                    tracing::warn!(job = %id, %error, "cannot stop the job: the controller is unavailable");
                    continue;
                }
                view.recorded.insert(id.clone(), record);
            }
            self.send_stop(view, &host, &id).await;
        }
    }

    /// Deletes removed volumes and those of deleted apps once they are no longer kept, no job uses them and
    /// their host responds.
    pub(crate) async fn destroy_orphaned_volumes(&self, view: &View, wall: Wall) {
        let orphaned = view
            .volumes
            .iter()
            .filter(|volume| volume.app_deleted && volume.state != Some(VolumeState::Destroyed));
        let orphaned: Vec<&Volume> = orphaned.collect();
        if orphaned.is_empty() {
            return;
        }
        let holders = view.holders(&self.cache, wall);
        let free = orphaned.into_iter().filter(|volume| {
            let is_held = |id: &kit_ids::VolumeId| holders.contains_key(id.as_str());
            !volume.id.as_ref().is_none_or(is_held) && self.responsive_host(volume).is_some()
        });
        futures_util::stream::iter(free.take(DESTROYED_PER_ROUND))
            .for_each_concurrent(CONCURRENT_DELETIONS, |volume| self.destroy(volume))
            .await;
    }

    fn responsive_host(&self, volume: &Volume) -> Option<&KnownHost> {
        let host = self.cache.hosts.get(volume.host_id.as_ref()?);
        host.filter(|host| host.unresponsive_since.is_none())
    }

    pub(crate) async fn destroy(&self, volume: &Volume) {
        let (Some(id), Some(host)) = (&volume.id, self.responsive_host(volume)) else { return };
        let destroyed = async {
            self.cluster.destroy_volume(&host.info, id).await?;
            let record = Volume { state: Some(VolumeState::Destroyed), ..volume.clone() };
            self.cluster.record_volume(&record).await
        };
        match destroyed.await {
            Ok(()) => {
                tracing::info!(volume = %id, host = %host.info.id, "orphaned volume destroyed")
            }
            Err(error) => {
                tracing::warn!(volume = %id, %error, "cannot destroy an orphaned volume, retrying");
            }
        }
    }
}
