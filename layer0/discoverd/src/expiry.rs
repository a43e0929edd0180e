//! The expiry loop: removes instances whose leases have expired, as
//! [`LeasedRegistry`](discoverd_registry::LeasedRegistry) decides.

use std::sync::Arc;

use discoverd_registry::{Command, LeaderStatus};
use kit_tasks::{Tasks, tick};
use tokio::time::{Instant, sleep};

use crate::Config;
use crate::raft::Leadership;
use crate::replica::Replica;
use crate::state::State;

pub(crate) fn start(tasks: &Tasks, config: &Config, state: Arc<State>, node: Replica) {
    let longest = config.expiry_interval;
    tasks.spawn_until_stop("expiry", async move {
        let mut looked = Instant::now();
        loop {
            let delay = state.next_check(longest);
            let due = if delay == longest { tick(delay) } else { sleep(delay) };
            due.await;
            let since_check = looked.elapsed();
            looked = Instant::now();
            let leads = (node.leadership() == Leadership::Me).then(|| node.term());
            let status = LeaderStatus { leads, since_check, since_quorum: node.since_quorum() };
            let lapsed = state.find_expired(status);
            if lapsed.is_empty() {
                continue;
            }
            tracing::info!(instances = lapsed.len(), "heartbeats stopped, instances expire");
            if let Err(error) = node.propose(Command::Expire { instances: lapsed.clone() }).await {
                tracing::warn!(%error, "cannot write the expiry of instances, trying again");
                state.expiry_failed(lapsed);
            }
        }
    });
}
