//! Finds the volumes that former replicas left behind, such as that of a stand-in after the lost host has returned.

use kit_clock::Wall;
use kit_ids::VolumeId;

use crate::{
    FormationKey, HostState, JobState, Policy, ProcessName, Snapshot, Volume, VolumeState,
};

/// Volumes of a replicated database that none of its jobs needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurplusVolumes {
    /// The formation that runs the database.
    pub formation: FormationKey,
    /// The process type of its servers.
    pub process: ProcessName,
    /// Unused volumes on hosts that respond.
    pub volumes: Vec<VolumeId>,
}

/// The volumes that have been unused for a while although all servers of their database run, in one release. Such
/// a volume may still hold the only copy of a write: the caller must check the database before it deletes one.
pub fn surplus_volumes(snapshot: &Snapshot, policy: &Policy, wall: Wall) -> Vec<SurplusVolumes> {
    let is_unused = |volume: &Volume| {
        let host = snapshot.hosts.get(&volume.host).map(|host| host.state);
        volume.state == VolumeState::Free
            && matches!(host, Some(HostState::Serving | HostState::Draining))
            && wall.since_epoch().saturating_sub(volume.used.since_epoch()) >= policy.stand_in_after
    };
    let mut found = Vec::new();
    for (key, formation) in &snapshot.formations {
        for (name, process) in &formation.processes {
            if !process.replicated
                || process.count == 0
                || !is_settled(snapshot, key, name, process.count)
            {
                continue;
            }
            let unused = snapshot.volumes.iter().filter(|(_, volume)| {
                volume.formation.app == key.app && volume.process == *name && is_unused(volume)
            });
            let volumes: Vec<_> = unused.map(|(id, _)| id.clone()).collect();
            if !volumes.is_empty() {
                found.push(SurplusVolumes {
                    formation: key.clone(),
                    process: name.clone(),
                    volumes,
                });
            }
        }
    }
    found
}

/// Whether exactly `count` jobs of the app's process type exist, all of them running and of this formation.
fn is_settled(snapshot: &Snapshot, key: &FormationKey, name: &ProcessName, count: u32) -> bool {
    let jobs = snapshot.jobs.iter().filter(|job| {
        job.process == *name && job.formation.as_ref().is_some_and(|of| of.app == key.app)
    });
    jobs.clone().count() == count as usize
        && jobs
            .into_iter()
            .all(|job| job.state == JobState::Running && job.formation.as_ref() == Some(key))
}
