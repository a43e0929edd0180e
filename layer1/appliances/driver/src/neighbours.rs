//! Which other peers of the cluster answer. discoverd notices the end of a peer only after its lease, which
//! is too late for a failover within seconds.
//!
//! A wrong suspicion costs a failover, but no data, because the cluster's state is changed by compare-and-set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use appliance_api::driver::{Status, api_url};
use discoverd_api::Instance;
use futures_util::future::join_all;
use tokio::sync::watch;

/// The time between two questions to each peer.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for an answer.
const TIMEOUT: Duration = Duration::from_millis(800);
/// A peer counts as silent after so many questions without an answer.
const ATTEMPTS: u32 = 3;

/// A peer that has to answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watched {
    pub instance: Instance,
    /// Whether its database has to run too, once it did.
    pub has_to_run: bool,
}

/// What is known of one peer.
#[derive(Debug, Default)]
struct Record {
    failures: u32,
    ran: bool,
    client: Option<kit_http::Client>,
}

/// Asks all peers again and again, and publishes the ids of the silent ones.
pub(crate) async fn watch_all(
    mut peers: watch::Receiver<Vec<Watched>>,
    silent: watch::Sender<BTreeSet<String>>,
) {
    let mut records: BTreeMap<String, Record> = BTreeMap::new();
    loop {
        let pause = tokio::time::sleep(INTERVAL);
        let list = peers.borrow_and_update().clone();
        let is_listed = |id: &str| list.iter().any(|peer| peer.instance.id.as_str() == id);
        records.retain(|id, _| is_listed(id));
        for Watched { instance, .. } in &list {
            let record = records.entry(instance.id.to_string()).or_default();
            record.client = record.client.take().or_else(|| client(instance));
        }
        let of = |peer: &Watched| records.get(peer.instance.id.as_str())?.client.clone();
        let answers = join_all(list.iter().map(|peer| is_running(of(peer)))).await;
        for (peer, running) in list.iter().zip(answers) {
            if let Some(record) = records.get_mut(peer.instance.id.as_str()) {
                record.note(running, peer.has_to_run);
            }
        }
        let now = records.iter().filter(|(_, record)| record.failures >= ATTEMPTS);
        let now: BTreeSet<_> = now.map(|(id, _)| id.clone()).collect();
        silent.send_if_modified(|before| {
            let differs = *before != now;
            *before = now;
            differs
        });
        if !list.is_empty() {
            pause.await;
        } else if peers.wait_for(|peers| !peers.is_empty()).await.is_err() {
            return;
        }
    }
}

impl Record {
    fn note(&mut self, running: Option<bool>, has_to_run: bool) {
        let is_well = match running {
            None => false,
            Some(running) => running || !has_to_run || !self.ran,
        };
        self.ran |= running == Some(true);
        self.failures = if is_well { 0 } else { self.failures.saturating_add(1) };
    }
}

/// A client of the peer's API, one port above its database.
fn client(instance: &Instance) -> Option<kit_http::Client> {
    kit_http::Client::new(&api_url(instance)?).ok()
}

/// Whether the peer's database runs. `None` if the peer does not answer.
async fn is_running(client: Option<kit_http::Client>) -> Option<bool> {
    let client = client?;
    let status = tokio::time::timeout(TIMEOUT, client.get_json::<Status>("/status")).await;
    Some(status.ok()?.ok()?.database.running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_that_stopped_running_is_silent_and_one_that_begins_is_not() {
        let mut record = Record::default();
        let mut failures = |running, has_to_run| {
            record.note(running, has_to_run);
            record.failures
        };
        assert_eq!(failures(Some(false), true), 0);
        assert_eq!(failures(Some(true), true), 0);
        assert_eq!(failures(Some(false), true), 1);
        assert_eq!(failures(None, true), 2);
        assert_eq!(failures(Some(false), false), 0);
    }
}
