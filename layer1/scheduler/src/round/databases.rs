//! Tells the planner which volumes have the data of each replicated database.

use std::collections::BTreeMap;

use controller_api::{DatabaseCluster, DatabaseServer, JobUuid};
use futures_util::StreamExt as _;
use kit_clock::{Mono, Wall};
use kit_ids::{JobId, VolumeId};
use placement::{Database, Snapshot, Volume, VolumeRole};

use super::Scheduler;
use crate::cluster::Cluster;
use crate::records;
use crate::view::View;

/// How many databases are read at a time.
const CONCURRENT_READS: usize = 16;

impl<C: Cluster> Scheduler<C> {
    /// Adds the databases that can be read in time. The planner takes no risk with the others.
    pub(super) async fn read_databases(
        &self,
        view: &View,
        snapshot: &mut Snapshot,
        now: Mono,
        wall: Wall,
    ) {
        let wanted = placement::databases_to_read(snapshot, &self.policy, now);
        let read: Vec<_> = futures_util::stream::iter(wanted)
            .map(|(key, name)| async move {
                let service = &records::process_of(view.formations.get(&key)?, &name)?.service;
                let cluster = self.cluster.database(service).await.inspect_err(|error| {
                    tracing::warn!(service, %error, "cannot read the state of a database, retrying");
                });
                Some((key.app, name, cluster.ok()?))
            })
            .buffer_unordered(CONCURRENT_READS)
            .take_until(tokio::time::sleep(self.controller_timeout()))
            .filter_map(std::future::ready)
            .collect()
            .await;
        for (app, name, cluster) in read {
            let volumes = snapshot.volumes.iter();
            let volumes = volumes.filter(|(_, it)| it.formation.app == app && it.process == name);
            let used_by = |job: &JobId, volume: &VolumeId| self.has_used(view, job, volume);
            let roles = roles(&cluster, volumes.collect(), used_by);
            snapshot.databases.insert((app, name), Database { read_at: wall, roles });
        }
    }

    /// Hosts list the exited jobs of a volume; its record names only the last one.
    fn has_used(&self, view: &View, job: &JobId, volume: &VolumeId) -> bool {
        let host = job
            .host_part()
            .parse()
            .ok()
            .and_then(|host: kit_ids::HostId| self.cache.hosts.get(&host));
        let mut listed = host.into_iter().flat_map(|host| &host.report.jobs);
        match listed.find(|active| active.job.id == *job) {
            Some(active) => active.job.config.volumes.iter().any(|it| it.volume == volume.as_str()),
            None => JobUuid::try_from(job).is_ok_and(|uuid| {
                let mut records = view.volumes.iter();
                records.any(|it| it.id.as_ref() == Some(volume) && it.job.as_ref() == Some(&uuid))
            }),
        }
    }
}

/// Finds each server's volume by its job. If nobody remembers the job, it is the last used one on the server's host.
fn roles(
    cluster: &DatabaseCluster,
    mut volumes: Vec<(&VolumeId, &Volume)>,
    used_by: impl Fn(&JobId, &VolumeId) -> bool,
) -> BTreeMap<VolumeId, VolumeRole> {
    volumes.sort_by_key(|(_, volume)| std::cmp::Reverse(volume.used));
    let mut roles = BTreeMap::new();
    let mut servers: Vec<&DatabaseServer> = cluster.servers.iter().collect();
    for by_job in [true, false] {
        servers.retain(|server| {
            let is_own = |(id, volume): &(&VolumeId, &Volume)| {
                volume.host.as_str() == server.host
                    && (!by_job || server.job.parse().is_ok_and(|job| used_by(&job, id)))
            };
            let Some(at) = volumes.iter().position(is_own) else { return true };
            let (id, _) = volumes.remove(at);
            roles.extend(role(server, cluster.synced).map(|role| (id.clone(), role)));
            false
        });
    }
    roles
}

fn role(server: &DatabaseServer, synced: bool) -> Option<VolumeRole> {
    match server.role.as_str() {
        "primary" => Some(VolumeRole::Primary),
        "sync" if synced => Some(VolumeRole::Sync),
        "unassigned" => None,
        _ => Some(VolumeRole::Replica),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use placement::{FormationKey, VolumeState};

    use super::*;

    #[test]
    fn an_empty_volume_on_the_primarys_host_is_not_taken_for_its_data() {
        let uuid = |number: u64| format!("00000000-0000-4000-8000-{number:012}");
        let volume = |number: u64| {
            let volume = Volume {
                host: "a".parse().unwrap(),
                formation: FormationKey {
                    app: uuid(8).parse().unwrap(),
                    release: uuid(9).parse().unwrap(),
                },
                process: "db".into(),
                path: "/data".to_owned(),
                used: Wall::from_epoch(Duration::from_secs(number)),
                state: VolumeState::Free,
            };
            (uuid(number).parse::<VolumeId>().unwrap(), volume)
        };
        let server = |role: &str, job: u64| DatabaseServer {
            role: role.to_owned(),
            host: "a".to_owned(),
            job: format!("a-{}", uuid(job)),
            ..DatabaseServer::default()
        };
        let volumes = BTreeMap::from([volume(1), volume(2)]);
        // Nobody remembers job 7.
        for servers in
            [vec![server("primary", 1)], vec![server("primary", 7), server("unassigned", 2)]]
        {
            let cluster = DatabaseCluster { servers, ..DatabaseCluster::default() };
            let found = roles(&cluster, volumes.iter().collect(), |job, id| {
                job.unique_part() == id.as_str()
            });
            assert_eq!(found, BTreeMap::from([(volume(1).0, VolumeRole::Primary)]));
        }
    }
}
