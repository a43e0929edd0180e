//! Live events: one task reads new rows of the events table after each notification and sends them to all
//! streams of this process. After an interruption it goes on from the last id, so no event is lost.

use std::sync::Arc;
use std::time::Duration;

use controller_api::Event;
use kit_backoff::Backoff;
use kit_pg::{GenericClient, Listener, Pool, Row};
use kit_tasks::Tasks;
use tokio::sync::broadcast;

use crate::error::Result;
use crate::rows;

/// The columns that [`from_row`] reads.
pub(crate) const COLUMNS: &str =
    "id, app_id::text AS app_id, object_type, object_id, data, created_at";

/// Events a stream may lag behind before it is closed.
const BUFFER: usize = 1000;
/// Events read in one query.
const BATCH: i64 = 500;
/// The delay of events whose notification was lost.
const RE_READ: Duration = Duration::from_secs(30);

/// Sends live events to subscribers.
#[derive(Clone, Debug)]
pub(crate) struct Hub {
    live: broadcast::Sender<Arc<Event>>,
}

/// The live events since the subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    live: broadcast::Receiver<Arc<Event>>,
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
        self.live.recv().await.map_err(|error| match error {
            broadcast::error::RecvError::Lagged(_) => SubscriptionLost::Overflow,
            broadcast::error::RecvError::Closed => SubscriptionLost::ShuttingDown,
        })
    }
}

impl Hub {
    pub(crate) fn new() -> Self {
        Self { live: broadcast::Sender::new(BUFFER) }
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription { live: self.live.subscribe() }
    }

    /// Follows the table from its present end, which is read before this returns, so that later subscribers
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

fn pauses() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random())
}

async fn present_end(pool: &Pool) -> Result<i64> {
    newest_id(&pool.client().await?).await
}

async fn follow(
    live: broadcast::Sender<Arc<Event>>,
    pool: Pool,
    mut listener: Listener,
    mut last: i64,
) {
    let mut pause = pauses();
    loop {
        match catch_up(&live, &pool, &mut last).await {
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
async fn catch_up(live: &broadcast::Sender<Arc<Event>>, pool: &Pool, last: &mut i64) -> Result<()> {
    let client = pool.client().await?;
    loop {
        let batch = after(&client, *last, BATCH).await?;
        let is_last = i64::try_from(batch.len()).is_ok_and(|count| count < BATCH);
        for event in batch {
            *last = event.id;
            // There may be no subscriber.
            drop(live.send(Arc::new(event)));
        }
        if is_last {
            return Ok(());
        }
    }
}

/// The id of the newest event; 0 when there is none.
pub(crate) async fn newest_id(db: &impl GenericClient) -> Result<i64> {
    let row = db.query_one("SELECT coalesce(max(id), 0) FROM events", &[]).await?;
    Ok(row.try_get(0)?)
}

/// Events after an id, oldest first.
async fn after(db: &impl GenericClient, id: i64, limit: i64) -> Result<Vec<Event>> {
    let query = format!("SELECT {COLUMNS} FROM events WHERE id > $1 ORDER BY id LIMIT $2");
    db.query(&query, &[&id, &limit]).await?.iter().map(from_row).collect()
}

/// An event of the table, read with [`COLUMNS`].
pub(crate) fn from_row(row: &Row) -> Result<Event> {
    Ok(Event {
        id: row.try_get("id")?,
        app: rows::maybe(row, "app_id")?,
        object_type: rows::maybe(row, "object_type")?,
        object_id: rows::text(row, "object_id")?,
        data: rows::json(row, "data")?,
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

#[cfg(test)]
mod tests {
    use kit_pg::test_server::TestDatabase;

    use super::*;
    use crate::state::MIGRATIONS;

    #[tokio::test]
    async fn an_event_of_the_first_moment_is_not_taken_for_an_old_one() {
        let database = TestDatabase::create().await;
        kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
        // With one connection in the pool, each query waits for the one before.
        let pool = Pool::new(database.settings(), 1).unwrap();
        let tasks = Tasks::root("test");
        let hub = Hub::new();
        let listener = kit_pg::listen(&tasks, database.settings(), "events");
        hub.start(&tasks, &pool, listener).await;
        let mut subscription = hub.subscribe();
        let insert = "INSERT INTO events (object_type, object_id) VALUES ('app', 'first')";
        pool.client().await.unwrap().batch_execute(insert).await.unwrap();
        let event = tokio::time::timeout(Duration::from_secs(60), subscription.next_event());
        assert_eq!(event.await.expect("in time").unwrap().object_id, "first");
        tasks.shutdown(Duration::from_secs(60)).await;
    }
}
