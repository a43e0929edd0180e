//! The configuration files of a release.
//!
//! Each file is an entry of the release's metadata, which every client copies to the next release. So clients and
//! components that do not know about files cannot lose them.

use std::collections::BTreeSet;

use host_api::InvalidFile;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{Release, ReleaseFile};

/// The start of the metadata keys `file:PATH`. The value is the file as JSON.
pub const META_PREFIX: &str = "file:";
/// The number of files in a release.
pub const MAX_FILES: usize = 200;
/// The total size of a release's files.
pub const MAX_BYTES: usize = 1 << 20;
/// What a file's metadata may have besides its content in Base64.
const MAX_OVERHEAD: usize = 256;

/// A change of an app's files. Files that it does not name are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FilesChange {
    /// The files to add or replace.
    #[serde(skip_serializing_if = "absent")]
    pub set: Vec<ReleaseFile>,
    /// The paths of the files to remove.
    #[serde(skip_serializing_if = "absent")]
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Invalid(#[from] InvalidFile),
    #[error("invalid metadata of the file {0:?}: add the file again with `flynn file add`")]
    Metadata(String),
    #[error("a release can have at most {MAX_FILES} files, but this one has {0}")]
    TooMany(usize),
    #[error(
        "the files of a release can have at most 1 MiB in total, but they have {0} bytes: put large files in the image or in a volume"
    )]
    TooLarge(usize),
    #[error("the file {0} is given more than once")]
    Duplicate(String),
    #[error("cannot mount {inner}: {outer} is a file, not a directory")]
    Nested { inner: String, outer: String },
}

/// The paths of the release's files, sorted.
pub fn paths(release: &Release) -> impl Iterator<Item = &str> {
    release.meta.keys().filter_map(|key| key.strip_prefix(META_PREFIX))
}

/// The release's files, sorted by path.
///
/// # Errors
/// If a client has written invalid metadata.
pub fn all(release: &Release) -> Result<Vec<ReleaseFile>, FileError> {
    let entries = release.meta.iter();
    let files = entries.filter_map(|(key, text)| Some(parse(key.strip_prefix(META_PREFIX)?, text)));
    files.collect()
}

/// The file at `path`, unless it is missing or invalid.
pub fn get(release: &Release, path: &str) -> Option<ReleaseFile> {
    parse(path, release.meta.get(&meta_key(path))?).ok()
}

/// Adds a file, or replaces the one at its path.
pub fn set(release: &mut Release, file: &ReleaseFile) {
    let text = serde_json::to_string(&ReleaseFile { path: String::new(), ..file.clone() });
    release.meta.insert(meta_key(&file.path), text.unwrap_or_default());
}

/// Returns whether the release had the file.
pub fn remove(release: &mut Release, path: &str) -> bool {
    release.meta.remove(&meta_key(path)).is_some()
}

pub fn clear(release: &mut Release) {
    release.meta.retain(|key, _| !key.starts_with(META_PREFIX));
}

/// Keeps only the paths. The result is invalid, so that a copy of it cannot replace the files with empty ones.
pub fn redact(release: &mut Release) {
    let files = release.meta.iter_mut().filter(|(key, _)| key.starts_with(META_PREFIX));
    files.for_each(|(_, text)| text.clear());
}

/// Checks the files of one release.
///
/// # Errors
/// If one is invalid, two are in conflict, or they exceed a limit.
pub fn check(files: &[ReleaseFile]) -> Result<(), FileError> {
    let bytes = files.iter().map(|file| file.content.len()).sum();
    // Directories have the same limit, but a count of their own.
    let directories = files.iter().filter(|file| file.is_directory).count();
    let count = directories.max(files.len() - directories);
    if count > MAX_FILES {
        return Err(FileError::TooMany(count));
    }
    if bytes > MAX_BYTES {
        return Err(FileError::TooLarge(bytes));
    }
    let mut paths = BTreeSet::new();
    for file in files {
        file.validate()?;
        if !paths.insert(file.path.as_str()) {
            return Err(FileError::Duplicate(file.path.clone()));
        }
    }
    let is_file = |path: &&str| files.iter().any(|file| file.path == *path && !file.is_directory);
    for inner in &paths {
        let mut parents = inner.match_indices('/').filter_map(|(end, _)| inner.get(..end));
        if let Some(outer) = parents.find(|parent| paths.contains(parent) && is_file(parent)) {
            return Err(FileError::Nested { inner: (*inner).to_owned(), outer: outer.to_owned() });
        }
    }
    Ok(())
}

fn meta_key(path: &str) -> String {
    format!("{META_PREFIX}{path}")
}

fn parse(path: &str, text: &str) -> Result<ReleaseFile, FileError> {
    // Padding in the JSON must not evade the limit of the contents.
    let is_compact = |file: &ReleaseFile| text.len() <= file.content.len() / 3 * 4 + MAX_OVERHEAD;
    let file = serde_json::from_str(text).ok().filter(is_compact);
    let file = file.ok_or_else(|| FileError::Metadata(path.to_owned()))?;
    Ok(ReleaseFile { path: path.to_owned(), ..file })
}
