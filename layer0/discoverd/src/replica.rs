//! What the rest of discoverd needs from the replicated log, whichever store has it. docs/adr/0036-etcd.md describes
//! what another store would have to provide.

use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{ExternalStore, RaftMember};
use discoverd_registry::{Answer, Command};

use crate::etcd::Etcd;
use crate::raft::{Age, Leadership, MembershipError, Node, ProposeError};

/// With etcd, every server can lead. Clients get as many addresses as Raft would have voters.
const MAX_PEERS: usize = 5;

/// One server's replica of the log. It applies every entry to the server's state.
#[derive(Clone, Debug)]
pub(crate) enum Replica {
    Raft(Box<Node>),
    Etcd(Arc<Etcd>),
}

impl Replica {
    /// Proposes a command, and waits until it is applied on this server.
    pub(crate) async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        match self {
            Self::Raft(node) => node.propose(command).await,
            Self::Etcd(etcd) => etcd.propose(command).await,
        }
    }

    /// The leader, unless it cannot write or there was no contact for too long.
    pub(crate) fn leadership(&self) -> Leadership {
        match self {
            Self::Raft(node) => node.leadership(),
            Self::Etcd(etcd) => etcd.leadership(),
        }
    }

    /// While this server leads, a number that differs from that of its earlier terms.
    pub(crate) fn term(&self) -> u64 {
        match self {
            Self::Raft(node) => node.term(),
            Self::Etcd(etcd) => etcd.lease().map_or(0, |lease| lease.0),
        }
    }

    /// Time since a quorum last confirmed that this server leads; `None` while it does not lead.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        match self {
            Self::Raft(node) => node.since_quorum(),
            Self::Etcd(etcd) => etcd.since_quorum(),
        }
    }

    /// How old this server's data can be.
    pub(crate) fn age(&self) -> Age {
        match self {
            Self::Raft(node) => node.age(),
            Self::Etcd(etcd) => etcd.age(),
        }
    }

    /// This server's address for others.
    pub(crate) fn addr(&self) -> &str {
        match self {
            Self::Raft(node) => node.addr(),
            Self::Etcd(etcd) => etcd.addr(),
        }
    }

    /// Addresses of servers that can lead.
    pub(crate) fn peers(&self) -> Vec<String> {
        match self {
            Self::Raft(node) => node.peers(),
            Self::Etcd(etcd) => etcd.servers(MAX_PEERS).into_iter().collect(),
        }
    }

    /// The servers for clients on this machine, this one first. With etcd, others may not be registered yet, so the
    /// `configured` ones are included.
    pub(crate) fn servers(&self, configured: &[String]) -> Vec<String> {
        match self {
            Self::Raft(node) => node.servers(),
            Self::Etcd(etcd) => {
                let mut others = etcd.servers(MAX_PEERS);
                others.extend(configured.iter().cloned());
                others.remove(etcd.addr());
                std::iter::once(etcd.addr().to_owned()).chain(others).collect()
            }
        }
    }

    pub(crate) fn roster(&self) -> Vec<RaftMember> {
        match self {
            Self::Raft(node) => node.roster(),
            Self::Etcd(etcd) => {
                let all = etcd.servers(usize::MAX).into_iter();
                all.map(|addr| RaftMember { addr, votes: true }).collect()
            }
        }
    }

    /// The Raft member, for requests that only it supports.
    pub(crate) fn raft(&self) -> Result<&Node, MembershipError> {
        match self {
            Self::Raft(node) => Ok(node),
            Self::Etcd(_) => Err(MembershipError::Refused(
                "the store is etcd, so there are no voters to change: every server can lead"
                    .to_owned(),
            )),
        }
    }

    pub(crate) fn external_store(&self) -> Option<ExternalStore> {
        match self {
            Self::Raft(_) => None,
            Self::Etcd(etcd) => Some(etcd.report()),
        }
    }

    /// The message for requests that need a leader, with the cause if it is known.
    pub(crate) fn no_leader(&self) -> String {
        match self.external_store().and_then(|store| store.problem) {
            Some(problem) => format!("discoverd: no known leader: {}", problem.message),
            None => "discoverd: no known leader".to_owned(),
        }
    }

    /// Waits until this server has data.
    pub(crate) async fn ready(&self) {
        match self {
            Self::Raft(node) => node.ready().await,
            Self::Etcd(etcd) => etcd.ready().await,
        }
    }

    pub(crate) async fn stop(&self) {
        match self {
            Self::Raft(node) => node.stop().await,
            Self::Etcd(etcd) => etcd.stop().await,
        }
    }
}
