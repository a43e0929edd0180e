//! Lets jobs wait for volumes that are sealed for a move. Their host would refuse the jobs anyway, but the back-off
//! after a real refusal would delay them once the move has ended.

use std::time::Duration;

use controller_api::Volume;
use kit_clock::Mono;
use placement::{Refusal, SharedVolumes, Snapshot};

/// How soon the next round checks the volumes again.
const RECHECK: Duration = Duration::from_secs(1);

/// Adds a refusal for each process type that uses a sealed volume, so that its jobs stay tied to their volumes.
pub(super) fn wait_for_sealed(volumes: &[Volume], snapshot: &mut Snapshot, now: Mono) {
    let sealed =
        volumes.iter().filter(|it| it.sealed_for.is_some() && it.decommissioned_at.is_none());
    for volume in sealed {
        let (Some(host), Some(target)) = (&volume.host_id, &volume.move_target) else { continue };
        for (key, formation) in &snapshot.formations {
            for (name, process) in &formation.processes {
                let is_own =
                    volume.app.as_ref() == Some(&key.app) && volume.job_type == name.as_str();
                let is_shared = matches!(
                    &process.shared,
                    SharedVolumes::On { volume: id, .. } if volume.id.as_ref() == Some(id)
                );
                if is_own || is_shared {
                    snapshot.refusals.push(Refusal {
                        host: host.clone(),
                        formation: key.clone(),
                        process: name.clone(),
                        why: format!("the volume {} is moving to {target}", volume.label()),
                        since: now,
                        until: now + RECHECK,
                    });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kit_units::Bytes;
    use placement::{
        Formation, FormationKey, Host, HostState, Policy, Process, Reservation, VolumeNeed,
        VolumeState,
    };

    use super::*;

    #[test]
    fn a_job_waits_for_its_sealed_volume_and_gets_no_empty_one() {
        let id = "0c000000-0000-4000-8000-000000000001";
        let key = FormationKey { app: id.parse().unwrap(), release: id.parse().unwrap() };
        let capacity = Reservation { memory: Bytes::gib(8), ..Reservation::default() };
        let host = Host { tags: [].into(), capacity, state: HostState::Serving };
        let need = VolumeNeed { path: "/data".to_owned(), delete_on_stop: false };
        let web = Process { count: 1, volumes: vec![need], ..Process::default() };
        let formation =
            Formation { processes: [("web".into(), web)].into(), ..Formation::default() };
        let planned = placement::Volume {
            host: "host0".parse().unwrap(),
            formation: key.clone(),
            process: "web".into(),
            path: "/data".to_owned(),
            used: kit_clock::Wall::default(),
            state: VolumeState::Free,
        };
        let mut snapshot = Snapshot {
            hosts: ["host0", "host1"].map(|name| (name.parse().unwrap(), host.clone())).into(),
            formations: [(key, formation)].into(),
            volumes: [(id.parse().unwrap(), planned)].into(),
            ..Snapshot::default()
        };
        let record = serde_json::json!({
            "id": id, "app": id, "host_id": "host0", "job_type": "web", "path": "/data", "move_target": "host1",
        });
        let mut record: Volume = serde_json::from_value(record).unwrap();
        let mut plan = |record: &Volume| {
            wait_for_sealed(std::slice::from_ref(record), &mut snapshot, Mono::ZERO);
            placement::plan(&snapshot, &Policy::default(), Mono::ZERO)
        };
        assert_eq!(plan(&record).starts().count(), 1, "jobs start during the first copy");
        record.sealed_for = id.parse().ok();
        let waiting = plan(&record);
        assert_eq!(waiting.starts().count(), 0);
        assert!(waiting.unplaced[0].reason.to_string().ends_with("web:/data is moving to host1"));
    }
}
