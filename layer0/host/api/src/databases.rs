//! The database servers of teams: their jobs, the host names of their databases, and who may connect. ADR 62 explains
//! how they are confined.

use std::collections::{BTreeMap, BTreeSet};

use kit_ids::AppId;
use serde::{Deserialize, Serialize};

use crate::{DEFAULT_TEAM, Job};

/// Metadata of the jobs of a team's database server, its provider included: the server's service.
pub const META_SERVER_SERVICE: &str = "flynn-controller.database-server";
/// Metadata of those that run the database, on their first port: the team whose jobs may connect to it. Their own
/// [team](Job::team) consists of the server's jobs only.
pub const META_SERVER_TEAM: &str = "flynn-controller.database-team";
/// The service whose metadata is [`AttachedApps`].
pub const DATABASES_SERVICE: &str = "flynn-databases";

/// The apps that may connect to a server from any team, because one of its databases is attached to them, by the
/// server's service. The controller writes it to discoverd, and hosts read it.
pub type AttachedApps = BTreeMap<String, BTreeSet<AppId>>;

/// What a host knows about a job that runs a team's database server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseServer {
    pub service: String,
    /// The TCP port that clients connect to.
    pub port: u16,
    /// The team whose jobs may connect; `None` for [`DEFAULT_TEAM`].
    pub team: Option<String>,
}

impl DatabaseServer {
    /// Whether the server may read and change a service: its own, or one that gives a peer a DNS name.
    pub fn owns(&self, service: &str) -> bool {
        service == self.service || crate::is_peer_name(&self.service, service)
    }
}

impl Job {
    /// The service of the team's database server that it belongs to.
    pub fn server_service(&self) -> Option<&str> {
        let is_user = matches!(self.partition.as_str(), "" | "user");
        self.meta(META_SERVER_SERVICE).filter(|_| is_user)
    }

    /// `None` unless it runs the database of a team's server.
    pub fn database_server(&self) -> Option<DatabaseServer> {
        let service = self.server_service()?.to_owned();
        let team = Some(self.meta(META_SERVER_TEAM)?).filter(|team| *team != DEFAULT_TEAM);
        let port = self.config.ports.first()?.port;
        Some(DatabaseServer { service, port, team: team.map(str::to_owned) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Port;

    const SERVICE: &str = "mongodb-0f0e0d0c-1111-4222-8333-abcdefabcdef";

    fn job(team: &str) -> Job {
        let mut job = Job::new("host1-a".parse().unwrap());
        job.metadata.insert(META_SERVER_SERVICE.to_owned(), SERVICE.to_owned());
        job.metadata.insert(META_SERVER_TEAM.to_owned(), team.to_owned());
        job.config.ports = vec![Port { port: 27017, proto: "tcp".to_owned(), service: None }];
        job
    }

    #[test]
    fn only_user_jobs_are_servers() {
        assert_eq!(job("shop").database_server().unwrap().team.as_deref(), Some("shop"));
        assert_eq!(job("default").database_server().unwrap().team, None);
        for partition in ["system", "background"] {
            let job = Job { partition: partition.to_owned(), ..job("shop") };
            assert_eq!(job.database_server(), None);
        }
    }

    #[test]
    fn a_server_owns_its_service_and_the_names_of_its_peers() {
        let server = job("shop").database_server().unwrap();
        assert!(server.owns(SERVICE) && server.owns(&format!("{SERVICE}-0a1b2c3d")));
        let other = SERVICE.replace("1111", "2222");
        for service in [other.as_str(), "mongodb", &format!("{SERVICE}-api"), DATABASES_SERVICE] {
            assert!(!server.owns(service), "{service}");
        }
    }
}
