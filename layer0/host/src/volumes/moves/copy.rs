//! Runs the copy of a move on its target, in the background.
//!
//! While jobs write, passes compare sizes and times, and the result need not be consistent. The final copy then repeats
//! passes with checksums until one finds no difference, so the copy is verified whatever earlier passes have missed,
//! and whatever a power cut has done to it.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use host_api::{Credential, VolumeCopy, VolumeCopyProgress, VolumeInfo, VolumeMoveState as State};
use kit_atomic_file::sync_directory;
use kit_http::ClientError;
use kit_units::Bytes;
use tokio_util::sync::CancellationToken;

use super::mirror::Mirror;
use super::source::{Description, Source};
use super::{Record, remove_directory};
use crate::host::Host;
use crate::volumes::disk::{Disk, Layout};
use crate::volumes::transfer::Incoming;
use crate::volumes::{VolumeError, Volumes, check_id};

/// How long a request waits for the copy.
const POLL: Duration = Duration::from_secs(2);
/// While jobs write, passes are repeated this often at most, until one receives less than [`CAUGHT_UP`] bytes.
const LIVE_PASSES: usize = 4;
const CAUGHT_UP: u64 = 16 << 20;
/// A repair may take two passes, if it replaces a file that has hard links.
const VERIFYING_PASSES: usize = 3;

/// One run of a copy.
#[derive(Debug)]
pub(super) struct Attempt {
    cancel: CancellationToken,
    finished: CancellationToken,
    received: AtomicU64,
    /// It is set before the attempt has finished.
    failure: parking_lot::Mutex<Option<VolumeError>>,
}

impl Attempt {
    pub(super) async fn stop(&self) {
        self.cancel.cancel();
        self.finished.cancelled().await;
    }
}

/// Starts the copy unless it runs or is done, and waits briefly for it.
pub(crate) async fn copy(
    host: &Arc<Host>,
    id: &str,
    request: &VolumeCopy,
) -> Result<VolumeCopyProgress, VolumeError> {
    let volumes = &host.volumes;
    check_id(id).and(check_id(&request.volume))?;
    check_source(host, &request.source)?;
    let known = volumes.known.lock().await;
    if volumes.moves.record(id).is_none() {
        if known.contains_key(&request.volume) {
            return Err(VolumeError::Exists(request.volume.clone()));
        }
        let volume = VolumeInfo { id: request.volume.clone(), ..VolumeInfo::default() };
        volumes.save_move(id, Record::new(State::Copying, volume)).await?;
    }
    let progress = volumes.progress(id, request)?;
    if progress.is_done {
        return Ok(progress);
    }
    // An attempt that has finished here was not the final one, or its failure is still to be reported.
    let current = volumes.moves.attempt(id);
    let current = current.filter(|it| !it.finished.is_cancelled() || it.failure.lock().is_some());
    let attempt = current.map_or_else(|| start(host, id, request), Ok)?;
    drop(known);
    let _ = tokio::time::timeout(POLL, attempt.finished.cancelled()).await;
    volumes.progress(id, request)
}

/// The source receives the host credential, so it must be a host of the cluster.
fn check_source(host: &Host, url: &str) -> Result<(), VolumeError> {
    let address = url.strip_prefix("http://").and_then(|rest| rest.parse::<SocketAddr>().ok());
    let is_known = address.map(|address| address.ip()).is_some_and(|ip| {
        ip.is_loopback() || ip == host.config.external_ip || crate::members::is_member(host, ip)
    });
    if is_known {
        return Ok(());
    }
    Err(VolumeError::Copy(io::Error::other(format!("{url:?} is not a host of this cluster"))))
}

impl Volumes {
    /// Reports a failure once.
    fn progress(&self, id: &str, request: &VolumeCopy) -> Result<VolumeCopyProgress, VolumeError> {
        let mut all = self.moves.all.lock();
        let entry = all.get_mut(id).ok_or_else(|| VolumeError::MoveEnded(id.to_owned()))?;
        let Record { state, volume, published } = &entry.record;
        let is_verified = *state == State::Verified || published.is_some();
        if volume.id != request.volume || !(is_verified || *state == State::Copying) {
            return Err(VolumeError::wrong_step(id, *state));
        }
        entry.touched = Instant::now();
        let mut progress = VolumeCopyProgress { is_done: is_verified, bytes: 0 };
        let Some(attempt) = entry.attempt.clone() else { return Ok(progress) };
        progress.bytes = attempt.received.load(Ordering::Relaxed);
        if attempt.finished.is_cancelled() {
            if let Some(failure) = attempt.failure.lock().take() {
                entry.attempt = None;
                return Err(failure);
            }
            progress.is_done |= !request.is_final;
        }
        Ok(progress)
    }
}

