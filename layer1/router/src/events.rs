//! The event stream of the router's API. New subscribers first get the state of each backend that is up or
//! draining, so that a new scheduler also waits for the requests of jobs that its predecessor began to stop.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use router_api::{Backend, Event};
use tokio::sync::broadcast;

/// A subscriber that is this many events behind gets an error, and its stream ends.
const BUFFER: usize = 1024;

/// Publishes events and keeps the backends that are up or draining.
#[derive(Debug)]
pub(crate) struct EventHub {
    /// One lock for both, so that a subscriber neither misses an event nor gets one twice.
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    up: BTreeSet<Backend>,
    draining: BTreeSet<Backend>,
    sender: broadcast::Sender<Event>,
}

impl EventHub {
    pub(crate) fn new() -> Self {
        let sender = broadcast::Sender::new(BUFFER);
        Self { inner: Mutex::new(Inner { up: BTreeSet::new(), draining: BTreeSet::new(), sender }) }
    }

    pub(crate) fn publish(&self, event: Event) {
        let mut inner = self.inner.lock();
        match &event {
            Event::BackendUp(backend) => {
                inner.draining.remove(backend);
                inner.up.insert(backend.clone());
            }
            Event::BackendDown(backend) => {
                inner.up.remove(backend);
                inner.draining.insert(backend.clone());
            }
            Event::BackendDrained(backend) => drop(inner.draining.remove(backend)),
            Event::Set(_) | Event::Remove(_) => {}
        }
        // An error means that there are no subscribers.
        drop(inner.sender.send(event));
    }

    /// The events that lead to the current state, and all events from now on.
    pub(crate) fn subscribe(&self) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let inner = self.inner.lock();
        let draining = inner.draining.iter().cloned();
        let draining = draining
            .flat_map(|backend| [Event::BackendUp(backend.clone()), Event::BackendDown(backend)]);
        let up = inner.up.iter().cloned().map(Event::BackendUp);
        (draining.chain(up).collect(), inner.sender.subscribe())
    }
}
