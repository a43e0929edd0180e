//! Clients compare and swap metadata on three servers, while one after another is killed, paused,
//! isolated or gets no answers. The recorded history must be linearizable.

mod checker;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use discoverd_api::{ServiceConfig, ServiceMeta};
use kit_tasks::Tasks;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::checker::{Call, MAX_OPERATIONS, Operation, is_linearizable};
use crate::support::{TIMEOUT, try_ask, until};
use crate::test_cluster::{N, TestCluster};

const CLIENTS: u64 = 4;
const KEYS: u64 = 2;
/// Number of faults in one run.
const ROUNDS: u64 = 6;
/// Time limit for one answer: shorter than many of the faults.
const ANSWER: Duration = Duration::from_secs(2);
/// Pause after a write without a result. During an election, writes fail at once and would fill a key's history.
const BACKOFF: Duration = Duration::from_millis(500);
const JSON: &str = "Content-Type: application/json\r\n";

/// The outcome of a request, as its client knows it.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// The key's version, with the id of its write.
    Read(Version),
    Stored {
        expected: u64,
        stored: u64,
        writer: u64,
    },
    Refused {
        expected: u64,
    },
    /// The write may have been applied or not, at once or later. This is the state of every write
    /// until its answer.
    Unknown {
        expected: u64,
        writer: u64,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Version {
    index: u64,
    writer: u64,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    outcome: Outcome,
    asked: u64,
    answered: u64,
}

/// The outcomes of all clients, by key.
#[derive(Debug, Default)]
struct History {
    moment: AtomicU64,
    keys: Mutex<BTreeMap<String, Vec<Record>>>,
}

impl History {
    fn now(&self) -> u64 {
        self.moment.fetch_add(1, Ordering::SeqCst)
    }

    fn add(&self, key: &str, outcome: Outcome, asked: u64) -> usize {
        let record = Record { outcome, asked, answered: self.now() };
        let mut keys = self.keys.lock().unwrap();
        let records = keys.entry(key.to_owned()).or_default();
        records.push(record);
        records.len() - 1
    }

    /// Records a write before its request, because the task may be aborted before the answer.
    fn attempt(&self, key: &str, expected: u64, writer: u64) -> usize {
        self.add(key, Outcome::Unknown { expected, writer }, self.now())
    }

    /// Records the outcome of a write.
    fn answered(&self, key: &str, attempt: usize, outcome: Outcome) {
        let now = self.now();
        let mut keys = self.keys.lock().unwrap();
        let record = &mut keys.get_mut(key).unwrap()[attempt];
        (record.outcome, record.answered) = (outcome, now);
    }

    /// Whether a write to one of a round's keys was confirmed.
    fn has_stored(&self, round: u64) -> bool {
        let keys = self.keys.lock().unwrap();
        let mut records = (0..KEYS).filter_map(|n| keys.get(&key(round, n))).flatten();
        records.any(|record| matches!(record.outcome, Outcome::Stored { .. }))
    }

    /// Whether a key's history has room for one more operation of every client.
    fn has_room(&self, key: &str) -> bool {
        let most = MAX_OPERATIONS - 3 * usize::try_from(CLIENTS).unwrap();
        self.keys.lock().unwrap().get(key).is_none_or(|records| records.len() < most)
    }
}

/// A client that reads and writes in a loop.
struct Writer {
    addrs: Vec<SocketAddr>,
    history: Arc<History>,
    round: Arc<AtomicU64>,
    random: StdRng,
    /// Gives each write an id.
    writers: Arc<AtomicU64>,
}

impl Writer {
    async fn run(mut self) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.random.random_range(5..60))).await;
            let round = self.round.load(Ordering::SeqCst);
            let key = key(round, self.random.random_range(0..KEYS));
            if self.history.has_room(&key) {
                let version = self.read(&key).await;
                if !self.swap(&key, version.unwrap_or_default().index).await {
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
    }

    fn server(&mut self) -> SocketAddr {
        self.addrs[self.random.random_range(0..self.addrs.len())]
    }

    async fn read(&mut self, key: &str) -> Option<Version> {
        let (asked, server) = (self.history.now(), self.server());
        let version = read(server, key).await?;
        self.history.add(key, Outcome::Read(version), asked);
        Some(version)
    }

    /// Sends a write to a random server, and follows redirects. Returns whether its result is known.
    async fn swap(&mut self, key: &str, expected: u64) -> bool {
        let mut server = self.server();
        let writer = self.writers.fetch_add(1, Ordering::SeqCst);
        let path = format!("/services/{key}/meta");
        let body = format!("{{\"data\":{writer},\"index\":{expected}}}");
        let attempt = self.history.attempt(key, expected, writer);
        for _ in 0..3 {
            let answer = try_ask(server, "PUT", &path, JSON, &body);
            let answer = tokio::time::timeout(ANSWER, answer).await;
            let outcome = match answer {
                Ok(Ok(answer)) => match answer.status {
                    200 => {
                        let meta: ServiceMeta = serde_json::from_str(&answer.body).unwrap();
                        Outcome::Stored { expected, stored: meta.index, writer }
                    }
                    409 | 412 => Outcome::Refused { expected },
                    307 => {
                        let location = answer.header("location").unwrap();
                        let host = location.strip_prefix("http://").unwrap();
                        server = host.split('/').next().unwrap().parse().unwrap();
                        continue;
                    }
                    503 if answer.body.contains("no known leader") => return false,
                    503 => {
                        assert!(answer.body.contains("\"retry\":false"), "{answer:?}");
                        Outcome::Unknown { expected, writer }
                    }
                    _ => panic!("{answer:?}"),
                },
                Ok(Err(_)) | Err(_) => Outcome::Unknown { expected, writer },
            };
            self.history.answered(key, attempt, outcome);
            return !matches!(outcome, Outcome::Unknown { .. });
        }
        false
    }
}

