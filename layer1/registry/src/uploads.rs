//! Uploads in progress, stored on local disk. An interrupted upload is resumed by another request to the same URL.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt as _;
use kit_ids::{AppId, ArtifactId};
use kit_oci::{Algorithm, Digest, Hasher};
use kit_units::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tempfile::TempPath;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::config::Limits;

/// How long a request waits for the previous one, whose connection may have been lost silently.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The uploads of one registry. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Uploads {
    dir: PathBuf,
    limits: Limits,
    active: Arc<Mutex<BTreeMap<Uuid, Upload>>>,
}

#[derive(Clone, Debug)]
struct Upload {
    app: AppId,
    team: String,
    /// The build whose token started it.
    build: Option<ArtifactId>,
    touched: Instant,
    data: Arc<tokio::sync::Mutex<Option<Data>>>,
}

#[derive(Debug)]
struct Data {
    file: File,
    path: TempPath,
    hasher: Hasher,
    length: u64,
}

/// A complete blob with a verified digest.
#[derive(Debug)]
pub(crate) struct Blob {
    pub(crate) path: TempPath,
    pub(crate) digest: Digest,
    pub(crate) length: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("upload not found: start a new one")]
    Unknown,
    #[error("too many uploads in progress: try again later")]
    TooMany,
    #[error("another request for this upload is in progress")]
    Busy,
    #[error("invalid range: expected offset {0}")]
    Offset(u64),
    #[error("the blob exceeds the maximum size of {0}")]
    TooLarge(Bytes),
    #[error("the connection was lost after {0} bytes of the blob")]
    Broken(u64),
    #[error("digest mismatch: expected {expected}, got {found}")]
    Digest { expected: Digest, found: Digest },
    #[error("cannot write the blob to local disk")]
    Disk(#[from] io::Error),
}

impl Uploads {
    pub(crate) fn new(dir: &Path, limits: Limits) -> Self {
        Self { dir: dir.to_owned(), limits, active: Arc::default() }
    }

    /// Starts an upload for an app, or for one of its builds, and returns its ID.
    pub(crate) fn begin(
        &self,
        team: &str,
        app: &AppId,
        build: Option<&ArtifactId>,
    ) -> Result<Uuid, UploadError> {
        let data = Arc::new(tokio::sync::Mutex::new(Some(Data::new(&self.dir)?)));
        let id = Uuid::new_v4();
        let mut active = self.active();
        // When slots are scarce, interrupted uploads are abandoned sooner.
        for timeout in [self.limits.resume_timeout, self.limits.idle_timeout] {
            active.retain(|_, upload| {
                upload.touched.elapsed() < timeout || upload.data.try_lock().is_err()
            });
            if self.has_slot(&active, team, build) {
                let (app, team, build) = (app.clone(), team.to_owned(), build.cloned());
                active.insert(id, Upload { app, team, build, touched: Instant::now(), data });
                return Ok(id);
            }
        }
        Err(UploadError::TooMany)
    }

    /// A team must leave slots for others. Builds run users' code, so they must leave some of their team's for each other
    /// and for `docker push`.
    fn has_slot(
        &self,
        active: &BTreeMap<Uuid, Upload>,
        team: &str,
        build: Option<&ArtifactId>,
    ) -> bool {
        let slots = self.limits.uploads;
        let own = || active.values().filter(|upload| upload.team == team);
        let builds = || own().filter_map(|upload| upload.build.as_ref());
        active.len() < slots + slots / 2
            && own().count() < slots
            && build.is_none_or(|build| {
                builds().count() < (slots * 3).div_ceil(4)
                    && builds().filter(|other| *other == build).count() < slots.div_ceil(8)
            })
    }

    /// The number of bytes received.
    pub(crate) async fn length(&self, app: &AppId, id: Uuid) -> Result<u64, UploadError> {
        let data = self.data(app, id).await?;
        data.as_ref().map(|data| data.length).ok_or(UploadError::Unknown)
    }

