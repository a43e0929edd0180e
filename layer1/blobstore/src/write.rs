//! PUT and DELETE: whole files and copies, conditional on the present file with `If-Match` or
//! `If-None-Match: *`.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use kit_auth::BuildScope;
use kit_ids::ArtifactId;
use sha2::{Digest as _, Sha512, Sha512_256};

use crate::catalogue::{self, Expected, File, NewFile, Swap};
use crate::contents::{CHUNK, Writer};
use crate::server::{Error, Store};
use crate::{access, builds, name};

/// How long the rest of a refused upload is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);

/// A build's quota, as a multiple of the largest file.
const QUOTA_FILES: u64 = 2;

/// How a PUT makes the new contents.
enum UploadMode {
    Replace,
    Copy(File),
}

/// Stores a file. It is visible when the request is answered.
pub(crate) async fn put(
    store: &Store,
    headers: &HeaderMap,
    name: &str,
    body: Body,
    build: Option<BuildScope>,
) -> Result<Response, Error> {
    let mode = mode(store, headers).await?;
    let seen = seen(store, headers, name).await?;
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let content_type = match &mode {
        UploadMode::Replace => given.to_owned(),
        UploadMode::Copy(file) => file.content_type.clone(),
    };
    let mut upload = Upload::new(store.contents.create(store.backend, name).await?, store.max_size);
    let stored =
        fill(store, &mut upload, &mode, body, build.as_ref().map(|build| &build.artifact)).await;
    if let Err(failure) = stored {
        upload.abandon(store).await;
        return Err(failure);
    }
    if access::digest(name).is_some_and(|digest| digest != upload.content_digest()) {
        upload.abandon(store).await;
        return Err(Error::Digest);
    }
    let expected = match (&seen, &mode) {
        (Some(seen), _) => *seen,
        (None, UploadMode::Replace) => Expected::Anything,
        (None, UploadMode::Copy(_)) => Expected::Absent,
    };
    let refused = if seen.is_some() { Error::Changed } else { Error::Conflict };
    let sha512 = upload.hash.clone().finalize();
    let new = NewFile {
        id: upload.writer.id,
        place: upload.writer.place(),
        name,
        content_type: &content_type,
        size: upload.size,
        sha512: &sha512,
    };
    match catalogue::swap(&store.pool, &new, expected).await {
        Ok(Swap::Done) => {
            if let Some(build) = build {
                builds::record_upload(&store.pool, &build.app, name).await?;
            }
            Ok(StatusCode::OK.into_response())
        }
        Ok(swap) => {
            upload.abandon(store).await;
            Err(if swap == Swap::Incomplete { Error::Unavailable } else { refused })
        }
        // The swap may have happened; the sweep removes what has no name.
        Err(error) => Err(error.into()),
    }
}