async fn read(server: SocketAddr, key: &str) -> Option<Version> {
    let path = format!("/services/{key}/meta");
    let answer = tokio::time::timeout(ANSWER, try_ask(server, "GET", &path, "", "")).await;
    let answer = answer.ok()?.ok()?;
    if answer.status == 404 {
        return Some(Version::default());
    }
    assert_eq!(answer.status, 200, "{answer:?}");
    let meta: ServiceMeta = serde_json::from_str(&answer.body).unwrap();
    Some(Version { index: meta.index, writer: meta.data.as_str().parse().unwrap() })
}

fn key(round: u64, key: u64) -> String {
    format!("r{round}-{key}")
}

/// The operations on one key. A write without an answer counts if its effect was read.
fn calls(records: &[Record]) -> Vec<Call> {
    let (mut written, mut writers) = (BTreeMap::new(), BTreeMap::new());
    for record in records {
        let (index, writer) = match record.outcome {
            Outcome::Read(Version { index, writer }) => (index, writer),
            Outcome::Stored { stored, writer, .. } => (stored, writer),
            Outcome::Refused { .. } | Outcome::Unknown { .. } => continue,
        };
        let (before, other) = (written.insert(writer, index), writers.insert(index, writer));
        assert_eq!(before.unwrap_or(index), index, "{writer} wrote one version");
        assert_eq!(other.unwrap_or(writer), writer, "{index} was written by one");
    }
    let call = |record: &Record| {
        let Record { outcome, asked, answered } = *record;
        let (operation, answered) = match outcome {
            Outcome::Read(version) => (Operation::Read { version: version.index }, answered),
            Outcome::Stored { expected, stored, .. } => {
                (Operation::Swapped { expected, stored }, answered)
            }
            Outcome::Refused { expected } => (Operation::Refused { expected }, answered),
            Outcome::Unknown { expected, writer } => {
                let stored = *written.get(&writer)?;
                (Operation::Swapped { expected, stored }, u64::MAX)
            }
        };
        Some(Call { operation, asked, answered })
    };
    records.iter().filter_map(call).collect()
}

