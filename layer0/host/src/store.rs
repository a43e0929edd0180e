//! The store of the host's state: a redb file that only root can read. Every write is on disk
//! before it returns. Values are JSON, which only the callers interpret.
//!
//! After a failed write, for example on a full disk, redb refuses everything until its file is
//! opened again. The store does that with the next call.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes of the file that are cached. With redb's default of 1 GiB, the records of all past jobs would stay in memory.
const CACHE: usize = 256 << 10;

/// A table of JSON values by key.
pub(crate) type Table = TableDefinition<'static, &'static str, &'static [u8]>;

/// Jobs that are listed.
pub(crate) const JOBS: Table = TableDefinition::new("jobs");
/// Jobs that left the list.
pub(crate) const OLD_JOBS: Table = TableDefinition::new("old-jobs");
pub(crate) const VOLUMES: Table = TableDefinition::new("volumes");
pub(crate) const MOVES: Table = TableDefinition::new("volume-moves");
/// Ranges of user ids by app or job.
pub(crate) const RANGES: Table = TableDefinition::new("uid-ranges");
/// The set of drains, and their cursors by ID.
pub(crate) const DRAINS: Table = TableDefinition::new("drains");
pub(crate) const DRAIN_CURSORS: Table = TableDefinition::new("drain-cursors");
/// The host's settings: network, discoverd, tags.
pub(crate) const SETTINGS: Table = TableDefinition::new("settings");

/// Why state cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The file or its folder.
    #[error("cannot open the host's state")]
    Open(#[from] io::Error),
    /// The database cannot be read or written.
    #[error("the host's state cannot be read or written")]
    Database(#[source] Box<redb::Error>),
    /// A stored value cannot be parsed.
    #[error("a value of the host's state is damaged")]
    Value(#[from] serde_json::Error),
    /// The writing thread ended early.
    #[error("writing the host's state was interrupted")]
    Interrupted,
}

impl StoreError {
    /// Whether the database file could not be read or written.
    pub(crate) fn is_of_the_disk(&self) -> bool {
        match self {
            Self::Database(error) => {
                matches!(**error, redb::Error::Io(_) | redb::Error::PreviousIo)
            }
            Self::Open(_) | Self::Value(_) | Self::Interrupted => false,
        }
    }
}

fn database<E: Into<redb::Error>>(error: E) -> StoreError {
    StoreError::Database(Box::new(error.into()))
}

type Opener = dyn Fn() -> Result<Database, redb::DatabaseError> + Send + Sync;

/// The host's state. Clones share the database.
#[derive(Clone)]
pub(crate) struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    opener: Box<Opener>,
    /// `None` after a failure, until it is opened again.
    open: RwLock<Option<Database>>,
    /// Set when the store was closed for good.
    is_closed: AtomicBool,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

impl Store {
    /// Opens or creates `host.redb` in a directory that only root may read.
    pub(crate) fn open(dir: &Path) -> Result<Self, StoreError> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
        let path = dir.join("host.redb");
        let options = fs::OpenOptions::new().create(true).append(true).open(&path)?;
        options.set_permissions(fs::Permissions::from_mode(0o600))?;
        drop(options);
        Self::opened_by(Box::new(move || Database::builder().set_cache_size(CACHE).create(&path)))
    }

    fn opened_by(opener: Box<Opener>) -> Result<Self, StoreError> {
        let inner = Inner { opener, open: RwLock::default(), is_closed: AtomicBool::new(false) };
        let store = Self { inner: Arc::new(inner) };
        store.with(|open| {
            let writing = open.begin_write().map_err(database)?;
            for table in [JOBS, OLD_JOBS, VOLUMES, MOVES, RANGES, DRAINS, DRAIN_CURSORS, SETTINGS] {
                drop(writing.open_table(table).map_err(database)?);
            }
            writing.commit().map_err(database)
        })?;
        Ok(store)
    }

    /// Closes the file for the next daemon, also for other clones. A write that has begun is
    /// completed, later ones are refused.
    pub(crate) fn close(&self) {
        self.inner.is_closed.store(true, Ordering::SeqCst);
        *self.inner.open.write() = None;
    }

    /// All values of a table.
    pub(crate) fn all<T: DeserializeOwned>(
        &self,
        table: Table,
    ) -> Result<Vec<(String, T)>, StoreError> {
        self.with(|open| {
            let reading = open.begin_read().map_err(database)?;
            let table = reading.open_table(table).map_err(database)?;
            let mut rows = Vec::new();
            for row in table.iter().map_err(database)? {
                let (key, value) = row.map_err(database)?;
                rows.push((key.value().to_owned(), serde_json::from_slice(value.value())?));
            }
            Ok(rows)
        })
    }

    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        table: Table,
        key: &str,
    ) -> Result<Option<T>, StoreError> {
        self.with(|open| {
            let reading = open.begin_read().map_err(database)?;
            let table = reading.open_table(table).map_err(database)?;
            let found = table.get(key).map_err(database)?;
            Ok(found.map(|value| serde_json::from_slice(value.value())).transpose()?)
        })
    }

    /// Writes a value; it is on disk when this returns.
    pub(crate) async fn put<T: Serialize>(
        &self,
        table: Table,
        key: &str,
        value: &T,
    ) -> Result<(), StoreError> {
        self.write(vec![Change::put(table, key, value)?]).await
    }

    pub(crate) async fn delete(&self, table: Table, key: &str) -> Result<(), StoreError> {
        self.write(vec![Change::delete(table, key)]).await
    }

    /// Moves a value from one table to another in one transaction.
    pub(crate) async fn move_to<T: Serialize>(
        &self,
        (from, to): (Table, Table),
        key: &str,
        value: &T,
    ) -> Result<(), StoreError> {
        self.write(vec![Change::delete(from, key), Change::put(to, key, value)?]).await
    }

    /// Makes all changes in one transaction.
    pub(crate) async fn write(&self, changes: Vec<Change>) -> Result<(), StoreError> {
        let store = self.clone();
        let write = move || store.with(|open| commit(open, &changes));
        let written = tokio::task::spawn_blocking(write).await;
        written.map_err(|_| StoreError::Interrupted)?
    }

    /// Uses the open database, and closes it after an error.
    fn with<T>(
        &self,
        work: impl FnOnce(&Database) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.ensure_open()?;
        let outcome = {
            let open = self.inner.open.read();
            work(open.as_ref().ok_or(StoreError::Interrupted)?)
        };
        if outcome.as_ref().is_err_and(StoreError::is_of_the_disk) {
            *self.inner.open.write() = None;
        }
        outcome
    }

    fn ensure_open(&self) -> Result<(), StoreError> {
        if self.inner.open.read().is_some() {
            return Ok(());
        }
        let mut open = self.inner.open.write();
        if self.inner.is_closed.load(Ordering::SeqCst) {
            return Err(StoreError::Interrupted);
        }
        if open.is_none() {
            *open = Some((self.inner.opener)().map_err(database)?);
        }
        Ok(())
    }
}

