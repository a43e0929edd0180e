//! A pool of connections with a maximum size. They are opened when needed, and closed after errors and when the
//! load has dropped.
//!
//! A cluster of databases may get another primary at any time. Connections to the old one are replaced before
//! they are used, and callers wait for the new one for a few seconds.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use deadpool_postgres::{
    ClientWrapper, Hook, HookError, ManagerConfig, QueueMode, RecyclingMethod, Runtime, Timeouts,
};
use kit_backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tokio_postgres::{IsolationLevel, NoTls, SimpleQueryMessage};

use crate::error::{PgError, was_unavailable_since};
use crate::settings::Settings;

/// Default size of a process's pool.
pub const DEFAULT_SIZE: usize = 20;

/// Time limit for a free connection.
const WAIT: Duration = Duration::from_secs(10);
/// Time limit for a new connection, including name resolution.
const CREATE: Duration = Duration::from_secs(6);
/// So many connections are opened at once. Opening one costs the server far more CPU time than a query. If every caller
/// opened its own after a stall, a busy server would complete none within [`CREATE`], and each retry would repeat that.
const MAX_OPENING: usize = 2;
/// How often a caller that waits to open a connection checks whether one has become idle.
const IDLE_POLL: Duration = Duration::from_millis(50);

/// How long callers wait for a database since it became unavailable. Later calls fail at once.
const FAILOVER: Duration = Duration::from_secs(10);
/// A connection is checked before its use if it was not used for this time, and after so many uses.
const IDLE: Duration = Duration::from_secs(1);
const USES: usize = 16;
/// Time limit for this check.
const CHECK: Duration = Duration::from_secs(2);
/// A connection with more prepared statements discards all of them, because each one uses memory in the server.
const MAX_PREPARED: usize = 100;
/// Connections above the peak demand of this interval are closed, because each uses memory here and in the server.
const SHRINK_INTERVAL: Duration = Duration::from_secs(30);
/// So many connections stay open regardless of demand.
const MIN_KEPT: usize = 6;

/// A pooled connection, which returns to the pool when dropped.
pub type Client = deadpool_postgres::Client;

/// A transaction on a pooled connection, which is rolled back when dropped.
pub type Transaction<'a> = deadpool_postgres::Transaction<'a>;

/// Starts a read-only transaction whose queries all see the same state.
///
/// # Errors If the database cannot be reached.
pub async fn snapshot(client: &mut Client) -> Result<Transaction<'_>, PgError> {
    let builder = client.build_transaction();
    Ok(builder.isolation_level(IsolationLevel::RepeatableRead).read_only(true).start().await?)
}

/// A pool of connections to a database. Clones share it. Connections are opened when needed, and
/// failed ones are replaced.
#[derive(Clone)]
pub struct Pool {
    pool: deadpool_postgres::Pool,
    /// Since when the database is unavailable.
    outage: Arc<Mutex<Option<Instant>>>,
    demand: Arc<Mutex<Demand>>,
    opening: Arc<Semaphore>,
}

/// The most connections that were needed at once.
struct Demand {
    since: Instant,
    peak: usize,
}

impl Pool {
    /// A pool of at most `size` connections.
    ///
    /// # Errors
    /// Never for a size above zero.
    pub fn new(settings: &Settings, size: usize) -> Result<Self, PgError> {
        let config = ManagerConfig { recycling_method: RecyclingMethod::Fast };
        let manager =
            deadpool_postgres::Manager::from_config(settings.config().clone(), NoTls, config);
        let timeouts = Timeouts { wait: Some(WAIT), create: Some(CREATE), recycle: Some(CREATE) };
        let pool = deadpool_postgres::Pool::builder(manager)
            .max_size(size)
            // The most recently used connection has the statements prepared and the server's caches filled.
            .queue_mode(QueueMode::Lifo)
            .runtime(Runtime::Tokio1)
            .timeouts(timeouts)
            .pre_recycle(primary_only())
            .post_recycle(limit_prepared())
            .build();
        let demand = Arc::new(Mutex::new(Demand { since: Instant::now(), peak: 0 }));
        let opening = Arc::new(Semaphore::new(MAX_OPENING));
        pool.map(|pool| Self { pool, outage: Arc::default(), demand, opening })
            .map_err(|_| PgError::Unavailable(None))
    }