fn start(host: &Arc<Host>, id: &str, request: &VolumeCopy) -> Result<Arc<Attempt>, VolumeError> {
    let credential = host.settings.now().credential;
    let key = credential.as_ref().map_or("", Credential::sent);
    let client =
        crate::credential::client(&request.source, key).map_err(VolumeError::from_source)?;
    let attempt = Arc::new(Attempt {
        cancel: host.tasks.stop_token().child_token(),
        finished: CancellationToken::new(),
        received: AtomicU64::new(0),
        failure: parking_lot::Mutex::new(None),
    });
    if let Some(entry) = host.volumes.moves.all.lock().get_mut(id) {
        entry.attempt = Some(attempt.clone());
    }
    let source = Source::new(client, id, request, attempt.cancel.clone());
    let (owner, id, running) = (host.clone(), id.to_owned(), attempt.clone());
    let is_final = request.is_final;
    host.tasks.spawn("copy a volume", async move {
        let _finished = running.finished.clone().drop_guard();
        let Err(error) = run(&owner.volumes, &id, source, is_final, &running).await else { return };
        tracing::warn!(id, error = kit_diagnostics::with_causes(&error), "cannot copy a volume");
        // The caller repeats its request when the daemon is back.
        let error = if owner.tasks.is_stopping() { VolumeError::Stopping } else { error };
        *running.failure.lock() = Some(error);
    });
    Ok(attempt)
}

async fn run(
    volumes: &Volumes,
    id: &str,
    source: Source,
    is_final: bool,
    attempt: &Arc<Attempt>,
) -> Result<(), VolumeError> {
    let _permit = if is_final {
        None
    } else {
        attempt.cancel.run_until_cancelled(volumes.moves.copies.acquire()).await
    };
    let (scratch, dir, attempt) = (volumes.dir.clone(), volumes.move_dir(id), attempt.clone());
    let copied = tokio::task::spawn_blocking(move || {
        let description = source.describe().map_err(copy_error)?;
        let root = prepare(&scratch, &dir, &description)?;
        let mirror =
            Mirror { root, scratch: &scratch, source: &source, received: &attempt.received };
        let copied = if is_final { finish(&mirror) } else { catch_up(&mirror).map(|()| None) };
        match copied {
            Ok(None) => Ok(description.volume),
            Ok(Some(path)) => Err(VolumeError::Mismatch(path)),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                let size = description.volume.size;
                Err(if size > 0 {
                    VolumeError::TooSmall(Bytes(size))
                } else {
                    VolumeError::HostFull
                })
            }
            Err(error) => Err(copy_error(error)),
        }
    });
    let volume = copied.await.map_err(io::Error::other)??;
    let _known = volumes.known.lock().await;
    // The move may have been discarded meanwhile.
    if is_final && volumes.moves.record(id).is_some_and(|record| record.state == State::Copying) {
        volumes.save_move(id, Record::new(State::Verified, volume)).await?;
    }
    Ok(())
}

/// Opens the root directory of the copy, which is created unless it has the source's size.
fn prepare(volumes: &Path, dir: &Path, source: &Description) -> Result<File, VolumeError> {
    let (disk, size) = (Disk::of(dir), source.volume.size);
    if size > 0 && disk.size().is_ok_and(|has| has != size) {
        remove_directory(dir)?;
    }
    if !dir.exists() {
        let incoming = Incoming::create(volumes)?;
        if size > 0 {
            Disk::of(&incoming.0).create(Bytes(size), Layout::parse(source.layout.as_bytes()))?;
        }
        sync_directory(&incoming.0)?;
        fs::rename(&incoming.0, dir)?;
    }
    sync_directory(volumes)?;
    if size > 0 {
        disk.mount()?;
    }
    Ok(File::open(if size > 0 { disk.mount_point() } else { dir })?)
}

fn catch_up(mirror: &Mirror<'_>) -> io::Result<()> {
    for _ in 0..LIVE_PASSES {
        let before = mirror.received.load(Ordering::Relaxed);
        mirror.pass(false)?;
        if mirror.received.load(Ordering::Relaxed) - before < CAUGHT_UP {
            break;
        }
    }
    // Otherwise the final copy would write all of this while the jobs are stopped.
    Ok(rustix::fs::syncfs(&mirror.root)?)
}

/// Copies the last changes, verifies the copy and syncs it. Returns a path that keeps differing.
fn finish(mirror: &Mirror<'_>) -> io::Result<Option<PathBuf>> {
    let mut difference = mirror.pass(false)?;
    for _ in 0..VERIFYING_PASSES {
        difference = mirror.pass(true)?;
        if difference.is_none() {
            break;
        }
    }
    rustix::fs::syncfs(&mirror.root)?;
    Ok(difference)
}

fn copy_error(error: io::Error) -> VolumeError {
    error.downcast::<ClientError>().map_or_else(VolumeError::Copy, VolumeError::from_source)
}
