//! The store of a member: a [`journal`](super::journal) with the log, and a redb file with the vote
//! and the last snapshot, which are rarely written. [`super::log`] and [`super::machine`] connect
//! it to the Raft library.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use redb::{Database, ReadableDatabase as _, ReadableTable as _, StorageBackend, TableDefinition};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::journal::{DiskFile, Files, Journal, Sizes, completion, wait};
use super::types::{Entry, LogId, NodeId, SnapshotMeta, Vote};

/// Table of the log in stores without a journal.
const OLD_LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
/// Replaces that table, so that an older version cannot open the store and vote without its log.
const NO_LOG: TableDefinition<&str, &str> = TableDefinition::new("log");
/// Table of metadata; the keys are below.
const FACTS: TableDefinition<&str, &[u8]> = TableDefinition::new("facts");

const VOTE: &str = "vote";
const NODE: &str = "node";
const SNAPSHOT_META: &str = "snapshot-meta";
const SNAPSHOT_DATA: &str = "snapshot-data";
/// Set once the log is in the journal.
const JOURNAL: &str = "journal";
/// Keys in stores without a journal.
const OLD_COMMITTED: &str = "committed";
const OLD_PURGED: &str = "purged";

/// The files of a store: metadata and log.
pub(crate) const FILE: &str = "raft.redb";
pub(super) const LOGS: [&str; 2] = ["log.0", "log.1"];

/// Size of the database's cache. The metadata is small, and snapshots are rarely read.
const CACHE: usize = 256 << 10;

/// Why an operation of the store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The database cannot read or write its file.
    #[error("discoverd's store failed")]
    Database(#[source] Box<redb::Error>),
    /// The log cannot be read or written.
    #[error("discoverd's log failed")]
    Log(#[from] io::Error),
    /// Confirmed entries of the log are missing.
    #[error("discoverd's log is damaged: {0}")]
    Damaged(&'static str),
    /// A record cannot be parsed.
    #[error("discoverd's store holds an unreadable {what}")]
    Unreadable { what: &'static str, source: serde_json::Error },
    /// The data directory cannot be created or changed.
    #[error("cannot create or modify the data directory {path}")]
    Directory { path: String, source: io::Error },
}

macro_rules! from_redb {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for StoreError {
            fn from(error: redb::$error) -> Self {
                Self::Database(Box::new(error.into()))
            }
        }
    )*};
}

from_redb!(CommitError, DatabaseError, StorageError, TableError, TransactionError);

/// The store of one member. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    disk: Arc<Disk>,
}

/// The journal is closed before the database, whose lock protects both from other processes.
#[derive(Debug)]
struct Disk {
    journal: Journal,
    db: Database,
}

/// Observes whether a store is closed.
#[derive(Clone, Debug)]
pub(crate) struct Observer(Weak<Disk>);

impl Observer {
    /// Whether the store is closed, so that its files can be opened again.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Store {
    /// Opens or creates the store in a directory that only its owner can access, because metadata
    /// of services may contain secrets.
    pub(crate) fn open(directory: &Path) -> Result<Self, StoreError> {
        use std::os::unix::fs::DirBuilderExt as _;
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        made.map_err(|source| StoreError::Directory {
            path: directory.display().to_string(),
            source,
        })?;
        let db = Database::builder().set_cache_size(CACHE).create(directory.join(FILE))?;
        let file = |name| DiskFile::open(&directory.join(name)).map(|file| Box::new(file) as _);
        let files: Files = [file(LOGS[0])?, file(LOGS[1])?];
        File::open(directory)?.sync_all()?;
        Self::prepare(db, files)
    }

    /// Opens or creates a store on other storages, such as simulated ones: one for metadata, two
    /// for the log.
    pub(crate) fn with_backends<B: StorageBackend>(
        [facts, one, other]: [B; 3],
    ) -> Result<Self, StoreError> {
        let db = Database::builder().set_cache_size(CACHE).create_with_backend(facts)?;
        Self::prepare(db, [Box::new(one), Box::new(other)])
    }

    /// Returns an observer for the end of this store.
    pub(crate) fn observe(&self) -> Observer {
        Observer(Arc::downgrade(&self.disk))
    }

    fn prepare(db: Database, files: Files) -> Result<Self, StoreError> {
        let write = db.begin_write()?;
        write.open_table(FACTS)?;
        write.commit()?;
        let journal = if fact::<u32>(&db, JOURNAL)?.is_some() {
            Journal::open(files, Sizes::default())?
        } else {
            begin_journal(&db, files)?
        };
        Ok(Self { disk: Arc::new(Disk { journal, db }) })
    }

    /// The member's id; `first` is stored if there is none yet.
    pub(crate) fn node_id(&self, first: NodeId) -> Result<NodeId, StoreError> {
        if let Some(id) = self.fact(NODE)? {
            return Ok(id);
        }
        self.set_facts(&[(NODE, encode(NODE, &first)?)])?;
        Ok(first)
    }

    pub(crate) fn vote(&self) -> Result<Option<Vote>, StoreError> {
        self.fact(VOTE)
    }

