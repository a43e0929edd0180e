//! Delivers events to watchers. Each has a bounded queue, and a watcher that is too slow is
//! disconnected instead of delaying the log.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use discoverd_api::EventKind;
use discoverd_registry::Event;
use futures_util::{Stream, StreamExt as _, stream};
use kit_http::sse;
use tokio::sync::mpsc;

use crate::wire;

/// Maximum number of batches in a watcher's queue. A batch contains all events of the log entries
/// applied at once. All watchers share their text, so that a queue contains only pointers.
const MAX_QUEUED_BATCHES: usize = 64;

/// The error that a disconnected watcher gets.
const BLOCKED: &str = "discoverd: channel send failed due to blocked receiver";

/// The kinds of events that a watcher gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kinds {
    /// All events, including the marker after the current state.
    All,
    Instances,
    Leader,
}

impl Kinds {
    fn include(self, kind: EventKind) -> bool {
        match self {
            Self::All => true,
            Self::Instances => {
                matches!(kind, EventKind::Up | EventKind::Update | EventKind::Down)
            }
            Self::Leader => kind == EventKind::Leader,
        }
    }
}

/// An event in the form in which it is sent.
#[derive(Debug)]
struct SentEvent {
    kind: EventKind,
    event: sse::Event,
}

type Batch = Arc<Vec<SentEvent>>;

#[derive(Debug, Default)]
pub(crate) struct Hub {
    watchers: BTreeMap<String, Vec<Watcher>>,
    /// The number of subscriptions until the next sweep.
    until_sweep: usize,
}

#[derive(Debug)]
struct Watcher {
    queue: mpsc::Sender<Batch>,
    blocked: Arc<AtomicBool>,
}

/// The receiving side of a watcher.
#[derive(Debug)]
pub(crate) struct Subscription {
    service: String,
    kinds: Kinds,
    current: Vec<Event>,
    live: mpsc::Receiver<Batch>,
    blocked: Arc<AtomicBool>,
}

impl Hub {
    pub(crate) fn subscribe(
        &mut self,
        service: &str,
        kinds: Kinds,
        current: Vec<Event>,
    ) -> Subscription {
        self.sweep_if_due();
        let (queue, live) = mpsc::channel(MAX_QUEUED_BATCHES);
        let blocked = Arc::new(AtomicBool::new(false));
        let watchers = self.watchers.entry(service.to_owned()).or_default();
        // Also removes closed watchers, so that they do not accumulate in a service without events.
        watchers.retain(|watcher| !watcher.queue.is_closed());
        watchers.push(Watcher { queue, blocked: Arc::clone(&blocked) });
        Subscription { service: service.to_owned(), kinds, current, live, blocked }
    }

    /// Removes services whose watchers have all left: that of a deleted app never has another event. The cost per
    /// subscription is constant.
    fn sweep_if_due(&mut self) {
        if self.until_sweep == 0 {
            self.watchers.retain(|_, all| all.iter().any(|watcher| !watcher.queue.is_closed()));
            self.until_sweep = self.watchers.len() + 1;
        }
        self.until_sweep -= 1;
    }

    /// Sends events in order to the watchers of their services.
    pub(crate) fn publish(&mut self, events: &[Event]) {
        let mut batches: BTreeMap<&str, Vec<SentEvent>> = BTreeMap::new();
        for event in events {
            let service = event.service().as_str();
            if self.watchers.contains_key(service) {
                let event = wire::event(event);
                let sent = SentEvent { kind: event.kind, event: sse::Event::json(&event) };
                batches.entry(service).or_default().push(sent);
            }
        }
        for (service, batch) in batches {
            self.send(service, &Arc::new(batch));
        }
    }

