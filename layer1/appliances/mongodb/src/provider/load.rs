//! Loads an archive into staged collections, beside the data that a restore replaces, or into the empty target of a move.
//!
//! A view, validator or index that the server refuses is a warning, so that it does not cost the documents.

use appliance_provider::{ApiError, CopyMode, Database, Progress, Result};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use super::archive::{Collection, FUNCTIONS, Kind};
use super::restore::STAGED;
use super::source::Source;
use super::{LONG_COMMAND, MongoDb, restriction};
use crate::extjson::{integer, text};
use crate::wire::{self, Connection, Login, code};

/// A batch is sent once it has this size. That keeps it below the server's limit of 100,000 documents.
const BATCH_BYTES: usize = 1 << 20;
/// Fields that older servers wrote into archives and that this one refuses, and those that would change the command.
const DROPPED_OPTIONS: [&str; 6] =
    ["autoIndexId", "flags", "uuid", "temp", "create", "writeConcern"];
const DROPPED_INDEX_OPTIONS: [&str; 5] = ["v", "ns", "background", "dropDups", "safe"];
/// Errors of the network, of time limits, of replication, of elections and of resources, which say nothing about the archive.
const TRANSIENT_CODES: [i64; 21] = [
    6, 7, 24, 50, 64, 89, 91, 112, 146, 175, 189, 262, 276, 9001, 10107, 11600, 11601, 11602,
    13435, 13436, 14031,
];

pub(super) struct Loader<'a> {
    admin: Connection,
    /// The archive's options and pipelines get no more privileges than the app has.
    owner: Connection,
    database: &'a Database,
    /// What precedes the names of the collections.
    prefix: &'static str,
    mode: CopyMode,
    pub warnings: Vec<String>,
}

/// Encoded documents of one collection.
#[derive(Default)]
struct Batch {
    position: usize,
    documents: Vec<u8>,
    count: i64,
}

/// Sends the documents of the selected collections, until the receiver is dropped.
async fn read_batches(
    archive: &mut Source<'_>,
    selected: &[Option<Collection>],
    batches: mpsc::Sender<Batch>,
) -> Result<()> {
    let mut batch = Batch::default();
    loop {
        let next = archive.next().await?;
        let continues = next.as_ref().is_some_and(|(position, _)| *position == batch.position);
        let is_due = batch.count > 0 && (!continues || batch.documents.len() >= BATCH_BYTES);
        if is_due && batches.send(std::mem::take(&mut batch)).await.is_err() {
            return Ok(());
        }
        let Some((position, document)) = next else { return Ok(()) };
        batch.position = position;
        if selected[position].is_some() {
            batch.documents.extend_from_slice(&document);
            batch.count += 1;
        }
    }
}

impl<'a> Loader<'a> {
    pub(super) async fn connect(
        provider: &MongoDb,
        database: &'a Database,
        prefix: &'static str,
        mode: CopyMode,
    ) -> Result<Self> {
        let login = Login {
            database: database.name.clone(),
            user: database.user.clone(),
            password: database.password.clone(),
        };
        let mut owner = provider.connect(&login).await?;
        let mut admin = provider.admin().await?;
        owner.timeout = LONG_COMMAND;
        admin.timeout = LONG_COMMAND;
        Ok(Self { admin, owner, database, prefix, mode, warnings: Vec::new() })
    }

    /// `selected` has the collections at their positions in the archive. Returns those that were loaded.
    pub(super) async fn load(
        &mut self,
        archive: &mut Source<'_>,
        mut selected: Vec<Option<Collection>>,
        progress: &Progress,
    ) -> Result<Vec<Collection>> {
        self.create_all(&mut selected).await?;
        self.insert_all(archive, &selected, progress, &watch::Sender::default()).await?;
        let loaded: Vec<_> = selected.into_iter().flatten().collect();
        for collection in &loaded {
            progress.set(format!("indexing {}", collection.name));
            self.index(collection).await?;
        }
        Ok(loaded)
    }

    /// Removes the views that cannot be created from `selected`.
    pub(super) async fn create_all(&mut self, selected: &mut [Option<Collection>]) -> Result<()> {
        for slot in selected {
            if let Some(collection) = slot
                && !self.create(collection).await?
            {
                *slot = None;
            }
        }
        Ok(())
    }

    /// Reads each batch while the server stores the previous one. `current` gets the position of its collection.
    pub(super) async fn insert_all(
        &mut self,
        archive: &mut Source<'_>,
        selected: &[Option<Collection>],
        progress: &Progress,
        current: &watch::Sender<usize>,
    ) -> Result<()> {
        let (batches, queue) = mpsc::channel::<Batch>(1);
        let mut counts = vec![0; selected.len()];
        let insert = async {
            // After an error, dropping the queue stops the reader.
            let mut queue = queue;
            while let Some(Batch { position, documents, count }) = queue.recv().await {
                let Some(collection) = &selected[position] else { continue };
                current.send_replace(position);
                let loaded = counts[position];
                progress.set(format!("loading {} ({loaded} documents so far)", collection.name));
                self.insert(collection, &documents).await?;
                counts[position] += count;
            }
            Ok(())
        };
        // A damaged archive must not leave an insert running, which would create its collection again after the cleanup.
        let (inserted, read): (Result<()>, _) =
            tokio::join!(insert, read_batches(archive, selected, batches));
        inserted.and(read)?;
        for (collection, count) in selected.iter().zip(counts) {
            // Concurrent inserts can exceed the limit of a capped collection for a moment.
            if let Some(collection) = collection
                && collection.options["capped"] == true
                && self.mode == CopyMode::Locked
            {
                self.check_count(collection, count).await?;
            }
        }
        Ok(())
    }

