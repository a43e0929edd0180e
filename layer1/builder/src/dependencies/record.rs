//! The record of an app's recent dependency layers. It is in the app's build cache, so no other app can use it, and
//! clearing the cache ends all reuse.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use kit_artifact::Layer;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::context::Build;
use crate::layout::Layout;

/// It is removed before build code starts and written after all build code has exited.
const RECORD: &str = ".flynn-dependencies.json";
/// More than one build's entries are kept, because the current release may be an older one.
const MAX_ENTRIES: usize = 16;
/// The variables that only say where a job has files. Restoring a layer checks its paths anyway.
const PATH_VARIABLES: [&str; 2] = [slug::VOLUMES_VARIABLE, slug::APP_PATHS_VARIABLE];

/// Hashes of everything that an install depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Key {
    /// The buildpack's hash of manifests, lock files and the like.
    pub files: String,
    pub variables: String,
    /// The build image, the architecture and the runtimes.
    pub platform: String,
}

/// The result of one install.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub name: String,
    pub key: Key,
    /// The topmost files and directories that the install added, relative to the app.
    pub paths: Vec<PathBuf>,
    pub layer: Layer,
    pub pruned: Option<Pruned>,
    /// The files of `layer` that a slug's own layer has replaced.
    #[serde(default)]
    pub hidden: BTreeSet<String>,
}

/// The part of an install's layer that the latest slug needed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pruned {
    /// A hash of its paths.
    pub selection: String,
    pub layer: Layer,
}

/// Reads and removes the record. The newest entries are first.
pub(super) fn take(layout: &Layout) -> Vec<Entry> {
    let file = layout.cache.join(RECORD);
    let entries = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
    drop(fs::remove_file(file));
    entries.unwrap_or_default()
}

pub(super) fn write(layout: &Layout, entries: &[Entry]) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let text = serde_json::to_vec(&entries[..entries.len().min(MAX_ENTRIES)])?;
    layout.replace_file(&layout.cache.join(RECORD), &text)
}

/// Hashes the app's variables and the operator's. Install scripts can read any of them.
pub(super) fn hash_variables(build: &Build<'_>) -> io::Result<String> {
    let mut files = fs::read_dir(&build.layout.env)?.collect::<io::Result<Vec<_>>>()?;
    files.sort_by_key(fs::DirEntry::file_name);
    let mut parts = Vec::new();
    for file in files {
        parts.extend([file.file_name().as_bytes().to_vec(), fs::read(file.path())?]);
    }
    for (name, value) in &build.config.build_env {
        if !PATH_VARIABLES.contains(&name.as_str()) {
            parts.push(format!("BUILD_ENV_{name}={value}").into());
        }
    }
    Ok(hash(parts))
}

/// Hashes the build image, and the runtimes that buildpacks have selected so far.
pub(super) fn hash_platform(build: &Build<'_>) -> String {
    let config = build.config;
    let runtimes = crate::runtime::selected(build.layout);
    let fixed = [std::env::consts::ARCH, &config.build_image, &config.stack];
    hash(fixed.into_iter().chain(runtimes.iter().map(String::as_str)))
}

pub(super) fn hash(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut digest = Sha256::new();
    for part in parts {
        digest.update(part.as_ref().len().to_le_bytes());
        digest.update(part);
    }
    base64::Engine::encode(&base64::engine::general_purpose::STANDARD_NO_PAD, digest.finalize())
}
