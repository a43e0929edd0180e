//! Follows the services that a template uses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use discoverd_api::{Client, EventKind, Instance, Watch};
use kit_tasks::Tasks;
use tokio::sync::watch;

/// How often services that are still unknown are reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The instances of each service that discoverd has listed completely, oldest first.
pub(super) type Snapshot = BTreeMap<String, Vec<Instance>>;

pub(super) struct Watches {
    client: Client,
    tasks: BTreeMap<String, Tasks>,
    sender: watch::Sender<Snapshot>,
    receiver: watch::Receiver<Snapshot>,
}

impl Watches {
    pub(super) fn new(client: Client) -> Self {
        let (sender, receiver) = watch::channel(Snapshot::new());
        Self { client, tasks: BTreeMap::new(), sender, receiver }
    }

    pub(super) fn snapshot(&mut self) -> Snapshot {
        self.receiver.borrow_and_update().clone()
    }

    /// Waits for a change since the last snapshot.
    pub(super) async fn changed(&mut self) {
        // It cannot fail, because the sender is a field too.
        drop(self.receiver.changed().await);
    }

    /// Starts to follow these services, and waits until their instances are known.
    pub(super) async fn add(&mut self, services: &BTreeSet<String>) {
        for service in services {
            self.tasks.entry(service.clone()).or_insert_with(|| {
                let tasks = Tasks::root(service);
                let work = follow(self.client.watch(service), self.sender.clone(), tasks.clone());
                tasks.spawn_until_stop("watch", work);
                tasks
            });
        }
        while !self.missing().is_empty() {
            if tokio::time::timeout(REPORT_INTERVAL, self.changed()).await.is_err() {
                let services = self.missing();
                tracing::warn!(%services, "waiting for discoverd: it is unavailable or denies access");
            }
        }
    }

    /// Stops following the other services.
    pub(super) fn retain(&mut self, services: &BTreeSet<String>) {
        for (service, tasks) in self.tasks.extract_if(.., |name, _| !services.contains(name)) {
            tasks.stop();
            self.sender.send_modify(|known| drop(known.remove(&service)));
        }
    }

    /// The services whose instances are not known yet, for messages.
    pub(super) fn missing(&self) -> String {
        let known = self.receiver.borrow();
        let missing = self.tasks.keys().filter(|service| !known.contains_key(*service));
        missing.cloned().collect::<Vec<_>>().join(", ")
    }
}

async fn follow(mut watch: Watch, sender: watch::Sender<Snapshot>, tasks: Tasks) {
    while watch.next().await.kind != EventKind::Current {}
    // A stopped task may be polled once more, and must not bring its service back.
    while !tasks.is_stopping() {
        let mut instances: Vec<_> = watch.instances().values().cloned().collect();
        instances.sort_by_key(|instance| instance.index);
        sender.send_modify(|known| drop(known.insert(watch.service().to_owned(), instances)));
        watch.next().await;
    }
}
