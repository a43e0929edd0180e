//! `bootstrap.json`: the plans and results of the steps so far. It is synced to disk before its values are used, and
//! private because it holds the cluster's secrets.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The version of the file format.
const VERSION: u32 = 1;

/// The record of a bootstrap, open for one run at a time.
#[derive(Debug)]
pub(crate) struct Record {
    path: PathBuf,
    contents: Contents,
    /// Whether changes stay in memory.
    is_read_only: bool,
    /// Closing the file releases the lock.
    _lock: File,
}

#[derive(Debug, Serialize, Deserialize)]
struct Contents {
    version: u32,
    steps: BTreeMap<String, StepRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct StepRecord {
    done: bool,
    #[serde(default)]
    data: Value,
}

/// Why the record cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("another bootstrap or update is running: {} is locked", .0.display())]
    Locked(PathBuf),
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is damaged: repair it, or remove it to start over", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
    #[error("{} was written by another version: finish the bootstrap with that version", .0.display())]
    Version(PathBuf),
}

impl Record {
    /// Opens the record in a directory; an empty one if there is none yet.
    pub(crate) fn open(dir: &Path) -> Result<Self, RecordError> {
        let make = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        make.map_err(io_error("create", dir))?;
        let lock = lock(&dir.join("bootstrap.lock"))?;
        let path = dir.join("bootstrap.json");
        let contents = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| RecordError::Damaged { path: path.clone(), source })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Contents { version: VERSION, steps: BTreeMap::new() }
            }
            Err(source) => return Err(RecordError::Io { action: "read", path, source }),
        };
        if contents.version != VERSION {
            return Err(RecordError::Version(path));
        }
        Ok(Self { path, contents, is_read_only: false, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether no step has started.
    pub(crate) fn is_new(&self) -> bool {
        self.contents.steps.is_empty()
    }

    pub(crate) fn is_done(&self, step: &str) -> bool {
        self.contents.steps.get(step).is_some_and(|record| record.done)
    }

    /// The stored plan or result of a step.
    pub(crate) fn data<T: DeserializeOwned>(&self, step: &str) -> Result<Option<T>, RecordError> {
        let Some(record) = self.contents.steps.get(step).filter(|record| !record.data.is_null())
        else {
            return Ok(None);
        };
        let damaged = |source| RecordError::Damaged { path: self.path.clone(), source };
        T::deserialize(&record.data).map(Some).map_err(damaged)
    }

    /// One string field of a step's result.
    pub(crate) fn field(&self, step: &str, field: &str) -> Option<&str> {
        self.contents.steps.get(step)?.data.get(field)?.as_str()
    }

    /// Durably stores a step's data before the step uses it.
    pub(crate) fn store<T: Serialize>(&mut self, step: &str, data: &T) -> Result<(), RecordError> {
        let damaged = |source| RecordError::Damaged { path: self.path.clone(), source };
        let data = serde_json::to_value(data).map_err(damaged)?;
        self.contents.steps.entry(step.to_owned()).or_default().data = data;
        self.save()
    }

    /// Sets one string field of a step's result.
    pub(crate) fn set_field(
        &mut self,
        step: &str,
        field: &str,
        text: &str,
    ) -> Result<(), RecordError> {
        let mut data: BTreeMap<String, Value> = self.data(step)?.unwrap_or_default();
        data.insert(field.to_owned(), text.into());
        self.store(step, &data)
    }

    /// Keeps later changes in memory, until it is called with `false`.
    pub(crate) fn set_read_only(&mut self, is_read_only: bool) {
        self.is_read_only = is_read_only;
    }

    /// Marks a step as done.
    pub(crate) fn finish(&mut self, step: &str) -> Result<(), RecordError> {
        self.contents.steps.entry(step.to_owned()).or_default().done = true;
        self.save()
    }

    /// Lets a step run again from its start.
    pub(crate) fn forget(&mut self, step: &str) -> Result<(), RecordError> {
        self.contents.steps.remove(step);
        self.save()
    }

    pub(crate) fn save(&self) -> Result<(), RecordError> {
        if self.is_read_only {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(&self.contents).map_err(io::Error::from);
        let written = text.and_then(|text| kit_atomic_file::replace(&self.path, &text, 0o600));
        written.map_err(io_error("write", &self.path))
    }
}

pub(crate) fn lock(path: &Path) -> Result<File, RecordError> {
    let mut options = OpenOptions::new();
    let open = options.write(true).create(true).truncate(false).mode(0o600).open(path);
    let file = open.map_err(io_error("open", path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(RecordError::Locked(path.to_owned())),
        Err(TryLockError::Error(source)) => Err(io_error("lock", path)(source)),
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RecordError {
    let path = path.to_owned();
    move |source| RecordError::Io { action, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn saved_data_is_persistent_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = Record::open(dir.path()).unwrap();
        record.store("key", &serde_json::json!({ "Data": "secret" })).unwrap();
        assert!(!record.is_done("key"));
        record.finish("key").unwrap();
        assert!(matches!(Record::open(dir.path()), Err(RecordError::Locked(_))));
        drop(record);
        let record = Record::open(dir.path()).unwrap();
        assert!(record.is_done("key"));
        assert_eq!(record.field("key", "Data"), Some("secret"));
        let mode = fs::metadata(dir.path().join("bootstrap.json")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn invalid_file_is_not_overwritten() {
        for (text, want) in [("{", "damaged"), (r#"{"version":9,"steps":{}}"#, "another version")] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("bootstrap.json"), text).unwrap();
            let error = Record::open(dir.path()).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
