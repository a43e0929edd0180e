//! An output file that is renamed into place only when it is complete.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::error::Error;

/// A file that is being written.
#[derive(Debug)]
pub struct Output {
    file: File,
    /// The temporary and the final path; `None` for a device or pipe.
    names: Option<(PathBuf, PathBuf)>,
}

impl Output {
    /// Creates a temporary file next to `path`, so that a failure leaves an existing file intact.
    pub fn begin(path: &Path) -> Result<Self, Error> {
        open(path, 0o666).map_err(Error::io(format!("could not write {}", path.display())))
    }

    /// [`begin`](Self::begin) a file that only its owner may read, because it has secrets.
    pub(crate) fn begin_private(path: &Path) -> Result<Self, Error> {
        open(path, 0o600).map_err(Error::io(format!("could not write {}", path.display())))
    }

    /// Renames the file into place.
    pub fn finish(mut self) -> Result<(), Error> {
        let Some((partial, path)) = self.names.take() else { return Ok(()) };
        let synced = self.file.sync_all().or_else(|error| fall_back_to_fsync(error, &self.file));
        let done = synced.and_then(|()| std::fs::rename(&partial, &path));
        if done.is_err() {
            self.names = Some((partial, path.clone()));
        }
        done.map_err(Error::io(format!("could not write {}", path.display())))
    }
}

/// Handles an error of `sync_all`. On macOS that uses `F_FULLFSYNC`, which SMB shares do not support.
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has fsync"))]
pub fn fall_back_to_fsync(error: io::Error, file: &File) -> io::Result<()> {
    #[cfg(unix)]
    if rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::NOTSUP) {
        return Ok(rustix::fs::fsync(file)?);
    }
    Err(error)
}

fn open(path: &Path, mode: u32) -> io::Result<Output> {
    // Write through a symbolic link instead of replacing it.
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if std::fs::metadata(&path).is_ok_and(|found| !found.is_file()) {
        let file = File::options().write(true).open(&path)?;
        return Ok(Output { file, names: None });
    }
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_string_lossy();
    let partial = path.with_file_name(format!(".{name}.{}.partial", std::process::id()));
    // A killed process with the same ID may have left one, with other permissions.
    let _ = std::fs::remove_file(&partial);
    let file = kit_atomic_file::create_new(&partial, mode)?;
    Ok(Output { file, names: Some((partial, path)) })
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some((partial, _)) = &self.names {
            // Best effort: it may have been removed already.
            let _ = std::fs::remove_file(partial);
        }
    }
}