/// The file that the request's conditions expect, if it has any.
async fn seen(store: &Store, headers: &HeaderMap, name: &str) -> Result<Option<Expected>, Error> {
    let text = |key| headers.get(key).map(|value: &axum::http::HeaderValue| value.to_str());
    match (text(IF_MATCH), text(IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (None, Some(Ok("*"))) => match catalogue::find(&store.pool, name).await? {
            None => Ok(Some(Expected::Absent)),
            Some(_) => Err(Error::Changed),
        },
        (Some(Ok(tags)), None) => {
            let file = catalogue::find(&store.pool, name).await?.ok_or(Error::Changed)?;
            let tag = crate::read::tag(&file);
            let is_it = tags.split(',').any(|one| one.trim() == "*" || one.trim() == tag);
            if is_it { Ok(Some(Expected::File(file.id))) } else { Err(Error::Changed) }
        }
        (_, Some(_)) | (Some(Err(_)), None) => Err(Error::BadRequest),
    }
}

/// Deletes a file, and everything below it unless that belongs to many apps.
pub(crate) async fn delete(store: &Store, name: &str) -> Result<Response, Error> {
    catalogue::delete(&store.pool, name).await?;
    if !name::is_shared(name) {
        catalogue::delete_below(&store.pool, name).await?;
    }
    Ok(StatusCode::OK.into_response())
}

/// Deletes everything below a directory.
pub(crate) async fn delete_directory(store: &Store, dir: &str) -> Result<Response, Error> {
    let dir = dir.strip_suffix('/').unwrap_or(dir);
    if !dir.starts_with('/') {
        return Err(Error::NotFound);
    }
    catalogue::delete_below(&store.pool, dir).await?;
    Ok(StatusCode::OK.into_response())
}

async fn mode(store: &Store, headers: &HeaderMap) -> Result<UploadMode, Error> {
    // Appends are not supported, and ignoring the header would replace the file.
    if headers.contains_key("Blobstore-Offset") {
        return Err(Error::BadRequest);
    }

    let Some(source) = headers.get("Blobstore-Copy-From") else { return Ok(UploadMode::Replace) };
    let file = catalogue::find(&store.pool, source.to_str().unwrap_or_default()).await?;
    file.map(UploadMode::Copy).ok_or(Error::NotFound)
}

async fn fill(
    store: &Store,
    upload: &mut Upload,
    mode: &UploadMode,
    body: Body,
    build: Option<&ArtifactId>,
) -> Result<(), Error> {
    if let UploadMode::Copy(file) = mode {
        let bytes = store.contents.read(file, 0, file.size);
        let mut bytes = std::pin::pin!(bytes);
        while let Some(piece) = bytes.next().await {
            upload.write(piece?).await?;
        }
    } else {
        let mut body = body.into_data_stream();
        let mut charged = 0;
        while let Some(piece) = body.next().await {
            if let Some(build) = build.filter(|_| upload.size >= charged) {
                charged += u64::from(builds::UNIT);
                if builds::charge(&store.pool, build).await?
                    > store.max_size.saturating_mul(QUOTA_FILES)
                {
                    return Err(Error::Quota);
                }
            }
            let written = upload.write(piece.map_err(|_| Error::BadRequest)?).await;
            if matches!(written, Err(Error::DiskFull | Error::Bucket | Error::Damaged)) {
                // Clients read the reason only after they have sent everything.
                let rest = async { while let Some(Ok(_)) = body.next().await {} };
                let _too_slow = tokio::time::timeout(DISCARD_TIMEOUT, rest).await;
            }
            written?;
        }
    }
    upload.finish().await
}

/// An upload: collects chunks, counts and hashes them.
struct Upload {
    writer: Writer,
    hash: Sha512,
    /// The digest in names; SHA-512/256 is no prefix of SHA-512.
    name_hash: Sha512_256,
    size: u64,
    max_size: u64,
    waiting: BytesMut,
}

impl Upload {
    fn new(writer: Writer, max_size: u64) -> Self {
        let (hash, name_hash) = (Sha512::new(), Sha512_256::new());
        Self { writer, hash, name_hash, size: 0, max_size, waiting: BytesMut::new() }
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.size += bytes.len() as u64;
        if self.size > self.max_size {
            return Err(Error::TooLarge);
        }
        self.hash.update(&bytes);
        self.name_hash.update(&bytes);
        self.waiting.extend_from_slice(&bytes);
        while self.waiting.len() >= CHUNK {
            let chunk = self.waiting.split_to(CHUNK);
            self.writer.write(&chunk).await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), Error> {
        let rest = self.waiting.split();
        if !rest.is_empty() {
            self.writer.write(&rest).await?;
        }
        Ok(self.writer.finish().await?)
    }

    fn content_digest(&self) -> String {
        hex::encode(self.name_hash.clone().finalize())
    }

    /// Removes what was written. If that fails, the sweep does it.
    async fn abandon(self, store: &Store) {
        if let Err(error) = store.contents.abandon(self.writer).await {
            tracing::warn!(%error, "cannot remove an abandoned upload, leaving it to the next sweep");
        }
    }
}
