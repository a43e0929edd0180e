//! Contents in S3 buckets (docs/adr/0037-blobs-in-s3.md).
//!
//! The settings are rows of `buckets`, so all processes follow a change at once. `objects` reads and writes contents,
//! `settings` and `status` serve the operator, and `worker` runs `ownership`, `mover` and `sweep` in the background.

mod mover;
pub(crate) mod objects;
mod ownership;
pub(crate) mod settings;
pub(crate) mod status;
mod sweep;
pub(crate) mod worker;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kit_pg::{GenericClient, Json, PgError, Row};
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES, Bucket, StorageError};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use uuid::Uuid;

/// The parts that are transferred at a time.
const MAX_READERS: usize = 48;
const MAX_WRITERS: usize = 16;
/// Requests are retried for up to four seconds, because a client is waiting.
const ATTEMPTS: u32 = 5;
const MAX_CACHED_CLIENTS: usize = 8;
const ENDPOINT: &str = "AWS_ENDPOINT_URL";

/// Files that are replaced every few minutes, and that the log aggregator needs at its start.
const ALWAYS_IN_DATABASE: &str = "/metrics/";

/// A directory in a bucket, with its credentials.
#[derive(Clone, PartialEq, Eq)]
struct Directory {
    id: Uuid,
    url: String,
    variables: BTreeMap<String, String>,
}

impl Directory {
    const COLUMNS: &str = "bucket_id, url, variables";

    fn from_row(row: &Row) -> Self {
        let Json(variables) = row.get("variables");
        Self { id: row.get("bucket_id"), url: row.get("url"), variables }
    }

    async fn all(db: &impl GenericClient) -> Result<Vec<Self>, PgError> {
        let rows = db.query(&format!("SELECT {} FROM buckets", Self::COLUMNS), &[]).await?;
        Ok(rows.iter().map(Self::from_row).collect())
    }

    fn location(&self) -> String {
        format!("{}/{}", self.url, self.id)
    }

    fn is_at_same_address(&self, other: &Self) -> bool {
        self.url == other.url && self.variables.get(ENDPOINT) == other.variables.get(ENDPOINT)
    }

    fn open(&self) -> Result<Bucket, StorageError> {
        // The proxy and the trusted CAs are settings of the job.
        let variable = |name: &str| match BUCKET_VARIABLES.contains(&name) {
            true => self.variables.get(name).cloned(),
            false => std::env::var(name).ok().filter(|value| !value.is_empty()),
        };
        let bucket = Bucket::new(self.location().trim_start_matches(BUCKET_SCHEME), variable)?;
        Ok(bucket.with_attempts(ATTEMPTS))
    }
}

/// What one process shares among its users of buckets.
pub(crate) struct Buckets {
    clients: Mutex<HashMap<Uuid, (Directory, Arc<Bucket>)>>,
    readers: Semaphore,
    writers: Arc<Semaphore>,
    /// Wakes the worker when the settings have changed.
    changed: Notify,
}

impl Buckets {
    pub(crate) fn new() -> Self {
        Self {
            clients: Mutex::default(),
            readers: Semaphore::new(MAX_READERS),
            writers: Arc::new(Semaphore::new(MAX_WRITERS)),
            changed: Notify::new(),
        }
    }

    fn client(&self, directory: &Directory) -> Result<Arc<Bucket>, StorageError> {
        let mut clients = self.clients.lock();
        if let Some((_, client)) = clients.get(&directory.id).filter(|(it, _)| it == directory) {
            return Ok(client.clone());
        }
        if clients.len() >= MAX_CACHED_CLIENTS {
            clients.clear();
        }
        let client = Arc::new(directory.open()?);
        clients.insert(directory.id, (directory.clone(), client.clone()));
        Ok(client)
    }
}

impl std::fmt::Debug for Buckets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Buckets").finish_non_exhaustive()
    }
}

/// The name of a part in its directory.
fn part_name(object: Uuid, at: i64) -> String {
    format!("{object}.{at}")
}
