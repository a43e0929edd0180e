//! Which volumes of a replicated database have its data. Only its servers know that: a volume that was used a moment
//! ago may be empty.

use std::collections::{BTreeMap, BTreeSet};

use kit_clock::{Mono, Wall};
use kit_ids::VolumeId;

use crate::fleet::{Fleet, HostAvailability};
use crate::{FormationKey, Policy, ProcessName, Snapshot, VolumeState};

/// The replication chain of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Database {
    /// When the chain was read.
    pub read_at: Wall,
    /// The volumes of the chain's servers. Other volumes are empty or outdated.
    pub roles: BTreeMap<VolumeId, VolumeRole>,
}

/// What a volume of a chain contains, from the least to the most valuable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeRole {
    /// A copy that may lack writes.
    Replica,
    /// A copy with every acknowledged write.
    Sync,
    /// The data of the current primary.
    Primary,
}

/// The databases whose chains can change the plan: those with too many or too few servers, or with a volume that is
/// unused or on a lost host. Each is named once, by one of its formations.
pub fn databases_to_read(
    snapshot: &Snapshot,
    policy: &Policy,
    now: Mono,
) -> Vec<(FormationKey, ProcessName)> {
    let fleet = Fleet::new(snapshot, policy, now);
    let mut unsettled = BTreeSet::new();
    for volume in snapshot.volumes.values() {
        let is_unused = match volume.state {
            VolumeState::Free => true,
            VolumeState::InUse(_) => fleet.availability(&volume.host) == HostAvailability::Lost,
            VolumeState::Decommissioned => false,
        };
        unsettled.extend(is_unused.then_some((&volume.formation.app, &volume.process)));
    }
    let mut counts = BTreeMap::<_, u32>::new();
    for job in snapshot.jobs.iter().filter(|job| job.state.counts()) {
        if let Some(key) = &job.formation {
            *counts.entry((key, &job.process)).or_default() += 1;
        }
    }
    let mut found = BTreeMap::new();
    for (key, formation) in &snapshot.formations {
        for (name, process) in &formation.processes {
            if process.replicated
                && process.count > 0
                && (counts.get(&(key, name)) != Some(&process.count)
                    || unsettled.contains(&(&key.app, name)))
            {
                found.insert((&key.app, name), (key.clone(), name.clone()));
            }
        }
    }
    found.into_values().collect()
}
