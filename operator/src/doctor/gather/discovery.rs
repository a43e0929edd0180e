//! Queries one discoverd server for its leader, voters and registered hosts. It responds from its local copy, even
//! without a quorum.

use std::net::Ipv4Addr;

use discoverd_api::{ExternalStore, Instance, RaftLeader, RaftMember, Servers};

use super::{ip_in, ip_of, registry, short_timeout_client};
use crate::doctor::report::ServerResponse;

/// Where hosts are registered.
const HOSTS: &str = "/services/flynn-host/instances";

/// The response of a discoverd server.
#[derive(Debug)]
pub(super) struct ServerResult {
    pub(super) response: ServerResponse,
    /// The registered hosts in its copy.
    pub(super) hosts: Vec<Instance>,
}

/// Queries a server for its leader, members and hosts; None if it does not respond.
pub(super) async fn query(ip: Ipv4Addr, port: u16) -> Option<ServerResult> {
    let server = registry(ip, port).ok()?;
    let (peers, leader, members, hosts, store) = tokio::join!(
        server.get_json::<Vec<String>>("/raft/peers"),
        server.get_json::<RaftLeader>("/raft/leader"),
        server.get_json::<Vec<RaftMember>>("/raft/members"),
        server.get_json::<Vec<Instance>>(HOSTS),
        server.get_json::<ExternalStore>("/store"),
    );
    let learners = members.ok().map(|members| {
        let learners = members.iter().filter(|member| !member.votes);
        learners.filter_map(|member| ip_in(&member.addr)).collect()
    });
    let response = ServerResponse {
        leader: leader.ok().and_then(|leader| ip_in(&leader.host)),
        voters: peers.ok()?.iter().filter_map(|addr| ip_in(addr)).collect(),
        learners,
        store: store.ok(),
    };
    Some(ServerResult { response, hosts: hosts.unwrap_or_default() })
}

/// The registered hosts, from the first server that responds.
pub(super) async fn hosts_of_first(servers: &Servers) -> Vec<Ipv4Addr> {
    for url in servers.urls() {
        let Ok(server) = short_timeout_client(url) else { continue };
        if let Ok(hosts) = server.get_json::<Vec<Instance>>(HOSTS).await {
            return hosts.iter().filter_map(ip_of).collect();
        }
    }
    Vec::new()
}

impl ServerResponse {
    /// All servers mentioned in the response.
    pub(super) fn all_servers(&self) -> Vec<Ipv4Addr> {
        let learners = self.learners.iter().flatten();
        self.voters.iter().chain(learners).chain(&self.leader).copied().collect()
    }
}
