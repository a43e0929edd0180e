//! `/host/package`: receives a package from the host that updates the cluster, and starts the program that installs it.
//!
//! That program replaces this daemon, so all state is in files. The program's standard output is a locked file: the
//! update is under way as long as the lock is held, whichever daemon asks.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use futures_util::StreamExt as _;
use host_api::{PackageState, PackageStatus};
use http::HeaderMap;
use kit_http::{ApiError, Json};
use kit_units::Bytes;
use tokio::io::AsyncWriteExt as _;

use super::health::disk;
use crate::disk_reserve::reserve;
use crate::host::Host;

/// Files in the data directory. The installer removes the package, and creates the mark when it has succeeded.
const PACKAGE: &str = "update.deb";
const OUTPUT: &str = "update.log";
const MARK: &str = "update.done";
/// So many bytes at the end of the output are shown.
const SHOWN: u64 = 8 << 10;
/// How long a sender may be silent.
const IDLE: Duration = Duration::from_secs(60);

pub(super) async fn status(State(host): State<Arc<Host>>) -> Result<Json<PackageStatus>, ApiError> {
    let read = tokio::task::spawn_blocking(move || status_in(&host.config.data_dir)).await;
    let read = read.map_err(io::Error::other).flatten();
    read.map(Json).map_err(|error| ApiError::internal(&error))
}

fn status_in(dir: &Path) -> io::Result<PackageStatus> {
    let mut file = match File::open(dir.join(OUTPUT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(PackageStatus { state: PackageState::None, output: String::new() });
        }
        opened => opened?,
    };
    let state = match file.try_lock_shared() {
        Ok(()) if dir.join(MARK).exists() => PackageState::Installed,
        Ok(()) => PackageState::Failed,
        Err(TryLockError::WouldBlock) => PackageState::Installing,
        Err(TryLockError::Error(error)) => return Err(error),
    };
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(SHOWN)))?;
    let mut output = Vec::new();
    file.take(SHOWN).read_to_end(&mut output)?;
    Ok(PackageStatus { state, output: String::from_utf8_lossy(&output).into_owned() })
}

pub(super) async fn put(
    State(host): State<Arc<Host>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<()>, ApiError> {
    let dir = &host.config.data_dir;
    let Some(installer) = &host.config.installer else {
        return Err(ApiError::precondition_failed("this daemon cannot install packages"));
    };
    let size = headers.get(http::header::CONTENT_LENGTH).and_then(|size| size.to_str().ok());
    let size = size.and_then(|size| size.parse::<u64>().ok());
    let size = size.ok_or_else(|| ApiError::validation("Content-Length", "must be set"))?;
    let space = disk(dir);
    if size > space.free.saturating_sub(reserve(space.total)) {
        let (free, size) = (Bytes(space.free).rounded(), Bytes(size).rounded());
        let text = format!("not enough free space for a package of {size}: {free} free");
        return Err(ApiError::precondition_failed(text));
    }
    let failed =
        |error| ApiError::service_unavailable(format!("cannot receive the package: {error}"));
    let output = begin(dir).map_err(failed)?;
    let output = output.ok_or_else(|| ApiError::conflict("another package is being installed"))?;
    let mut package = Unfinished(Some(&dir.join(PACKAGE)));
    receive(body, &dir.join(PACKAGE)).await.map_err(failed)?;
    start(installer, dir, output).map_err(failed)?;
    package.0 = None;
    tracing::info!("a package was received and is being installed");
    Ok(Json(()))
}

/// Removes a package that no installer will get, also when the request is dropped.
struct Unfinished<'a>(Option<&'a Path>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.0 {
            drop(fs::remove_file(path));
        }
    }
}

/// The empty, locked file for the installer's output; none while another update is under way.
fn begin(dir: &Path) -> io::Result<Option<File>> {
    let output = File::options().create(true).append(true).open(dir.join(OUTPUT))?;
    match output.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    if dir.join(MARK).exists() {
        fs::remove_file(dir.join(MARK))?;
    }
    output.set_len(0)?;
    Ok(Some(output))
}

async fn receive(body: Body, path: &Path) -> io::Result<()> {
    let mut file = tokio::fs::File::create(path).await?;
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = tokio::time::timeout(IDLE, chunks.next()).await? {
        file.write_all(&chunk.map_err(io::Error::other)?).await?;
    }
    file.flush().await
}

/// The daemon has a mount namespace of its own. The installer gets that of the daemon's parent, from which it can
/// start the next daemon.
fn start(installer: &Path, dir: &Path, output: File) -> io::Result<()> {
    let mut command = tokio::process::Command::new("nsenter");
    command.arg(format!("--mount=/proc/{}/ns/mnt", std::os::unix::process::parent_id()));
    command.arg("setsid").arg(installer).args(["update", "--this-host", "--data-dir"]).arg(dir);
    command.arg("--file").arg(dir.join(PACKAGE)).arg("--received").arg(dir.join(MARK));
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    command.stdout(output.try_clone()?).stderr(output).spawn().map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_update_lasts_as_long_as_its_output_is_open_and_has_failed_without_the_mark() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let state = || status_in(dir).unwrap().state;
        assert_eq!(state(), PackageState::None);
        let mut output = begin(dir).unwrap().unwrap();
        output.write_all(b"unpacking").unwrap();
        fs::write(dir.join(MARK), "").unwrap();
        assert!(begin(dir).unwrap().is_none(), "two updates at once");
        assert_eq!(state(), PackageState::Installing);
        // Processes that other tests start may have inherited the file for a moment.
        output.unlock().unwrap();
        let done = PackageStatus { state: PackageState::Installed, output: "unpacking".into() };
        assert_eq!(status_in(dir).unwrap(), done);
        begin(dir).unwrap().unwrap().unlock().unwrap();
        let failed = PackageStatus { state: PackageState::Failed, output: String::new() };
        assert_eq!(status_in(dir).unwrap(), failed);
    }
}