    /// Returns false for a view that is left out.
    async fn create(&mut self, collection: &Collection) -> Result<bool> {
        let name = &collection.name;
        let mut create = create_command(&collection.prefixed(self.prefix), &collection.options);
        let Some(cause) = self.attempt(collection, create.clone(), &[]).await? else {
            return Ok(true);
        };
        if collection.kind() == Kind::View {
            self.warnings.push(format!("the view {name:?} was not restored: {cause}"));
            return Ok(false);
        }
        create.as_object_mut().and_then(|options| options.shift_remove("validator"));
        self.require(collection, create, &[]).await?;
        self.warnings.push(format!("the validator of {name:?} was not restored: {cause}"));
        Ok(true)
    }

    async fn insert(&mut self, collection: &Collection, documents: &[u8]) -> Result<()> {
        // The owner may not bypass the validation of a system collection.
        let insert = json!({
            "insert": collection.storage(self.prefix), "bypassDocumentValidation": collection.name != FUNCTIONS,
            "bypassEmptyTsReplacement": true,
        });
        self.require(collection, insert, documents).await
    }

    async fn check_count(&mut self, collection: &Collection, dumped: i64) -> Result<()> {
        let count = json!({"count": collection.prefixed(self.prefix)});
        let kept = integer(&self.admin.run(&self.database.name, count).await?["n"]).unwrap_or(0);
        if kept < dumped {
            self.warnings.push(format!(
                "the capped collection {:?} has space for only {kept} of its {dumped} documents",
                collection.name
            ));
        }
        Ok(())
    }

    /// Builds all indexes in one scan, or else one at a time.
    pub(super) async fn index(&mut self, collection: &Collection) -> Result<()> {
        let (name, indexes) = (collection.prefixed(self.prefix), index_specifications(collection));
        // By default, an index build waits for every member, also for one that is down.
        let create = |indexes: &[Value]| json!({"createIndexes": name, "indexes": indexes, "commitQuorum": "majority"});
        if indexes.is_empty() || self.attempt(collection, create(&indexes), &[]).await?.is_none() {
            return Ok(());
        }
        for index in indexes.chunks(1) {
            if let Some(cause) = self.attempt(collection, create(index), &[]).await? {
                self.warnings.push(format!(
                    "the index {:?} of {:?} was not restored: {cause}",
                    text(&index[0]["name"]),
                    collection.name
                ));
            }
        }
        Ok(())
    }

    async fn require(
        &mut self,
        collection: &Collection,
        command: Value,
        documents: &[u8],
    ) -> Result<()> {
        let Some(cause) = self.attempt(collection, command, documents).await? else {
            return Ok(());
        };
        let name = &collection.name;
        Err(ApiError::validation_plain(format!("cannot restore the collection {name:?}: {cause}")))
    }

    /// Returns the cause if the command can never succeed. A failure that may pass is an error.
    async fn attempt(
        &mut self,
        collection: &Collection,
        command: Value,
        documents: &[u8],
    ) -> Result<Option<String>> {
        // Only an administrator may write the buckets of a time series.
        let is_buckets = collection.kind() == Kind::TimeSeries && !documents.is_empty();
        let connection = if is_buckets { &mut self.admin } else { &mut self.owner };
        let Err(error) = connection.exchange(&self.database.name, command, documents).await else {
            return Ok(None);
        };
        // A dump lists the indexes after its snapshot, so a unique one may be newer than the documents.
        if self.mode == CopyMode::Rehearsal
            && documents.is_empty()
            && error.code() == Some(code::DUPLICATE_KEY)
        {
            return Ok(None);
        }
        if error.code() == Some(code::UNAUTHORIZED)
            && let Some(reason) = restriction(&mut self.admin, self.database).await?
        {
            return Err(ApiError::conflict(format!("cannot restore: the database is {reason}")));
        }
        if is_transient(&error) {
            return Err(ApiError::conflict(format!(
                "the restore was interrupted ({error}): run it again"
            )));
        }
        Ok(Some(format!("{:.500}", error.to_string().replace(STAGED, ""))))
    }
}

pub(super) fn is_transient(error: &wire::Error) -> bool {
    match error {
        wire::Error::Io(_) | wire::Error::Timeout(_) | wire::Error::Protocol => true,
        wire::Error::Bson(_) => false,
        wire::Error::Command { code, .. } => TRANSIENT_CODES.contains(code),
    }
}

pub(super) fn create_command(name: &str, options: &Value) -> Value {
    let mut command = json!({"create": name});
    for (key, value) in options.as_object().into_iter().flatten() {
        if !DROPPED_OPTIONS.contains(&key.as_str()) {
            command[key] = value.clone();
        }
    }
    command
}

/// The indexes that are not created with the collection.
fn index_specifications(collection: &Collection) -> Vec<Value> {
    let further = collection
        .indexes
        .iter()
        .filter(|index| index["name"] != "_id_" && index["clustered"] != true);
    let specifications = further.filter_map(Value::as_object).map(|index| {
        let mut index = index.clone();
        index.retain(|key, _| !DROPPED_INDEX_OPTIONS.contains(&key.as_str()));
        // It would otherwise inherit the collection's collation.
        if collection.options.get("collation").is_some() {
            index.entry("collation").or_insert(json!({"locale": "simple"}));
        }
        Value::Object(index)
    });
    specifications.collect()
}
