//! The keys below the prefix, and their values. A new version must be able to read the old form.

use std::fmt;

use discoverd_api::STORE_HEAD_KEY;
use kit_etcd::KeyValue;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Problem;

/// A [`Head`]. It and [`LEADER`] are adjacent, so that one watch covers both.
pub(super) const HEAD: &str = STORE_HEAD_KEY;
/// A [`Leader`]; absent during an election.
pub(super) const LEADER: &str = "leader";
/// The ranges of all entries and of all snapshots. The zero is the character after the slash.
pub(super) const LOG: (&str, &str) = ("log/", "log0");
pub(super) const SNAPSHOTS: (&str, &str) = ("snapshot/", "snapshot0");

pub(super) const FORMAT: u64 = 1;

/// A random number. It has 53 bits, so that any JSON tool can show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Nonce(u64);

/// The end of the log. Every write changes it, on the condition that it has not changed since it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) format: u64,
    pub(super) cluster: String,
    pub(super) last: Position,
    pub(super) snapshot: SnapshotRef,
    /// The size of the entries after the snapshot.
    pub(super) bytes: usize,
}

/// An entry's place in a log. etcd's revisions cannot serve for this, because a restore repeats them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The number of rebuilds. A log replaces those of earlier generations.
    pub(super) generation: u64,
    /// Distinguishes this log from any other with the same prefix.
    pub(super) log: Nonce,
    pub(super) number: u64,
    /// Identifies the entry among all that ever had this number.
    pub(super) id: Nonce,
}

/// The registry at one position, split into parts. Without parts, it is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotRef {
    pub(super) at: Position,
    pub(super) name: Nonce,
    pub(super) parts: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry<C> {
    pub(super) previous: Nonce,
    pub(super) id: Nonce,
    pub(super) commands: Vec<C>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Leader {
    /// The key has the server's lease.
    Server { addr: String, term: Nonce },
    /// This server has data that etcd lacks. No server leads until a rebuild.
    Halted { by: String },
}

impl Nonce {
    pub(super) fn random() -> Self {
        Self(rand::random::<u64>() >> 11)
    }
}

impl fmt::Display for Nonce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Head {
    /// The head of a log that has no entries after its snapshot.
    pub(super) fn new(cluster: &str, snapshot: SnapshotRef) -> Self {
        Self { format: FORMAT, cluster: cluster.to_owned(), last: snapshot.at, snapshot, bytes: 0 }
    }

    /// Parses a head that must belong to this cluster.
    pub(super) fn parse(text: &[u8], cluster: &str) -> Result<Self, Problem> {
        #[derive(Deserialize)]
        struct Owner {
            format: u64,
            cluster: String,
        }
        match decode(HEAD, text)? {
            Owner { cluster: other, .. } if other != cluster => Err(Problem::OtherCluster(other)),
            Owner { format: FORMAT, .. } => decode(HEAD, text),
            Owner { format, .. } => Err(Problem::Format(format)),
        }
    }
}

impl Position {
    /// The start of a new log.
    pub(super) fn start(generation: u64) -> Self {
        Self { generation, log: Nonce::random(), number: 0, id: Nonce::random() }
    }

    pub(super) fn next(self, id: Nonce) -> Self {
        Self { number: self.number + 1, id, ..self }
    }
}

impl SnapshotRef {
    pub(super) fn part(&self, part: usize) -> String {
        format!("{}{}/{part}", SNAPSHOTS.0, self.name)
    }

    /// The range that contains its parts.
    pub(super) fn range(&self) -> (String, String) {
        (format!("{}{}/", SNAPSHOTS.0, self.name), format!("{}{}0", SNAPSHOTS.0, self.name))
    }
}

pub(super) fn entry(number: u64) -> String {
    format!("{}{number:020}", LOG.0)
}

/// The value that a read of one key has found.
pub(super) fn value(mut found: Vec<KeyValue>) -> Option<Vec<u8>> {
    found.pop().map(|pair| pair.value)
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("stored types have only string keys")
}

pub(super) fn decode<T: DeserializeOwned>(key: &str, text: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(text)
        .map_err(|error| Problem::Lost(format!("key {key} is damaged: {error}")))
}
