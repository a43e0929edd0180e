//! Live events: one task reads new rows of the events table after each notification and sends them to all
//! streams of this process. After an interruption it resumes from the last id, so no event is lost.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use controller_api::Event;
use kit_backoff::Backoff;
use kit_pg::{Listener, Pool};
use kit_tasks::Tasks;
use serde_json::Value;
use tokio::sync::broadcast;

use crate::error::Result;
use crate::store;

/// Events a stream may lag behind before it is closed.
const BUFFER: usize = 1000;
/// Events read in one query.
const BATCH: i64 = 500;
/// The delay of events whose notification was lost.
const RE_READ: Duration = Duration::from_secs(30);

/// Sends live events to subscribers.
#[derive(Clone, Debug)]
pub(crate) struct Hub {
    live: broadcast::Sender<Live>,
}

/// The live events since the subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    live: broadcast::Receiver<Live>,
}

/// Why a subscription was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SubscriptionLost {
    #[error("event stream buffer overflow")]
    Overflow,
    #[error("controller: shutting down")]
    ShuttingDown,
}

impl Subscription {
    pub(crate) async fn next_event(&mut self) -> Result<Arc<Event>, SubscriptionLost> {
        let live = self.live.recv().await.map_err(|error| match error {
            broadcast::error::RecvError::Lagged(_) => SubscriptionLost::Overflow,
            broadcast::error::RecvError::Closed => SubscriptionLost::ShuttingDown,
        })?;
        match live {
            Live::Small(event) => Ok(event),
            Live::Large(event) => event.upgrade().ok_or(SubscriptionLost::Overflow),
        }
    }
}

impl Hub {
    pub(crate) fn new() -> Self {
        Self { live: broadcast::Sender::new(BUFFER) }
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription { live: self.live.subscribe() }
    }

    /// Follows the table from its current end, which is read before this returns, so that later subscribers
    /// miss nothing. Called once the schema exists.
    pub(crate) async fn start(&self, tasks: &Tasks, pool: &Pool, listener: Listener) {
        let mut pause = pauses();
        let last = loop {
            match present_end(pool).await {
                Ok(last) => break last,
                // The error is logged where it occurs.
                Err(_) => tokio::time::sleep(pause.next_delay()).await,
            }
        };
        let (live, pool) = (self.live.clone(), pool.clone());
        tasks.spawn_until_stop("events", follow(live, pool, listener, last));
    }
}

#[derive(Clone, Debug)]
enum Live {
    Small(Arc<Event>),
    /// Owned by [`LargeEvents`], so that a subscriber that stops reading cannot fill the memory.
    Large(Weak<Event>),
}

/// The newest large events, with the memory of each.
#[derive(Default)]
struct LargeEvents(VecDeque<(Arc<Event>, usize)>);

impl LargeEvents {
    const MIN_BYTES: usize = 64 << 10;
    const MAX_TOTAL_BYTES: usize = 64 << 20;

    fn add(&mut self, event: Event) -> Live {
        let (bytes, event) = (memory_of(&event.data), Arc::new(event));
        if bytes < Self::MIN_BYTES {
            return Live::Small(event);
        }
        let mut total = bytes + self.0.iter().map(|(_, bytes)| bytes).sum::<usize>();
        while total > Self::MAX_TOTAL_BYTES
            && let Some((_, oldest)) = self.0.pop_front()
        {
            total -= oldest;
        }
        let live = Live::Large(Arc::downgrade(&event));
        self.0.push_back((event, bytes));
        live
    }
}

/// An estimate, in bytes.
fn memory_of(value: &Value) -> usize {
    let contents = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory_of).sum(),
        Value::Object(fields) => fields.iter().map(|(key, it)| key.len() + memory_of(it)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    2 * size_of::<Value>() + contents
}

fn pauses() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random())
}

async fn present_end(pool: &Pool) -> Result<i64> {
    store::events::newest_id(&pool.client().await?).await
}

async fn follow(live: broadcast::Sender<Live>, pool: Pool, mut listener: Listener, mut last: i64) {
    let (mut pause, mut large) = (pauses(), LargeEvents::default());
    loop {
        match catch_up(&live, &mut large, &pool, &mut last).await {
            Ok(()) => {
                pause.reset();
                tokio::select! {
                    () = listener.woken() => {}
                    () = tokio::time::sleep(RE_READ) => {}
                }
            }
            // The error is logged where it occurs.
            Err(_) => tokio::time::sleep(pause.next_delay()).await,
        }
    }
}

/// Sends all events after `last`.
async fn catch_up(
    live: &broadcast::Sender<Live>,
    large: &mut LargeEvents,
    pool: &Pool,
    last: &mut i64,
) -> Result<()> {
    let client = pool.client().await?;
    loop {
        let batch = store::events::after(&client, *last, BATCH).await?;
        let is_last = i64::try_from(batch.len()).is_ok_and(|count| count < BATCH);
        for event in batch {
            *last = event.id;
            // There may be no subscriber.
            drop(live.send(large.add(event)));
        }
        if is_last {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use controller_api::EventType;
    use kit_pg::test_server::TestDatabase;

    use super::*;
    use crate::store::MIGRATIONS;
    use crate::store::change::{Change, Op};

    #[tokio::test]
    async fn a_subscriber_that_stops_reading_does_not_keep_large_events() {
        let (hub, mut large) = (Hub::new(), LargeEvents::default());
        let (mut reading, mut stalled) = (hub.subscribe(), hub.subscribe());
        for id in 0..100 {
            let event = Event { id, data: "x".repeat(1 << 20).into(), ..Event::default() };
            hub.live.send(large.add(event)).unwrap();
            assert_eq!(reading.next_event().await.unwrap().id, id);
        }
        assert_eq!(large.0.len(), 63);
        assert!(matches!(stalled.next_event().await, Err(SubscriptionLost::Overflow)));
    }

    #[tokio::test]
    async fn an_event_right_after_start_is_delivered() {
        let database = TestDatabase::create().await;
        kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
        // With one connection in the pool, each query waits for the one before.
        let pool = Pool::new(database.settings(), 1).unwrap();
        let tasks = Tasks::root("test");
        let hub = Hub::new();
        let listener = kit_pg::listen(&tasks, database.settings(), "events");
        hub.start(&tasks, &pool, listener).await;
        let mut subscription = hub.subscribe();
        let mut client = pool.client().await.unwrap();
        let mut change = Change::begin(&mut client).await.unwrap();
        change.announce(None, EventType::App, "first", Op::Other, &serde_json::json!({})).unwrap();
        change.commit().await.unwrap();
        drop(client);
        let event = tokio::time::timeout(Duration::from_secs(60), subscription.next_event());
        assert_eq!(event.await.expect("in time").unwrap().object_id, "first");
        tasks.shutdown(Duration::from_secs(60)).await;
    }
}
