//! Detects builds that failed because the disk is full, which tools report inconsistently or not at all.

use std::path::Path;

use crate::error::BuildError;

/// A disk with less than this percentage free counts as full, since tools delete partly written files.
const FULL: u64 = 2;

/// Adds a hint to the error if a full disk may have caused it.
pub(crate) fn explain(error: BuildError, tmp: &Path) -> BuildError {
    let may_be_cause = matches!(
        error,
        BuildError::Failed { .. }
            | BuildError::Fetch { .. }
            | BuildError::Io { .. }
            | BuildError::Source(_)
            | BuildError::Store(_)
            | BuildError::Cache(_)
    );
    match size_if_full(tmp).filter(|_| may_be_cause) {
        Some(size) => BuildError::DiskFull { failure: error.report(), size },
        None => error,
    }
}

fn size_if_full(tmp: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(tmp).ok().filter(|disk| disk.f_blocks > 0)?;
    let is_full = disk.f_bavail * 100 / disk.f_blocks < FULL;
    is_full.then(|| disk.f_blocks * disk.f_frsize)
}
