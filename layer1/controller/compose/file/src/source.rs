//! Where files and variables come from: a client records them, and the controller replays them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::ProjectPath;

/// The largest file that is read, in bytes.
pub const MAX_FILE_SIZE: usize = 1 << 20;

/// A project directory and the variables of the shell.
pub trait Source {
    fn variable(&self, name: &str) -> Option<String>;

    /// What is at `path`, which is never a host path but may start with `..`.
    /// An implementation that must stay in its directory returns an error for those.
    fn read(&self, path: &ProjectPath) -> Result<Entry, String>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    Missing,
    File(File),
    /// The names in a directory.
    Directory(Vec<String>),
    /// A file of more than [`MAX_FILE_SIZE`] bytes.
    TooLarge,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    pub bytes: Vec<u8>,
    pub executable: bool,
    /// The permission bits, unless they are the usual ones.
    pub mode: Option<u32>,
}

impl<T: Into<Vec<u8>>> From<T> for File {
    fn from(bytes: T) -> Self {
        Self { bytes: bytes.into(), executable: false, mode: None }
    }
}

/// A source in memory. Keys are cleaned paths; the parents of all entries are directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub variables: BTreeMap<String, String>,
    pub files: BTreeMap<String, File>,
    /// Directories that exist even if no file is in them.
    pub directories: BTreeSet<String>,
    /// Files and directories that exist but are too large to send.
    pub too_large: BTreeSet<String>,
}

impl Source for Snapshot {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn read(&self, path: &ProjectPath) -> Result<Entry, String> {
        let path = path.as_str();
        if self.too_large.contains(path) {
            return Ok(Entry::TooLarge);
        }
        if let Some(file) = self.files.get(path) {
            let fits = file.bytes.len() <= MAX_FILE_SIZE;
            return Ok(if fits { Entry::File(file.clone()) } else { Entry::TooLarge });
        }
        let prefix = if path == "." { String::new() } else { format!("{path}/") };
        let names: BTreeSet<&str> = (self.files.keys())
            .chain(&self.directories)
            .chain(&self.too_large)
            .filter_map(|other| other.strip_prefix(&prefix)?.split('/').next())
            .filter(|name| !matches!(*name, "" | "." | ".."))
            .collect();
        if names.is_empty() && !self.directories.contains(path) {
            return Ok(Entry::Missing);
        }
        Ok(Entry::Directory(names.into_iter().map(String::from).collect()))
    }
}

/// Remembers the files and variables that are read through it.
pub(crate) struct Recorder<'a> {
    pub(crate) source: &'a dyn Source,
    pub(crate) snapshot: RefCell<Snapshot>,
}

impl Source for Recorder<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let value = self.source.variable(name)?;
        self.snapshot.borrow_mut().variables.insert(name.into(), value.clone());
        Some(value)
    }

    fn read(&self, path: &ProjectPath) -> Result<Entry, String> {
        let entry = self.source.read(path)?;
        let mut snapshot = self.snapshot.borrow_mut();
        match &entry {
            Entry::File(file) => {
                snapshot.files.insert(path.to_string(), File { mode: None, ..file.clone() });
            }
            Entry::Directory(_) => drop(snapshot.directories.insert(path.to_string())),
            Entry::Missing | Entry::TooLarge => {}
        }
        Ok(entry)
    }
}