    fn send(&mut self, service: &str, batch: &Batch) {
        let Entry::Occupied(mut watchers) = self.watchers.entry(service.to_owned()) else { return };
        watchers.get_mut().retain(|watcher| match watcher.queue.try_send(Arc::clone(batch)) {
            Ok(()) => true,
            Err(mpsc::error::TrySendError::Full(_)) => {
                watcher.blocked.store(true, Ordering::Release);
                false
            }
            Err(mpsc::error::TrySendError::Closed(_)) => false,
        });
        if watchers.get().is_empty() {
            watchers.remove();
        }
    }
}

impl Subscription {
    /// The items of the event stream: the current state, a marker, then new events. The current
    /// state is encoded while the client reads it.
    pub(crate) fn into_events(self) -> impl Stream<Item = sse::Event> + Send + 'static {
        let Self { service, kinds, current, live, blocked } = self;
        let present = current.into_iter().map(|event| wire::event(&event));
        let present = present.filter(move |event| kinds.include(event.kind));
        let marker = (kinds == Kinds::All).then(|| discoverd_api::Event::current(&service));
        let present = present.chain(marker).map(|event| sse::Event::json(&event));
        stream::iter(present).chain(live_events(live, blocked, kinds))
    }
}

fn live_events(
    live: mpsc::Receiver<Batch>,
    blocked: Arc<AtomicBool>,
    kinds: Kinds,
) -> impl Stream<Item = sse::Event> + Send + 'static {
    let batches = stream::unfold(Some((live, blocked)), |state| async move {
        let (mut live, blocked) = state?;
        match live.recv().await {
            Some(batch) => Some((Ok(batch), Some((live, blocked)))),
            None if blocked.load(Ordering::Acquire) => Some((Err(BLOCKED), None)),
            None => None,
        }
    });
    batches.flat_map(move |batch| {
        let items: Vec<_> = match batch {
            Ok(batch) => {
                let wanted = batch.iter().filter(|sent| kinds.include(sent.kind));
                wanted.map(|sent| sent.event.clone()).collect()
            }
            Err(error) => vec![sse::Event::error(error)],
        };
        stream::iter(items)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use discoverd_registry::{Instance, LogIndex, Registration};

    fn up(index: u64) -> Event {
        let registration = Registration {
            addr: format!("10.0.0.1:{index}"),
            proto: "tcp".to_owned(),
            meta: BTreeMap::new(),
        };
        let instance =
            Instance { id: format!("i{index}").into(), registration, index: LogIndex(index) };
        Event::Up("web".into(), Arc::new(instance))
    }

    #[tokio::test]
    async fn a_watcher_that_reads_nothing_gets_its_queue_and_an_error() {
        let mut hub = Hub::default();
        let subscription = hub.subscribe("web", Kinds::All, vec![up(0)]);
        for index in 1..=100 {
            hub.publish(&[up(index)]);
        }
        assert!(hub.watchers.is_empty(), "it delays no other");
        let items: Vec<_> = subscription.into_events().collect().await;
        assert_eq!(items.len(), 1 + 1 + MAX_QUEUED_BATCHES + 1, "present, marker, queue, error");
        let last = items.last().map(sse::Event::encode);
        assert_eq!(last.unwrap(), format!("event: error\ndata: {BLOCKED}\n\n"));
    }

    #[tokio::test]
    async fn one_batch_of_any_size_blocks_no_watcher() {
        let mut hub = Hub::default();
        let subscription = hub.subscribe("web", Kinds::Instances, Vec::new());
        hub.publish(&(0..10_000).map(up).collect::<Vec<_>>());
        drop(hub);
        assert_eq!(subscription.into_events().count().await, 10_000);
    }

    #[tokio::test]
    async fn closed_subscriptions_are_removed() {
        let mut hub = Hub::default();
        for _ in 0..10 {
            drop(hub.subscribe("quiet", Kinds::Leader, Vec::new()));
        }
        let kept = hub.subscribe("quiet", Kinds::Leader, Vec::new());
        assert_eq!(hub.watchers["quiet"].len(), 1);
        drop(kept);
    }
}
