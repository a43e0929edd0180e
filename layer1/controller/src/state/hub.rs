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
pub struct Hub {
    pub live: broadcast::Sender<Live>,
}

/// The live events since the subscription.
#[derive(Debug)]
pub struct Subscription {
    live: broadcast::Receiver<Live>,
}

/// Why a subscription was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionLost {
    #[error("event stream buffer overflow")]
    Overflow,
    #[error("controller: shutting down")]
    ShuttingDown,
}

impl Subscription {
    pub async fn next_event(&mut self) -> Result<Arc<Event>, SubscriptionLost> {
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

impl Default for Hub {
    fn default() -> Self {
        Self::new()
    }
}

impl Hub {
    pub fn new() -> Self {
        Self { live: broadcast::Sender::new(BUFFER) }
    }

    pub fn subscribe(&self) -> Subscription {
        Subscription { live: self.live.subscribe() }
    }

    /// Follows the table from its current end, which is read before this returns, so that later subscribers
    /// miss nothing. Called once the schema exists.
    pub async fn start(&self, tasks: &Tasks, pool: &Pool, listener: Listener) {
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
pub enum Live {
    Small(Arc<Event>),
    /// Owned by [`LargeEvents`], so that a subscriber that stops reading cannot fill the memory.
    Large(Weak<Event>),
}

/// The newest large events, with the memory of each.
#[derive(Debug, Default)]
pub struct LargeEvents(pub VecDeque<(Arc<Event>, usize)>);

impl LargeEvents {
    const MIN_BYTES: usize = 64 << 10;
    const MAX_TOTAL_BYTES: usize = 64 << 20;

    pub fn add(&mut self, event: Event) -> Live {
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
