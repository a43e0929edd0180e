//! Lists directory trees, and finds out what a build has changed in them without reading any file.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The metadata of a file or link that any write, replacement or change of mode alters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileState {
    inode: u64,
    /// Inode numbers are reused.
    created: Option<SystemTime>,
    modified: (i64, i64),
    mode: u32,
    size: u64,
    /// Build code can set the modification time, but not the change time.
    changed: (i64, i64),
    has_hard_links: bool,
}

impl FileState {
    pub(crate) fn new(found: &Metadata) -> Self {
        Self {
            inode: found.ino(),
            created: found.created().ok(),
            modified: (found.mtime(), found.mtime_nsec()),
            mode: found.mode(),
            size: found.len(),
            changed: (found.ctime(), found.ctime_nsec()),
            has_hard_links: found.nlink() > 1,
        }
    }

    /// Package managers link files from their caches, and each new or removed hard link alters the change time.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        self.inode == other.inode
            && self.created == other.created
            && self.modified == other.modified
            && self.mode == other.mode
            && self.size == other.size
            && (self.changed == other.changed || self.has_hard_links || other.has_hard_links)
    }
}

/// A file, link or directory at one point in time.
#[derive(Clone, Debug)]
pub(crate) enum Listing {
    File(FileState),
    /// The entries are sorted by name.
    Directory {
        mode: u32,
        entries: Vec<(OsString, Self)>,
    },
}

/// How a tree differs from an earlier listing. All paths have the prefix that was passed to [`Listing::compare`].
#[derive(Debug, Default)]
pub(crate) struct Difference {
    /// The entries that are as they were, parents first.
    pub kept: Vec<PathBuf>,
    /// The topmost of those in which nothing at all has changed.
    pub untouched: Vec<PathBuf>,
    /// The topmost new entries.
    pub added: Vec<PathBuf>,
    /// The topmost entries that are gone, and those of which the type or a directory's mode has changed.
    pub removed: Vec<PathBuf>,
    /// The files that were changed or replaced.
    pub changed: Vec<PathBuf>,
    /// The size that those files had before.
    pub changed_bytes: u64,
}

impl Listing {
    /// Links are not followed. Sockets and pipes are left out, as they are in layers.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let found = fs::symlink_metadata(path)?;
        if found.is_dir() {
            Self::read_directory(path, &found)
        } else {
            Ok(Self::File(FileState::new(&found)))
        }
    }

    fn read_directory(path: &Path, found: &Metadata) -> io::Result<Self> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let found = entry.metadata()?;
            if found.is_dir() {
                entries.push((entry.file_name(), Self::read_directory(&entry.path(), &found)?));
            } else if found.is_file() || found.is_symlink() {
                entries.push((entry.file_name(), Self::File(FileState::new(&found))));
            }
        }
        entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Ok(Self::Directory { mode: found.mode(), entries })
    }

    /// The entry at a relative path.
    pub(crate) fn get(&self, path: &Path) -> Option<&Self> {
        path.iter().try_fold(self, Self::entry)
    }

    fn entry(&self, name: &OsStr) -> Option<&Self> {
        let Self::Directory { entries, .. } = self else { return None };
        let index = entries.binary_search_by(|(other, _)| other.as_os_str().cmp(name)).ok()?;
        Some(&entries[index].1)
    }

    /// Appends `path` and the paths of all entries below it, parents first.
    pub(crate) fn append_paths(&self, path: &Path, paths: &mut Vec<PathBuf>) {
        paths.push(path.to_owned());
        if let Self::Directory { entries, .. } = self {
            for (name, entry) in entries {
                entry.append_paths(&path.join(name), paths);
            }
        }
    }

    /// Adds to `found` how `now` differs from this listing of `path`. Returns whether it is untouched.
    pub(crate) fn compare(
        &self,
        now: Option<&Self>,
        path: PathBuf,
        found: &mut Difference,
    ) -> bool {
        match (self, now) {
            (Self::File(before), Some(Self::File(after))) if before.matches(after) => {
                found.kept.push(path.clone());
                found.untouched.push(path);
                true
            }
            (Self::File(before), Some(Self::File(_))) => {
                found.changed.push(path);
                found.changed_bytes += before.size;
                false
            }
            (
                Self::Directory { mode, entries },
                Some(now @ Self::Directory { mode: new_mode, entries: new_entries }),
            ) if mode == new_mode => {
                found.kept.push(path.clone());
                let untouched_before = found.untouched.len();
                let mut is_untouched = true;
                for (name, entry) in entries {
                    is_untouched &= entry.compare(now.entry(name), path.join(name), found);
                }
                if is_untouched && entries.len() == new_entries.len() {
                    found.untouched.truncate(untouched_before);
                    found.untouched.push(path);
                    return true;
                }
                let added = new_entries.iter().filter(|(name, _)| self.entry(name).is_none());
                found.added.extend(added.map(|(name, _)| path.join(name)));
                false
            }
            (Self::File(_) | Self::Directory { .. }, _) => {
                found.removed.push(path);
                false
            }
        }
    }
}