    /// Returns a free connection or opens one. While the database fails over, this waits for the new primary.
    ///
    /// # Errors If no connection is free in time or the database cannot be reached.
    pub async fn client(&self) -> Result<Client, PgError> {
        let mut pause =
            Backoff::new(Duration::from_millis(50), Duration::from_millis(500), rand::random());
        loop {
            let error = match self.get().await {
                Ok(client) => {
                    *self.outage.lock() = None;
                    return Ok(client);
                }
                Err(error @ PgError::Unavailable(_)) => error,
                Err(error) => return Err(error),
            };
            let since = *self.outage.lock().get_or_insert_with(Instant::now);
            if since.elapsed() >= FAILOVER {
                return Err(error);
            }
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    /// The future is boxed, because the compiler would otherwise analyze all of it again for every caller.
    fn get(&self) -> Pin<Box<dyn Future<Output = Result<Client, PgError>> + Send + '_>> {
        self.shrink_if_due(Instant::now());
        Box::pin(async {
            let started = Instant::now();
            let _permit = timeout(WAIT, self.permit_unless_idle())
                .await
                .map_err(|_| PgError::Timeout { what: "a database connection" })?;
            let wait = Some(WAIT.saturating_sub(started.elapsed()));
            Ok(self.pool.timeout_get(&Timeouts { wait, ..self.pool.timeouts() }).await?)
        })
    }

    /// Waits until a connection is idle, or the caller may open one. An idle connection that fails its check is replaced
    /// without a permit.
    async fn permit_unless_idle(&self) -> Option<SemaphorePermit<'_>> {
        let mut queued = pin!(self.opening.acquire());
        // `status` would subtract the callers that are opening a connection from the idle ones.
        while self.pool.retain(|_, _| true).retained == 0 {
            if let Ok(permit) = timeout(IDLE_POLL, &mut queued).await {
                return permit.ok();
            }
        }
        None
    }

    /// Counts a caller toward the demand, and closes surplus idle connections once per interval.
    fn shrink_if_due(&self, now: Instant) {
        let mut demand = self.demand.lock();
        let status = self.pool.status();
        demand.peak = demand.peak.max(status.size - status.available + 1);
        if now.saturating_duration_since(demand.since) < SHRINK_INTERVAL {
            return;
        }
        let surplus = status.size.saturating_sub(demand.peak.max(MIN_KEPT));
        *demand = Demand { since: now, peak: 0 };
        let mut seen = 0;
        self.pool.retain(|_, _| {
            seen += 1;
            seen > surplus
        });
    }

    /// Closes all idle connections.
    pub fn clear(&self) {
        self.pool.retain(|_, _| false);
    }

    /// Whether the database answers, without waiting for a failover.
    ///
    /// # Errors If it does not answer.
    pub async fn check(&self) -> Result<(), PgError> {
        let client = self.get().await?;
        client.simple_query("SELECT 1").await?;
        Ok(())
    }
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("status", &self.pool.status()).finish_non_exhaustive()
    }
}

/// Refuses connections to a server that does not answer or is a standby now. After a failed check, all
/// connections that are as old are refused without one.
///
/// A server that terminates a session closes the socket some time after it has sent the error, so the connection looks
/// usable when it returns to the pool. Every connection that was in use at such an error is therefore checked.
fn primary_only() -> Hook {
    let refused_before = Arc::new(Mutex::new(None::<Instant>));
    Hook::async_fn(move |client, metrics| {
        let (refused_before, created) = (refused_before.clone(), metrics.created);
        let is_due = metrics.last_used() >= IDLE
            || metrics.recycle_count.is_multiple_of(USES)
            || was_unavailable_since(metrics.recycled.unwrap_or(created));
        Box::pin(async move {
            let is_refused = refused_before.lock().is_some_and(|before| created <= before);
            if !is_refused && (!is_due || is_primary(client).await) {
                return Ok(());
            }
            if !is_refused {
                *refused_before.lock() = Some(Instant::now());
            }
            Err(HookError::message("the server is not a primary"))
        })
    })
}

fn limit_prepared() -> Hook {
    Hook::sync_fn(|client, _| {
        if client.statement_cache.size() > MAX_PREPARED {
            client.statement_cache.clear();
        }
        Ok(())
    })
}

