//! The difference between a build cache and the complete archive that it was restored from.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::config::User;
use crate::listing::FileState;

/// A delta is stored only while it adds and removes less than this fraction of the complete archive's bytes.
const MAX_SHARE: u64 = 4;

/// The first line of a stored delta. An archive of the new and changed entries follows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The `ETag` of the complete archive.
    pub base: String,
    /// Its entries that were changed or removed.
    pub removed: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Directory,
    /// A file or link.
    File(FileState),
    /// Removed by a delta, so it differs from whatever is there now.
    Removed,
}

impl State {
    fn matches(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Directory, Self::Directory) => true,
            (Self::File(one), Self::File(other)) => one.matches(other),
            _ => false,
        }
    }
}

/// The entries of a directory by relative path, each with its state and size.
#[derive(Debug, Default)]
pub(crate) struct Snapshot(BTreeMap<PathBuf, (State, u64)>);

impl Snapshot {
    /// Lists a directory without following links, and gives entries that `owner` does not own yet to that user.
    pub(crate) fn take(root: &Path, owner: Option<User>) -> io::Result<Self> {
        let (mut entries, mut pending) = (Vec::new(), vec![PathBuf::new()]);
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(root.join(&directory))? {
                let entry = entry?;
                let (path, mut found) = (directory.join(entry.file_name()), entry.metadata()?);
                if let Some(user) = owner.filter(|user| user.uid != found.uid()) {
                    lchown(entry.path(), Some(user.uid), Some(user.gid))?;
                    found = entry.metadata()?;
                }
                if found.is_dir() {
                    pending.push(path.clone());
                    entries.push((path, (State::Directory, 0)));
                } else {
                    let state = State::File(FileState::new(&found));
                    entries.push((path, (state, found.len())));
                }
            }
        }
        Ok(Self(entries.into_iter().collect()))
    }

    /// Removes entries, which must be sorted, from the directory. Only paths of the snapshot are accepted, so none
    /// leads through a link.
    pub(crate) fn remove(&mut self, root: &Path, paths: &[PathBuf]) -> io::Result<()> {
        for path in paths.iter().rev() {
            let (state, _) = self.0.get_mut(path).ok_or(io::ErrorKind::InvalidData)?;
            match std::mem::replace(state, State::Removed) {
                State::Directory => fs::remove_dir(root.join(path))?,
                State::File(_) | State::Removed => fs::remove_file(root.join(path))?,
            }
        }
        Ok(())
    }

    /// The entries to remove and to add to get from this snapshot to `now`, or `None` if they are too large.
    pub(crate) fn delta_to(&self, now: &Self) -> Option<(Vec<PathBuf>, Vec<PathBuf>)> {
        let ((removed, removed_bytes), (added, added_bytes)) = (self.not_in(now), now.not_in(self));
        let total: u64 = self.0.values().map(|(_, size)| size).sum();
        (removed_bytes.saturating_add(added_bytes) < total / MAX_SHARE).then_some((removed, added))
    }

    /// The sorted entries that `other` lacks or has in another state, and their size.
    fn not_in(&self, other: &Self) -> (Vec<PathBuf>, u64) {
        let (mut paths, mut bytes) = (Vec::new(), 0_u64);
        for (path, (state, size)) in &self.0 {
            if !other.0.get(path).is_some_and(|(other, _)| state.matches(other)) {
                paths.push(path.clone());
                bytes = bytes.saturating_add(*size);
            }
        }
        (paths, bytes)
    }
}
