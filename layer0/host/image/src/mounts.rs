//! Mounts layers, or unpacks them to directories, once per host, and counts their users. Layers
//! used last stay mounted: the next job often needs the same, and finds them in the page cache. The
//! counts are in memory only. After a restart layers of running jobs are acquired again, and
//! [`LayerMounts::sweep`] unmounts the others.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rustix::mount::UnmountFlags;

use crate::unpack::{self, unpack};
use crate::{FileSystem, Form, LayerKey, LayerStore, mount_file};

/// How many layers stay mounted without a user: those of a few images.
const IDLE: usize = 16;

/// The mounted layers of one host. Its calls block, so they must not run on the event loop.
#[derive(Clone, Debug)]
pub struct LayerMounts {
    store: LayerStore,
    users: Arc<Mutex<Users>>,
    most_idle: usize,
}

/// The users of layers. Every layer in it is mounted.
#[derive(Debug, Default)]
struct Users {
    counts: BTreeMap<LayerKey, usize>,
    /// Mounted layers without a user, the longest unused first.
    idle: VecDeque<LayerKey>,
}

/// A layer in use: it stays mounted until this is dropped.
#[derive(Debug)]
pub struct Mounted {
    path: PathBuf,
    key: LayerKey,
    mounts: LayerMounts,
}

/// Why a layer could not be mounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A program that was run for it failed.
    #[error("{tool} failed for {}: {stderr}", path.display())]
    Tool { tool: &'static str, path: PathBuf, stderr: String },
}

impl Mounted {
    /// The layer's root directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        self.mounts.release(&self.key);
    }
}

impl LayerMounts {
    pub fn new(store: LayerStore) -> Self {
        Self { store, users: Arc::default(), most_idle: IDLE }
    }

    /// Sets how many layers stay mounted without a user.
    #[must_use]
    pub fn keeping(self, most_idle: usize) -> Self {
        Self { most_idle, ..self }
    }

    /// Mounts a layer of the store unless it is mounted. An unpacked layer without users is repaired if necessary.
    pub fn acquire(&self, key: &LayerKey) -> Result<Mounted, MountError> {
        self.add_user(key, self.store.form() == Form::Directory)
    }

    /// Like [`Self::acquire`], for a job that is already running on the layer, which must therefore not be replaced.
    pub fn adopt(&self, key: &LayerKey) -> Result<Mounted, MountError> {
        self.add_user(key, false)
    }

    fn add_user(&self, key: &LayerKey, may_repair: bool) -> Result<Mounted, MountError> {
        let mut users = self.users();
        let path = self.store.mount_point(key);
        if !users.counts.contains_key(key) {
            if !self.is_there(&path)? {
                self.make(key, &path)?;
            } else if may_repair {
                unpack::repair(&self.store.file(key), &path, self.store.dir())?;
            }
        }
        users.idle.retain(|idle| idle != key);
        *users.counts.entry(key.clone()).or_default() += 1;
        Ok(Mounted { path, key: key.clone(), mounts: self.clone() })
    }

    /// The layers that have users.
    pub fn in_use(&self) -> Vec<LayerKey> {
        self.users().counts.keys().cloned().collect()
    }

    /// Unmounts a layer without users, so that it can be removed.
    pub fn unmount_idle(&self, key: &LayerKey) {
        let mut users = self.users();
        if let Some(at) = users.idle.iter().position(|idle| idle == key) {
            users.idle.remove(at);
            unmount(&self.store.mount_point(key));
        }
    }

    /// Unmounts layers of an earlier daemon that have no users, and returns their number. Also deletes what it was
    /// unpacking or removing.
    pub fn sweep(&self) -> Result<usize, MountError> {
        let users = self.users();
        let mut unmounted = 0;
        for path in mounted_below(&self.store.dir().join("mnt"))? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_known =
                |key: LayerKey| users.counts.contains_key(&key) || users.idle.contains(&key);
            if !name.parse::<LayerKey>().is_ok_and(is_known) {
                unmount(&path);
                unmounted += 1;
            }
        }
        unpack::sweep(self.store.dir()).map_err(io_error("clean up", self.store.dir()))?;
        Ok(unmounted)
    }

    fn users(&self) -> MutexGuard<'_, Users> {
        self.users.lock()
    }

    fn is_there(&self, path: &Path) -> Result<bool, MountError> {
        match self.store.form() {
            Form::Squashfs => Ok(mounted_below(path)?.iter().any(|mounted| mounted == path)),
            Form::Directory => Ok(path.is_dir()),
        }
    }

    fn make(&self, key: &LayerKey, path: &Path) -> Result<(), MountError> {
        let file = self.store.file(key);
        match self.store.form() {
            Form::Squashfs => {
                fs::create_dir_all(path).map_err(io_error("create", path))?;
                mount_file(&file, path, FileSystem::Squashfs).map_err(io_error("mount", &file))
            }
            Form::Directory => unpack(&file, path, self.store.dir()),
        }
    }

    fn release(&self, key: &LayerKey) {
        let mut users = self.users();
        let left = users.counts.get_mut(key).map(|count| {
            *count -= 1;
            *count
        });
        if left != Some(0) {
            return;
        }
        users.counts.remove(key);
        if self.store.form() == Form::Squashfs {
            users.idle.push_back(key.clone());
        }
        while users.idle.len() > self.most_idle {
            if let Some(oldest) = users.idle.pop_front() {
                unmount(&self.store.mount_point(&oldest));
            }
        }
    }
}

/// Detaches a busy mount; its loop device disappears with the last user.
fn unmount(path: &Path) {
    if let Err(error) = rustix::mount::unmount(path, UnmountFlags::DETACH) {
        tracing::warn!(path = %path.display(), %error, "cannot unmount a layer");
        return;
    }
    if let Err(error) = fs::remove_dir(path) {
        tracing::debug!(path = %path.display(), %error, "cannot remove a mount point");
    }
}

/// The mount points at or below a path.
fn mounted_below(dir: &Path) -> Result<Vec<PathBuf>, MountError> {
    let table = Path::new("/proc/self/mountinfo");
    let text = fs::read_to_string(table).map_err(io_error("read", table))?;
    let points = text.lines().filter_map(|line| line.split(' ').nth(4)).map(unescaped);
    Ok(points.map(PathBuf::from).filter(|point| point.starts_with(dir)).collect())
}

/// Decodes the octal escapes of blanks, tabs, newlines and backslashes in mountinfo.
fn unescaped(text: &str) -> String {
    let pairs = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    pairs.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Runs a program; its standard error becomes the error message.
pub(crate) fn run(mut command: Command, tool: &'static str, path: &Path) -> Result<(), MountError> {
    command.stdin(Stdio::null());
    let output = command.output().map_err(io_error("run the tool for", path))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(MountError::Tool { tool, path: path.to_owned(), stderr })
}

pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> MountError {
    let path = path.to_owned();
    move |source| MountError::Io { action, path, source }
}
