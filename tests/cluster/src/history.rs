//! Clients that write to an app's database all the time, and the check of what was acknowledged to them.
//!
//! A client keeps its connection until a write fails, so it keeps writing to a deposed primary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use discoverd_api::{Client, Servers};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Config, NoTls, SimpleQueryMessage};

use crate::several::in_namespace;
use crate::{Node, Platform, until};

const TABLES: &str = "CREATE TABLE writes (id bigint PRIMARY KEY, debit int, credit int); \
    CREATE TABLE lists (key bigint PRIMARY KEY, items text); \
    CREATE TABLE accounts AS SELECT generate_series(0, 9) AS number, 0 AS balance";
const WRONG_BALANCES: &str = "SELECT count(*) FROM accounts WHERE balance <> \
    (SELECT count(*) FILTER (WHERE credit = number) - count(*) FILTER (WHERE debit = number) FROM writes)";
/// A client gives up a write after this time, and does not know whether it was written.
const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(20);
/// All clients append to the same list for this many seconds.
const LIST_SECONDS: u64 = 10;

/// A transaction that was acknowledged.
#[derive(Clone, Debug)]
struct Write {
    id: u64,
    begun: Instant,
    acknowledged: Instant,
    /// The primary's timeline in hexadecimal. Every failover begins a higher one.
    timeline: String,
    /// After an append: `KEY|ITEMS`.
    list: Option<String>,
}

#[derive(Debug)]
struct Shared {
    config: Config,
    /// The service of the database's servers.
    service: String,
    started: Instant,
    /// In the order of their acknowledgements.
    writes: Mutex<Vec<Write>>,
}

/// The clients of one database. Dropping it stops them.
#[derive(Debug)]
pub struct History {
    app: String,
    shared: Arc<Shared>,
    clients: u64,
    stop: watch::Sender<()>,
}

impl History {
    /// Creates the tables in the database of `app`, and starts a client on the platform's first host.
    pub fn start(platform: &Platform, app: &str) -> anyhow::Result<Self> {
        platform.sql(app, TABLES)?;
        let variable = |name| platform.flynn(&["-a", app, "env", "get", name]);
        let mut config = Config::new();
        config.user(variable("PGUSER")?.trim()).password(variable("PGPASSWORD")?.trim());
        config.dbname(variable("PGDATABASE")?.trim());
        let service = variable("FLYNN_POSTGRES")?.trim().to_owned();
        let shared =
            Arc::new(Shared { config, service, started: Instant::now(), writes: Mutex::default() });
        let mut history =
            Self { app: app.to_owned(), shared, clients: 0, stop: watch::Sender::new(()) };
        history.add_client(&platform.node)?;
        Ok(history)
    }

    /// Starts a client that asks this host's discoverd for the primary.
    pub fn add_client(&mut self, node: &Node) -> anyhow::Result<()> {
        self.clients += 1;
        let (shared, mut stop, mut id) =
            (self.shared.clone(), self.stop.subscribe(), self.clients << 32);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = async move {
            loop {
                tokio::select! {
                    _failed = shared.write_on_one_connection(&mut id) => sleep(PAUSE).await,
                    _stopped = stop.changed() => return,
                }
            }
        };
        in_namespace(node.network()?, move || runtime.block_on(client)).map(drop)
    }

    pub fn stop_clients(&self) {
        self.stop.send_replace(());
    }

    /// Waits until a write that begins from now on is acknowledged, and returns how long that took.
    pub async fn until_written(&self) -> anyhow::Result<Duration> {
        let since = Instant::now();
        let is_new = async || self.shared.writes().last().is_some_and(|write| write.begun > since);
        until("a write is acknowledged", is_new).await?;
        Ok(since.elapsed())
    }

    /// Compares the database with the writes that were acknowledged before a time, and returns their number.
    pub fn check(&self, platform: &Platform, before: Instant) -> anyhow::Result<usize> {
        let mut writes = self.shared.writes().clone();
        writes.retain(|write| write.acknowledged < before);
        ensure!(!writes.is_empty(), "no write was acknowledged");
        let sql = |text| platform.sql(&self.app, text);
        ensure!(sql(WRONG_BALANCES)? == "0", "a transfer is incomplete");
        verify(&writes, &sql("SELECT id FROM writes")?, &sql("TABLE lists")?)?;
        Ok(writes.len())
    }
}

