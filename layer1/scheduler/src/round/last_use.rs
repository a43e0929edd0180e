//! Keeps the replacement of a failed job on that job's volumes.
//!
//! A job gets the most recently used volume. The controller dates a volume's use by the last change of its job's record,
//! which is the job's start until a round has recorded its exit. A volume that scaling down has left would seem newer.

use std::time::Duration;

use controller_api::JobState;
use kit_clock::Wall;
use kit_ids::VolumeId;
use placement::{Snapshot, VolumeState};

use crate::cache::Cache;
use crate::view::View;

/// The volumes of each job that the controller believes to be running.
pub(super) fn mounted(view: &View) -> Vec<Vec<VolumeId>> {
    let running = view.recorded.values().filter(|job| {
        matches!(job.state, Some(JobState::Starting | JobState::Up)) && !job.volumes.is_empty()
    });
    running.map(|job| job.volumes.clone()).collect()
}

/// Dates the `mounted` volumes after all others if their job has exited or their host does not respond.
pub(super) fn correct(snapshot: &mut Snapshot, mounted: &[Vec<VolumeId>], cache: &Cache) {
    let mut latest = snapshot.volumes.values().map(|volume| volume.used).max().unwrap_or_default();
    for of_job in mounted {
        // A time for each job keeps its volumes together.
        latest = Wall::from_epoch(latest.since_epoch() + Duration::from_micros(1));
        for id in of_job {
            let Some(volume) = snapshot.volumes.get_mut(id) else { continue };
            let host = cache.hosts.get(&volume.host);
            if volume.state == VolumeState::Free
                || host.is_none_or(|host| host.unresponsive_since.is_some())
            {
                volume.used = latest;
            }
        }
    }
}
