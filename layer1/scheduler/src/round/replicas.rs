//! Deletes the volumes that former servers of a replicated database left behind.

use controller_api::{DatabaseCluster, DatabaseServer};
use kit_clock::Wall;
use placement::Snapshot;

use super::Scheduler;
use crate::cluster::Cluster;
use crate::records;
use crate::view::View;

impl<C: Cluster> Scheduler<C> {
    pub(super) async fn destroy_surplus_volumes(
        &self,
        view: &View,
        snapshot: &Snapshot,
        wall: Wall,
    ) {
        for surplus in placement::surplus_volumes(snapshot, &self.policy, wall) {
            let formation = view.formations.get(&surplus.formation);
            let process = formation.and_then(|found| records::process_of(found, &surplus.process));
            let Some(service) = process.map(|process| &process.service) else { continue };
            match self.cluster.database(service).await {
                Ok(database) if is_fully_replicated(&database) => {}
                Ok(_) => continue,
                Err(error) => {
                    tracing::warn!(service, %error, "keeping unused volumes: cannot read the state of their database");
                    continue;
                }
            }
            for volume in &view.volumes {
                if volume.id.as_ref().is_some_and(|id| surplus.volumes.contains(id)) {
                    self.destroy(volume).await;
                }
            }
        }
    }
}

/// Whether servers on three hosts have the data, so that no other volume holds the only copy of an acknowledged
/// write. The primary reports a problem until its sync has every such write.
fn is_fully_replicated(database: &DatabaseCluster) -> bool {
    let has_data = |server: &DatabaseServer| server.problem.is_none() && server.behind.is_some();
    !database.singleton
        && database.spans_three_hosts()
        && database.servers.first().is_some_and(|primary| primary.read_write)
        && database.servers.iter().filter(|server| server.role != "deposed").all(has_data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_kept_unless_three_hosts_have_the_data() {
        let server = |(role, host): (&str, &str)| DatabaseServer {
            role: role.to_owned(),
            host: host.to_owned(),
            read_write: role == "primary",
            behind: (role != "deposed").then_some(0),
            ..DatabaseServer::default()
        };
        let servers = [("primary", "a"), ("sync", "b"), ("async", "c"), ("deposed", "d")];
        let healthy =
            DatabaseCluster { servers: servers.map(server).into(), ..DatabaseCluster::default() };
        assert!(is_fully_replicated(&healthy));
        let faults: [fn(&mut DatabaseCluster); 5] = [
            |database| database.singleton = true,
            |database| database.servers[0].read_write = false,
            |database| database.servers[0].problem = Some("the sync has not caught up".to_owned()),
            |database| database.servers[2].behind = None,
            |database| database.servers[2].host = "a".to_owned(),
        ];
        for fault in faults {
            let mut database = healthy.clone();
            fault(&mut database);
            assert!(!is_fully_replicated(&database), "{database:?}");
        }
    }
}