impl Shared {
    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write_on_one_connection(&self, id: &mut u64) -> anyhow::Result<()> {
        let discoverd = Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
        let leader =
            timeout(TIMEOUT, discoverd.leader(&self.service)).await??.context("no primary")?;
        let mut config = self.config.clone();
        config.host(leader.host().context("no address")?);
        let (client, connection) = timeout(TIMEOUT, config.connect(NoTls)).await??;
        let writes = async {
            loop {
                *id += 1;
                self.write(&client, *id).await?;
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            failed = writes => failed,
            ended = connection => Ok(ended?),
        }
    }

    async fn write(&self, client: &tokio_postgres::Client, id: u64) -> anyhow::Result<()> {
        let text = transaction(id, self.started.elapsed().as_secs() / LIST_SECONDS);
        let begun = Instant::now();
        let response = timeout(TIMEOUT, client.simple_query(&text)).await??;
        let mut values = response.iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            row.get(0).map(str::to_owned)
        });
        let (timeline, list) = (values.next().context("no timeline")?, values.next());
        self.writes().push(Write { id, begun, acknowledged: Instant::now(), timeline, list });
        Ok(())
    }
}

/// In turn: an insert, an append to the list `key`, a transfer between two accounts.
fn transaction(id: u64, key: u64) -> String {
    // Accounts are locked in ascending order.
    let (debit, credit) = (id % 5, 5 + id / 5 % 5);
    let statements = match id % 3 {
        0 => format!("INSERT INTO writes VALUES ({id})"),
        1 => format!(
            "INSERT INTO writes VALUES ({id}); INSERT INTO lists VALUES ({key}, '{id},') \
             ON CONFLICT (key) DO UPDATE SET items = lists.items || '{id},' RETURNING key || '|' || items"
        ),
        _ => format!(
            "INSERT INTO writes VALUES ({id}, {debit}, {credit}); \
             UPDATE accounts SET balance = balance - 1 WHERE number = {debit}; \
             UPDATE accounts SET balance = balance + 1 WHERE number = {credit}"
        ),
    };
    format!("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8); {statements}")
}

/// `ids` and `lists` are the database's rows, one in each line.
fn verify(writes: &[Write], ids: &str, lists: &str) -> anyhow::Result<()> {
    let ids: BTreeSet<u64> = ids.lines().map(str::parse).collect::<Result<_, _>>()?;
    let mut first_of_timeline = BTreeMap::new();
    for write in writes {
        ensure!(ids.contains(&write.id), "a write is lost: {write:?}");
        let is_prefix = |seen: &str| lists.lines().any(|list| list.starts_with(seen));
        ensure!(write.list.as_deref().is_none_or(is_prefix), "a list has forked: {write:?}");
        first_of_timeline.entry(&write.timeline).or_insert(write.acknowledged);
        let was_replaced = first_of_timeline
            .iter()
            .any(|(timeline, since)| **timeline > write.timeline && *since < write.begun);
        ensure!(!was_replaced, "two primaries acknowledged writes: {write:?}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_writes_forked_lists_and_two_primaries_are_found() {
        let start = Instant::now();
        let write = |id, timeline: &str, list: &str| {
            let begun = start + Duration::from_secs(id);
            let (timeline, list) = (timeline.to_owned(), Some(list.to_owned()));
            Write { id, begun, acknowledged: begun + PAUSE, timeline, list }
        };
        let check = |second, ids| verify(&[write(1, "02", "0|1,"), second], ids, "0|1,2,");
        check(write(2, "03", "0|1,2,"), "1\n2").unwrap();
        for (second, ids, finding) in [
            (write(2, "03", "0|1,2,"), "2", "is lost"),
            (write(2, "03", "0|2,"), "1\n2", "has forked"),
            (write(2, "01", "0|1,2,"), "1\n2", "two primaries"),
        ] {
            assert!(check(second, ids).unwrap_err().to_string().contains(finding));
        }
    }
}