    pub(crate) fn set_vote(&self, vote: &Vote) -> Result<(), StoreError> {
        self.set_facts(&[(VOTE, encode(VOTE, vote)?)])
    }

    pub(super) fn journal(&self) -> &Journal {
        &self.disk.journal
    }

    /// Waits until the log up to `upto` is on disk.
    pub(super) async fn on_disk(&self, upto: Option<LogId>) -> Result<(), StoreError> {
        let mut durable = self.journal().durable();
        // The sender exists as long as the journal.
        if let Ok(durable) =
            durable.wait_for(|durable| durable.failed.is_some() || durable.last >= upto).await
            && durable.last < upto
            && let Some(reason) = &durable.failed
        {
            return Err(StoreError::Log(io::Error::other(reason.to_string())));
        }
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, StoreError> {
        let Some(meta) = self.fact(SNAPSHOT_META)? else { return Ok(None) };
        let read = self.disk.db.begin_read()?;
        let data = read.open_table(FACTS)?.get(SNAPSHOT_DATA)?;
        Ok(data.map(|data| (meta, data.value().to_vec())))
    }

    pub(crate) fn set_snapshot(
        &self,
        meta: &SnapshotMeta,
        data: Vec<u8>,
    ) -> Result<(), StoreError> {
        self.set_facts(&[(SNAPSHOT_META, encode(SNAPSHOT_META, meta)?), (SNAPSHOT_DATA, data)])
    }

    fn fact<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, StoreError> {
        fact(&self.disk.db, key)
    }

    fn set_facts(&self, facts: &[(&'static str, Vec<u8>)]) -> Result<(), StoreError> {
        let write = self.disk.db.begin_write()?;
        for (key, text) in facts {
            write.open_table(FACTS)?.insert(key, text.as_slice())?;
        }
        Ok(write.commit()?)
    }
}

/// The contents of a new store without a log.
#[derive(Debug)]
pub(super) struct NewStore<'a> {
    pub(super) id: NodeId,
    pub(super) vote: Vote,
    pub(super) snapshot: (&'a SnapshotMeta, Vec<u8>),
    /// The log id after which the log will begin.
    pub(super) purged: LogId,
}

/// Creates the metadata file. When the store is opened for the first time, it creates its log and
/// overwrites existing log files. So renaming this one file replaces a whole store.
pub(super) fn begin(directory: &Path, beginning: NewStore<'_>) -> Result<(), StoreError> {
    let NewStore { id, vote, snapshot: (meta, data), purged } = beginning;
    let db = Database::builder().set_cache_size(CACHE).create(directory.join(FILE))?;
    let write = db.begin_write()?;
    {
        let mut facts = write.open_table(FACTS)?;
        facts.insert(NODE, encode(NODE, &id)?.as_slice())?;
        facts.insert(VOTE, encode(VOTE, &vote)?.as_slice())?;
        facts.insert(SNAPSHOT_META, encode(SNAPSHOT_META, meta)?.as_slice())?;
        facts.insert(SNAPSHOT_DATA, data.as_slice())?;
        facts.insert(OLD_PURGED, encode(OLD_PURGED, &purged)?.as_slice())?;
    }
    Ok(write.commit()?)
}

/// Creates the journal, with the log of an older version if there is one. The old log stays until
/// the journal is completely on disk, so an interrupted start can be repeated.
fn begin_journal(db: &Database, files: Files) -> Result<Journal, StoreError> {
    let write = db.begin_write()?;
    let entries = {
        let log = write.open_table(OLD_LOG)?;
        let entries = log.iter()?.map(|entry| decode("entry", entry?.1.value()));
        entries.collect::<Result<Vec<Entry>, StoreError>>()?
    };
    let journal = Journal::create(files, Sizes::default(), fact(db, OLD_PURGED)?)?;
    journal.commit(fact::<Option<LogId>>(db, OLD_COMMITTED)?.flatten());
    if !entries.is_empty() {
        tracing::info!(entries = entries.len(), "moving the log to a journal");
        let (done, written) = completion();
        journal.append(entries, done)?;
        wait(&written)?;
    }
    write.delete_table(OLD_LOG)?;
    write.open_table(NO_LOG)?;
    {
        let mut facts = write.open_table(FACTS)?;
        facts.remove(OLD_PURGED)?;
        facts.remove(OLD_COMMITTED)?;
        facts.insert(JOURNAL, b"1".as_slice())?;
    }
    write.commit()?;
    Ok(journal)
}

fn fact<T: DeserializeOwned>(db: &Database, key: &'static str) -> Result<Option<T>, StoreError> {
    let read = db.begin_read()?;
    let found = read.open_table(FACTS)?.get(key)?;
    found.map(|text| decode(key, text.value())).transpose()
}

fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(value).map_err(|source| StoreError::Unreadable { what, source })
}

fn decode<T: DeserializeOwned>(what: &'static str, text: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(text).map_err(|source| StoreError::Unreadable { what, source })
}

#[cfg(test)]
mod tests;