    /// Appends a chunk, which must start at `offset` if one is given. Returns the new length.
    pub(crate) async fn append(
        &self,
        app: &AppId,
        id: Uuid,
        offset: Option<u64>,
        body: Body,
    ) -> Result<u64, UploadError> {
        let mut held = self.data(app, id).await?;
        let data = held.as_mut().ok_or(UploadError::Unknown)?;
        if offset.is_some_and(|offset| offset != data.length) {
            return Err(UploadError::Offset(data.length));
        }
        let taken = data.take(body, self.limits).await;
        if let Err(UploadError::Disk(_) | UploadError::TooLarge(_)) = &taken {
            held.take();
            self.active().remove(&id);
        }
        taken
    }

    /// Verifies the digest and returns the blob. The upload is removed in either case.
    pub(crate) async fn finish(
        &self,
        app: &AppId,
        id: Uuid,
        digest: &Digest,
    ) -> Result<Blob, UploadError> {
        let data = self.data(app, id).await?.take();
        self.active().remove(&id);
        let Data { path, hasher, length, .. } = data.ok_or(UploadError::Unknown)?;
        let found = match digest.algorithm() {
            Algorithm::Sha256 => hasher.finish(),
            Algorithm::Sha512 => rehashed(&path).await?,
        };
        if found != *digest {
            return Err(UploadError::Digest { expected: digest.clone(), found });
        }
        Ok(Blob { path, digest: found, length })
    }

    pub(crate) async fn cancel(&self, app: &AppId, id: Uuid) -> Result<(), UploadError> {
        self.data(app, id).await?.take();
        self.active().remove(&id);
        Ok(())
    }

    async fn data(
        &self,
        app: &AppId,
        id: Uuid,
    ) -> Result<tokio::sync::OwnedMutexGuard<Option<Data>>, UploadError> {
        let data = {
            let mut active = self.active();
            let upload = active.get_mut(&id).filter(|upload| upload.app == *app);
            let upload = upload.ok_or(UploadError::Unknown)?;
            upload.touched = Instant::now();
            upload.data.clone()
        };
        timeout(LOCK_TIMEOUT, data.lock_owned()).await.map_err(|_| UploadError::Busy)
    }

    fn active(&self) -> MutexGuard<'_, BTreeMap<Uuid, Upload>> {
        self.active.lock()
    }
}

impl Data {
    fn new(dir: &Path) -> io::Result<Self> {
        let file = tempfile::Builder::new().prefix("upload-").tempfile_in(dir)?;
        let (file, path) = file.into_parts();
        let hasher = Hasher::new(Algorithm::Sha256);
        Ok(Self { file: File::from_std(file), path, hasher, length: 0 })
    }

    /// Appends a body. If the connection is lost, the bytes received so far are kept.
    async fn take(&mut self, body: Body, limits: Limits) -> Result<u64, UploadError> {
        let mut chunks = body.into_data_stream();
        let ended = loop {
            let chunk = match timeout(limits.idle_timeout, chunks.next()).await {
                Ok(None) => break true,
                Ok(Some(Ok(chunk))) => chunk,
                Ok(Some(Err(_))) | Err(_) => break false,
            };
            if self.length + chunk.len() as u64 > limits.blob.0 {
                return Err(UploadError::TooLarge(limits.blob));
            }
            self.file.write_all(&chunk).await?;
            self.hasher.update(&chunk);
            self.length += chunk.len() as u64;
        };
        self.file.flush().await?;
        if ended { Ok(self.length) } else { Err(UploadError::Broken(self.length)) }
    }
}

async fn rehashed(path: &Path) -> io::Result<Digest> {
    let path = path.to_owned();
    let hashing = tokio::task::spawn_blocking(move || {
        let mut hasher = Hasher::new(Algorithm::Sha512);
        io::copy(&mut std::fs::File::open(path)?, &mut hasher)?;
        Ok(hasher.finish())
    });
    hashing.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_team_leaves_slots_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let uploads = Uploads::new(dir.path(), Limits { uploads: 2, ..Limits::default() });
        let teams = ["red", "red", "red", "blue", "green"];
        let begun = teams.map(|team| uploads.begin(team, &AppId::random(), None).is_ok());
        assert_eq!(begun, [true, true, false, true, false]);
    }
}