pub(crate) struct Change {
    table: Table,
    key: String,
    value: Option<Vec<u8>>,
}

impl Change {
    pub(crate) fn put<T: Serialize>(
        table: Table,
        key: &str,
        value: &T,
    ) -> Result<Self, StoreError> {
        Ok(Self { table, key: key.to_owned(), value: Some(serde_json::to_vec(value)?) })
    }

    pub(crate) fn delete(table: Table, key: &str) -> Self {
        Self { table, key: key.to_owned(), value: None }
    }
}

/// One transaction; redb syncs the file before a commit returns.
fn commit(store: &Database, changes: &[Change]) -> Result<(), StoreError> {
    let writing = store.begin_write().map_err(database)?;
    for change in changes {
        let mut table = writing.open_table(change.table).map_err(database)?;
        match &change.value {
            Some(value) => {
                drop(table.insert(change.key.as_str(), value.as_slice()).map_err(database)?)
            }
            None => drop(table.remove(change.key.as_str()).map_err(database)?),
        }
    }
    writing.commit().map_err(database)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// A disk in memory that can be full.
    #[derive(Clone, Debug, Default)]
    struct SmallDisk {
        bytes: Arc<Mutex<Vec<u8>>>,
        is_full: Arc<AtomicBool>,
    }

    impl SmallDisk {
        fn write<T>(&self, work: impl FnOnce(&mut Vec<u8>) -> T) -> io::Result<T> {
            if self.is_full.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            Ok(work(&mut self.bytes.lock()))
        }
    }

    impl redb::StorageBackend for SmallDisk {
        fn len(&self) -> io::Result<u64> {
            Ok(self.bytes.lock().len() as u64)
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            let at = usize::try_from(offset).unwrap();
            out.copy_from_slice(&self.bytes.lock()[at..at + out.len()]);
            Ok(())
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.write(|bytes| bytes.resize(usize::try_from(len).unwrap(), 0))
        }

        fn sync_data(&self) -> io::Result<()> {
            self.write(|_| ())
        }

        fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            let at = usize::try_from(offset).unwrap();
            self.write(|bytes| bytes[at..at + data.len()].copy_from_slice(data))
        }
    }

    #[tokio::test]
    async fn the_store_works_again_when_a_full_disk_has_space() {
        let disk = SmallDisk::default();
        let opener = disk.clone();
        let open = move || Database::builder().create_with_backend(opener.clone());
        let store = Store::opened_by(Box::new(open)).unwrap();
        store.put(JOBS, "before", &1_u32).await.unwrap();
        disk.is_full.store(true, Ordering::SeqCst);
        for _ in 0..3 {
            store.put(JOBS, "meanwhile", &2_u32).await.unwrap_err();
        }
        disk.is_full.store(false, Ordering::SeqCst);
        store.put(JOBS, "after", &3_u32).await.unwrap();
        let kept = [("after".to_owned(), 3), ("before".to_owned(), 1)];
        assert_eq!(store.all::<u32>(JOBS).unwrap(), kept);
    }

    #[tokio::test]
    async fn records_are_there_after_a_restart_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let store = Store::open(&path).unwrap();
        store.put(JOBS, "a", &1_u32).await.unwrap();
        store.put(JOBS, "b", &2_u32).await.unwrap();
        store.move_to((JOBS, OLD_JOBS), "b", &2_u32).await.unwrap();
        store.close();
        store.put(JOBS, "late", &3_u32).await.unwrap_err();
        let store = Store::open(&path).unwrap();
        assert_eq!(store.all::<u32>(JOBS).unwrap(), [("a".to_owned(), 1)]);
        assert_eq!(store.get::<u32>(OLD_JOBS, "b").unwrap(), Some(2));
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&path.join("host.redb"))), (0o700, 0o600));
    }
}