/// Causes one random fault and ends it.
async fn fault(cluster: &mut TestCluster, random: &mut StdRng) -> String {
    let leader = cluster.leader_seen_by(1).await;
    // Half of the faults hit the leader.
    let any: N = random.random_range(1..=3);
    let target = leader.filter(|_| random.random()).unwrap_or(any);
    let lasts = Duration::from_millis(random.random_range(500..4_000));
    let kind = random.random_range(0..4);
    match kind {
        0 => {
            cluster.kill(target);
            tokio::time::sleep(lasts).await;
            cluster.start(target).await;
        }
        1 => {
            cluster.pause(target);
            tokio::time::sleep(lasts).await;
            cluster.resume(target);
        }
        2 => {
            cluster.isolate(target);
            tokio::time::sleep(lasts).await;
            cluster.heal();
        }
        _ => {
            // Others get its messages, but it gets no answers.
            cluster.block_incoming(target);
            tokio::time::sleep(lasts).await;
            cluster.heal();
        }
    }
    format!("{} of {target} for {lasts:?}", ["kill", "pause", "partition", "no answers"][kind])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_linearizable_under_kill_pause_and_partition() {
    let seed = std::env::var("SEED").ok().and_then(|text| text.parse().ok());
    let seed: u64 = seed.unwrap_or_else(rand::random);
    println!("SEED={seed}");
    let rounds = std::env::var("ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(ROUNDS);
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = TestCluster::running(3).await;
    // Each fault has its own keys, and others are used after it: requests without a leader fail
    // fast and would fill a key's history.
    let all_rounds = 2 * rounds;
    for round in 0..all_rounds {
        for n in 0..KEYS {
            cluster
                .client(1)
                .ensure_service(&key(round, n), ServiceConfig::default())
                .await
                .unwrap();
        }
    }
    let (history, round) = (Arc::new(History::default()), Arc::new(AtomicU64::new(0)));
    let tasks = Tasks::root("contenders");
    let writers = Arc::new(AtomicU64::new(1));
    for client in 0..CLIENTS {
        let contender = Writer {
            addrs: (1..=3).map(|n| cluster.addr(n)).collect(),
            history: Arc::clone(&history),
            round: Arc::clone(&round),
            random: StdRng::seed_from_u64(seed.wrapping_add(client)),
            writers: Arc::clone(&writers),
        };
        tasks.spawn_until_stop("contender", contender.run());
    }
    for during in (0..all_rounds).step_by(2) {
        round.store(during, Ordering::SeqCst);
        println!("{}", fault(&mut cluster, &mut random).await);
        cluster.leader().await;
        let after = during + 1;
        round.store(after, Ordering::SeqCst);
        until("swaps are stored again", async || history.has_stored(after)).await;
    }
    tasks.shutdown(TIMEOUT).await;

    // In the end all servers have the same version, which counts as a read.
    for round in 0..all_rounds {
        for key in (0..KEYS).map(|n| key(round, n)) {
            let last = Mutex::new(Version::default());
            until("one last version", async || {
                let (a, b) = (read(cluster.addr(1), &key).await, read(cluster.addr(2), &key).await);
                *last.lock().unwrap() = a.unwrap_or_default();
                a.is_some() && a == b && a == read(cluster.addr(3), &key).await
            })
            .await;
            let last = *last.lock().unwrap();
            history.add(&key, Outcome::Read(last), history.now());
        }
    }
    let keys = history.keys.lock().unwrap();
    let mut stored = 0;
    for (key, records) in keys.iter() {
        let calls = calls(records);
        stored += calls.iter().filter(|c| matches!(c.operation, Operation::Swapped { .. })).count();
        assert!(is_linearizable(&calls), "SEED={seed} {key}: no order fits {calls:#?}");
    }
    let total: usize = keys.values().map(Vec::len).sum();
    println!("{stored} swaps of {total} operations on {} keys fit one order", keys.len());
}