async fn is_primary(client: &ClientWrapper) -> bool {
    let asked = timeout(CHECK, client.simple_query("SHOW transaction_read_only"));
    let Ok(Ok(answer)) = asked.await else { return false };
    answer
        .iter()
        .any(|message| matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some("off")))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::test_server::TestDatabase;

    async fn backend(client: &Client) -> i32 {
        client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0)
    }

    #[tokio::test]
    async fn connections_to_a_server_that_became_read_only_are_replaced() {
        let database = TestDatabase::create().await;
        let pool = Pool::new(database.settings(), 2).unwrap();
        let (one, other) = (pool.client().await.unwrap(), pool.client().await.unwrap());
        let before = [backend(&one).await, backend(&other).await];
        for client in [&one, &other] {
            client.batch_execute("SET default_transaction_read_only = on").await.unwrap();
        }
        drop((one, other));
        let mut seen = Vec::new();
        // Connections in constant use are checked now and then only.
        for _ in 0..=2 * USES {
            seen.push(backend(&pool.client().await.unwrap()).await);
        }
        assert!(!before.contains(seen.last().unwrap()), "{before:?} {seen:?}");
    }

    #[tokio::test]
    async fn the_most_recently_used_connection_is_reused() {
        let database = TestDatabase::create().await;
        let pool = Pool::new(database.settings(), 2).unwrap();
        let (older, newer) = (pool.client().await.unwrap(), pool.client().await.unwrap());
        let expected = backend(&newer).await;
        drop(older);
        drop(newer);
        assert_eq!(backend(&pool.client().await.unwrap()).await, expected);
    }

    #[tokio::test]
    async fn a_terminated_connection_is_not_used_again() {
        let database = TestDatabase::create().await;
        let pool = Pool::new(database.settings(), 1).unwrap();
        // The server sends its error first, and closes the connection after it has dropped these tables.
        let tables: String = (0..200).map(|n| format!("CREATE TEMP TABLE t{n} (n int);")).collect();
        pool.client().await.unwrap().batch_execute(&tables).await.unwrap();
        let client = pool.client().await.unwrap();
        let terminated =
            client.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await;
        assert!(PgError::from(terminated.unwrap_err()).is_transient());
        drop(client);
        pool.check().await.unwrap();
    }

    #[tokio::test]
    async fn surplus_connections_are_closed_after_a_quiet_interval() {
        let database = TestDatabase::create().await;
        let (pool, mut held) = (Pool::new(database.settings(), 8).unwrap(), Vec::new());
        // The intervals begin in the future, so that none ends by itself.
        let start = Instant::now() + Duration::from_secs(3600);
        pool.demand.lock().since = start;
        for _ in 0..8 {
            held.push(pool.client().await.unwrap());
        }
        held.truncate(1);
        for (intervals, size) in [(1, 8), (2, MIN_KEPT)] {
            pool.shrink_if_due(start + SHRINK_INTERVAL * intervals);
            assert_eq!(pool.pool.status().size, size);
        }
        assert_ne!(backend(&held[0]).await, backend(&pool.client().await.unwrap()).await);
    }

    #[tokio::test]
    async fn a_slow_server_is_not_flooded_with_connections() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let url = format!("postgres://user@{}", server.local_addr().unwrap());
        let pool = Pool::new(&Settings::from_url(&url).unwrap(), 8).unwrap();
        let (first, _, _) = futures_util::future::select_all((0..8).map(|_| pool.get())).await;
        assert!(matches!(first, Err(PgError::Timeout { .. })));
        assert_eq!(server.incoming().map_while(Result::ok).count(), 2);
    }

    #[tokio::test]
    async fn a_returned_connection_is_used_while_new_ones_hang() {
        let database = TestDatabase::create().await;
        let pool = Pool::new(database.settings(), 8).unwrap();
        let held = pool.client().await.unwrap();
        let expected = backend(&held).await;
        // Only the last caller is polled again.
        let mut callers = Vec::from_iter((0..=MAX_OPENING).map(|_| pool.get()));
        assert!(callers.iter_mut().all(|caller| caller.now_or_never().is_none()));
        drop(held);
        assert_eq!(backend(&callers.pop().unwrap().await.unwrap()).await, expected);
    }

    #[tokio::test]
    async fn queries_are_not_compiled() {
        let database = TestDatabase::create().await;
        let client = database.pool().client().await.unwrap();
        assert_eq!(client.query_one("SHOW jit", &[]).await.unwrap().get::<_, &str>(0), "off");
    }

    #[tokio::test]
    async fn the_server_has_a_time_limit_for_lost_clients() {
        let database = TestDatabase::create().await;
        let client = database.pool().client().await.unwrap();
        // `SHOW` returns zero on a Unix socket.
        let query = "SELECT reset_val FROM pg_settings WHERE name = 'tcp_user_timeout'";
        assert_eq!(client.query_one(query, &[]).await.unwrap().get::<_, &str>(0), "30000");
    }

    #[tokio::test]
    async fn prepared_statements_are_limited() {
        let database = TestDatabase::create().await;
        let pool = Pool::new(database.settings(), 1).unwrap();
        for number in 0..2 * MAX_PREPARED {
            let client = pool.client().await.unwrap();
            client.prepare_cached(&format!("SELECT {number}")).await.unwrap();
            assert!(client.statement_cache.size() <= MAX_PREPARED + 1);
        }
    }

    #[tokio::test]
    async fn callers_wait_for_a_database_that_comes_back() {
        let database = TestDatabase::create().await;
        let admin = database.pool().client().await.unwrap();
        let pool = Pool::new(&database.settings().database("away"), 1).unwrap();
        assert!(pool.check().await.is_err(), "a check does not wait");
        let created = async {
            // The first attempt has failed when the outage is noted.
            while pool.outage.lock().is_none() {
                tokio::task::yield_now().await;
            }
            admin.batch_execute("CREATE DATABASE away").await.unwrap();
        };
        let (client, ()) = tokio::join!(pool.client(), created);
        drop(client.unwrap());
        assert!(pool.outage.lock().is_none());
    }
}
