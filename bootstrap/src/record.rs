//! `bootstrap.json`: what was decided and made so far. Written and synced before it is used, private
//! because it holds the cluster's secrets.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The version of the file's form.
const VERSION: u32 = 1;

/// The record of a bootstrap, open for one run at a time.
#[derive(Debug)]
pub(crate) struct Record {
    path: PathBuf,
    form: Form,
    /// Whether changes stay in memory.
    is_read_only: bool,
    /// Held as long as the record: the lock goes with the file.
    _lock: File,
}

#[derive(Debug, Serialize, Deserialize)]
struct Form {
    version: u32,
    steps: BTreeMap<String, StepRecord>,
}

/// What is known of a step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct StepRecord {
    done: bool,
    #[serde(default)]
    data: Value,
}

/// Why the record cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// Two runs at the same time.
    #[error("another bootstrap is running, or an update: {} is locked", .0.display())]
    Locked(PathBuf),
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The file is not one of ours.
    #[error("{} is damaged: repair it, or remove it to start over", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
    /// The file is of another version.
    #[error("{} was written by another version: finish with that one", .0.display())]
    Version(PathBuf),
}

impl Record {
    /// Opens the record in a directory; an empty one if there is none yet.
    pub(crate) fn open(dir: &Path) -> Result<Self, RecordError> {
        let make = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        make.map_err(io_error("make", dir))?;
        let lock = lock(&dir.join("bootstrap.lock"))?;
        let path = dir.join("bootstrap.json");
        let form = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| RecordError::Damaged { path: path.clone(), source })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Form { version: VERSION, steps: BTreeMap::new() }
            }
            Err(source) => return Err(RecordError::Io { action: "read", path, source }),
        };
        if form.version != VERSION {
            return Err(RecordError::Version(path));
        }
        Ok(Self { path, form, is_read_only: false, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether no step has begun.
    pub(crate) fn is_new(&self) -> bool {
        self.form.steps.is_empty()
    }

    /// Whether a step is done.
    pub(crate) fn is_done(&self, step: &str) -> bool {
        self.form.steps.get(step).is_some_and(|record| record.done)
    }

    /// What a step decided or made.
    pub(crate) fn data<T: DeserializeOwned>(&self, step: &str) -> Result<Option<T>, RecordError> {
        let Some(record) = self.form.steps.get(step).filter(|record| !record.data.is_null()) else {
            return Ok(None);
        };
        let damaged = |source| RecordError::Damaged { path: self.path.clone(), source };
        T::deserialize(&record.data).map(Some).map_err(damaged)
    }

    /// One text of what a step made.
    pub(crate) fn field(&self, step: &str, field: &str) -> Option<&str> {
        self.form.steps.get(step)?.data.get(field)?.as_str()
    }

    /// Writes down what a step is about to use. When this returns, a power cut does not take it back.
    pub(crate) fn keep<T: Serialize>(&mut self, step: &str, data: &T) -> Result<(), RecordError> {
        let damaged = |source| RecordError::Damaged { path: self.path.clone(), source };
        let data = serde_json::to_value(data).map_err(damaged)?;
        self.form.steps.entry(step.to_owned()).or_default().data = data;
        self.save()
    }

    /// Sets one text of a step's result.
    pub(crate) fn set_field(
        &mut self,
        step: &str,
        field: &str,
        text: &str,
    ) -> Result<(), RecordError> {
        let mut data: BTreeMap<String, Value> = self.data(step)?.unwrap_or_default();
        data.insert(field.to_owned(), text.into());
        self.keep(step, &data)
    }

    /// Keeps later changes in memory, until it is called with `false`.
    pub(crate) fn set_read_only(&mut self, is_read_only: bool) {
        self.is_read_only = is_read_only;
    }

    /// Writes down that a step is done.
    pub(crate) fn finish(&mut self, step: &str) -> Result<(), RecordError> {
        self.form.steps.entry(step.to_owned()).or_default().done = true;
        self.save()
    }

    pub(crate) fn save(&self) -> Result<(), RecordError> {
        if self.is_read_only {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(&self.form).map_err(io::Error::from);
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
    fn what_was_kept_is_there_for_the_next_run_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = Record::open(dir.path()).unwrap();
        record.keep("key", &serde_json::json!({ "Data": "secret" })).unwrap();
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
    fn a_file_that_is_not_ours_is_not_overwritten() {
        for (text, want) in [("{", "damaged"), (r#"{"version":9,"steps":{}}"#, "another version")] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("bootstrap.json"), text).unwrap();
            let error = Record::open(dir.path()).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
