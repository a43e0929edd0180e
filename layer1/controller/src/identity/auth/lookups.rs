//! Limits the lookups of credentials in the database. Anybody can cause them, and they precede all other limits.
//!
//! A lookup first waits behind those from its own address, so a flood of invalid tokens delays only its sender.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use kit_shares::client_network;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

const MAX_TOTAL: usize = kit_pg::DEFAULT_SIZE / 2;
const MAX_PER_ADDRESS: usize = MAX_TOTAL / 2;

#[derive(Debug)]
pub struct Lookups {
    total: Semaphore,
    /// A queue exists while a lookup runs or waits in it.
    queues: Mutex<HashMap<Option<IpAddr>, Weak<Semaphore>>>,
}

impl Default for Lookups {
    fn default() -> Self {
        Self { total: Semaphore::new(MAX_TOTAL), queues: Mutex::default() }
    }
}

impl Lookups {
    /// The permission for one lookup, until it is dropped. Callers without an address share one queue.
    pub async fn acquire(&self, address: Option<IpAddr>) -> impl Sized + Send {
        let turn = self.queue(address.map(client_network)).acquire_owned().await;
        (self.total.acquire().await, turn)
    }

    fn queue(&self, network: Option<IpAddr>) -> Arc<Semaphore> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&network).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(MAX_PER_ADDRESS));
        queues.insert(network, Arc::downgrade(&queue));
        queue
    }
}
