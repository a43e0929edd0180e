//! How servers form or join a cluster. The configured first voters form one: the first of them by
//! address creates it, once all of them have answered that they have no log and the same list.
//! Every other server with a new store joins as a learner. That includes a server which lost its
//! disk: its store has a new id that never voted, and only the leader gives it the vote of the lost
//! one. See docs/adr/0004-discoverd-membership.md.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kit_backoff::Backoff;
use kit_tasks::Tasks;
use openraft::BasicNode;

use super::frame::{Change, Hello};
use super::membership::MembershipError;
use super::{Leadership, Node, RaftError};

/// How long after a change of leader or members a member checks whether it still belongs to the cluster.
const SETTLE_TIME: Duration = Duration::from_millis(250);
/// Delays between attempts to form or join a cluster.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

impl Node {
    /// Creates the cluster of a single server.
    pub(super) async fn found_alone(&self) -> Result<(), RaftError> {
        if self.founders.iter().eq([&self.addr]) && !self.is_founded() {
            let own = BTreeMap::from([(self.id, BasicNode::new(&self.addr))]);
            self.raft.initialize(own).await.map_err(RaftError::library)?;
        }
        Ok(())
    }

    /// Starts the task that forms or joins a cluster and maintains the membership.
    pub(super) fn spawn_membership_task(&self, tasks: &Tasks) {
        let node = self.clone();
        tasks.spawn_until_stop("membership", async move {
            let mut pauses = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, node.id);
            let mut logged = String::new();
            let mut changes = node.raft.server_metrics();
            loop {
                changes.mark_unchanged();
                let kept = match node.belongs() {
                    true if node.leadership() == Leadership::Me => node.maintain_members().await,
                    true => Ok(()),
                    false => node.found_or_join().await,
                };
                let Err(error) = kept else {
                    pauses.reset();
                    logged.clear();
                    // The loss of the leader is not reported as a change.
                    tokio::select! {
                        Ok(()) = changes.changed() => tokio::time::sleep(SETTLE_TIME).await,
                        () = kit_tasks::tick(node.timing.election) => {}
                    }
                    continue;
                };
                let reason = error.to_string();
                if reason == logged {
                    tracing::debug!(%reason, "this server is not a member of the cluster yet");
                } else {
                    tracing::info!(%reason, "waiting for other members");
                    logged = reason;
                }
                tokio::time::sleep(pauses.next_delay()).await;
            }
        });
    }

    /// This server's identity, for another one that asks.
    pub(super) fn hello(&self, peers: &BTreeSet<String>) -> Hello {
        let (id, founded) = (self.id, self.is_founded());
        Hello { id, founded, agrees: *peers == *self.founders }
    }

    /// Whether this server has a log.
    pub(super) fn is_founded(&self) -> bool {
        // The library's metrics are only available a moment after the start.
        self.restarted || self.raft.metrics().borrow().last_log_index.is_some()
    }

    /// Whether the leader knows this server as a member with its current address.
    fn belongs(&self) -> bool {
        self.leadership() != Leadership::Unknown && self.members().contains_key(&self.id)
    }

    async fn found_or_join(&self) -> Result<(), MembershipError> {
        if !self.is_founded() && self.founders.first() == Some(&self.addr) && self.found().await? {
            return Ok(());
        }
        let known = self.members().into_values().chain(self.founders.iter().cloned());
        let others: BTreeSet<_> = known.filter(|addr| *addr != self.addr).collect();
        let change = Change::Admit { id: self.id, addr: self.addr.clone() };
        self.change(others.into_iter().collect(), change).await.map(drop)
    }

    /// Creates the cluster if all first voters answer and are new; false if there is one already.
    async fn found(&self) -> Result<bool, MembershipError> {
        let greetings = self.founders.iter().map(async |addr| (addr, self.identify(addr).await));
        let mut founders = BTreeMap::new();
        let mut missing = Vec::new();
        for (addr, greeting) in join_all(greetings).await {
            match greeting {
                Ok(Hello { founded: true, .. }) => return Ok(false),
                Ok(Hello { agrees: false, .. }) => {
                    return Err(MembershipError::Refused(format!(
                        "{addr} is configured with initial voters other than {:?}: configure the same list everywhere",
                        self.founders
                    )));
                }
                Ok(Hello { id, .. }) => {
                    founders.insert(id, BasicNode::new(addr));
                }
                Err(_) => missing.push(addr.as_str()),
            }
        }
        if !missing.is_empty() {
            return Err(MembershipError::Failed(format!(
                "a cluster is created when all its initial voters respond; waiting for {}",
                missing.join(", ")
            )));
        }
        tracing::info!(voters = ?self.founders, "creating a cluster");
        let founded = self.raft.initialize(founders).await;
        founded.map_err(|error| MembershipError::Failed(error.to_string()))?;
        Ok(true)
    }
}
