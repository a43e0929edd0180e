//! Git LFS: large files of which a repository holds only pointers. The client uploads them before it
//! pushes; they are kept in the blob store under the digest of their contents, and take the place of their
//! pointers when a revision is checked out.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use kit_http::ClientError;
use kit_ids::AppId;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;

use crate::blobs::{Blobs, Version};
use crate::tree;

const JSON: &str = "application/vnd.git-lfs+json";
/// Clients ask for a hundred files at a time.
const MAX_BATCH: usize = 1 << 20;
/// How long the blob store may send nothing.
const SILENCE: Duration = Duration::from_secs(60);

/// The digest that names a file: SHA-256, in hex.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub(crate) struct Oid(String);

impl Oid {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        (text.len() == 64 && text.bytes().all(is_hex)).then(|| Self(text.to_owned()))
    }

    /// Where the file is in the blob store. Below `/repos/` only holders of the key may read.
    fn blob(&self, app: &AppId) -> String {
        format!("/repos/{app}.lfs/{}", self.0)
    }
}

/// What stands in a repository for a file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pointer {
    oid: Oid,
    size: u64,
}

impl Pointer {
    fn parse(text: &str) -> Option<Self> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
        let oid = Oid::parse(value("oid sha256:")?)?;
        Some(Self { oid, size: value("size ")?.parse().ok()? })
    }
}

/// A request of a client of Git LFS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LfsRequest {
    /// Where do these files go to, or come from?
    Batch,
    /// Who has locked which files?
    Locks,
    Upload(Oid),
    Download(Oid),
}

#[derive(Deserialize)]
struct Batch {
    operation: String,
    objects: Vec<Named>,
}

#[derive(Deserialize)]
struct Named {
    oid: String,
    size: u64,
}

#[derive(Serialize)]
struct BatchResponse {
    transfer: &'static str,
    objects: Vec<Object>,
}

#[derive(Serialize)]
struct Object {
    oid: String,
    size: u64,
    authenticated: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    actions: BTreeMap<&'static str, Action>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Fault>,
}

#[derive(Serialize)]
struct Action {
    href: String,
    header: BTreeMap<&'static str, String>,
}

#[derive(Serialize)]
struct Fault {
    code: u16,
    message: String,
}

#[derive(Serialize)]
struct Refusal<'a> {
    message: &'a str,
}

/// The files of one app.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Files<'a> {
    pub(crate) app: &'a AppId,
    pub(crate) blobs: &'a Blobs,
    /// The largest file that is taken.
    pub(crate) limit: u64,
}

impl Files<'_> {
    /// Answers a client. `path` is that of the request.
    pub(crate) async fn answer(
        &self,
        request: LfsRequest,
        path: &str,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, ClientError> {
        match request {
            // Clients that hear this do not ask again.
            LfsRequest::Locks => Ok(json(
                StatusCode::NOT_IMPLEMENTED,
                &Refusal { message: "locking is not supported" },
            )),
            LfsRequest::Batch => {
                let bytes = to_bytes(body, MAX_BATCH).await.unwrap_or_default();
                let Ok(batch) = serde_json::from_slice::<Batch>(&bytes) else {
                    return Ok(refuse("invalid Git LFS batch request"));
                };
                self.batch(&batch, path, headers).await
            }
            LfsRequest::Upload(oid) => {
                let (checked, blob) =
                    (checked(body, oid.0.clone(), self.limit), oid.blob(self.app));
                match self.blobs.put(&blob, checked, &Version::Missing).await {
                    // A file that is there has the same contents.
                    Ok(_) => Ok(json(StatusCode::OK, &Refusal { message: "stored" })),
                    Err(error) => {
                        tracing::warn!(app = %self.app, %error, "cannot store a Git LFS object");
                        Ok(refuse(
                            "cannot store the object: the upload was interrupted, does not match its digest, or is too large",
                        ))
                    }
                }
            }
            LfsRequest::Download(oid) => match self.blobs.get(&oid.blob(self.app)).await? {
                Some((_, file)) => {
                    Ok(Response::new(Body::from_stream(file.into_stream(Some(SILENCE)))))
                }
                None => Ok(json(StatusCode::NOT_FOUND, &Refusal { message: "object not found" })),
            },
        }
    }

    async fn batch(
        &self,
        batch: &Batch,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Response, ClientError> {
        let is_upload = match batch.operation.as_str() {
            "upload" => true,
            "download" => false,
            _ => return Ok(refuse("unknown operation: expected upload or download")),
        };
        let mut objects = Vec::new();
        for Named { oid, size } in &batch.objects {
            let fault = |code, message: &str| Some(Fault { code, message: message.to_owned() });
            let exists = match Oid::parse(oid) {
                Some(oid) => Some(self.blobs.has(&oid.blob(self.app)).await?),
                None => None,
            };
            let error = match (exists, is_upload) {
                (None, _) => fault(422, "invalid object ID: expected a SHA-256 digest"),
                (Some(false), false) => fault(404, "object not found"),
                (Some(false), true) if *size > self.limit => fault(422, "the file is too large"),
                (Some(_), _) => None,
            };
            let name = if is_upload { "upload" } else { "download" };
            // What is there needs no upload.
            let is_needed = error.is_none() && exists != Some(is_upload);
            let action = is_needed.then(|| (name, action(oid, path, headers)));
            let actions = action.into_iter().collect();
            let (oid, size) = (oid.clone(), *size);
            objects.push(Object { oid, size, authenticated: true, actions, error });
        }
        Ok(json(StatusCode::OK, &BatchResponse { transfer: "basic", objects }))
    }

    /// Puts the files in the place of their pointers in the tree at `root`.
    pub(crate) async fn check_out(
        &self,
        root: &Path,
        pointers: &[PathBuf],
    ) -> Result<(), LfsError> {
        let mut missing = Vec::new();
        for path in pointers {
            let file = root.join(path);
            let Some(pointer) = Pointer::parse(&std::fs::read_to_string(&file)?) else { continue };
            match self.blobs.get(&pointer.oid.blob(self.app)).await? {
                Some((_, contents)) => write(&file, contents.into_stream(Some(SILENCE))).await?,
                None => missing.push(path.clone()),
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(LfsError::Missing(tree::listed(&missing))) }
    }
}

/// Why files are not in their place.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LfsError {
    #[error(
        "these Git LFS files were not uploaded: {0}. Install git-lfs, run git lfs push \
         --all flynn and push again"
    )]
    Missing(String),
    #[error("cannot fetch a Git LFS object from the blob store")]
    Blobs(#[from] ClientError),
    #[error("cannot write a Git LFS file")]
    Disk(#[from] io::Error),
}

async fn write(
    file: &Path,
    contents: impl Stream<Item = Result<bytes::Bytes, ClientError>>,
) -> Result<(), LfsError> {
    let mut contents = std::pin::pin!(contents);
    let mut file = tokio::fs::File::create(file).await?;
    while let Some(piece) = contents.try_next().await? {
        file.write_all(&piece).await?;
    }
    Ok(file.flush().await?)
}

/// Where a client sends a file to or gets it from: this server, as the client knows it, with the key that
/// it showed.
fn action(oid: &str, path: &str, headers: &HeaderMap) -> Action {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let scheme = text("x-forwarded-proto").unwrap_or("http");
    let host = text(HOST.as_str()).unwrap_or_default();
    let folder = path.trim_end_matches("/batch");
    let key = text(AUTHORIZATION.as_str()).map(|value| ("Authorization", value.to_owned()));
    Action { href: format!("{scheme}://{host}{folder}/{oid}"), header: key.into_iter().collect() }
}

/// An upload under way.
struct Upload {
    body: axum::body::BodyDataStream,
    digest: Sha256,
    oid: String,
    /// Bytes that may still come.
    left: u64,
}

impl Upload {
    /// The next bytes; an error at the end when they are not what their name says.
    async fn next(&mut self) -> io::Result<Option<bytes::Bytes>> {
        let Some(piece) = self.body.next().await else {
            let is_right = hex::encode(self.digest.finalize_reset()) == self.oid;
            let wrong = || io::Error::new(io::ErrorKind::InvalidData, "digest mismatch");
            return if is_right { Ok(None) } else { Err(wrong()) };
        };
        let piece = piece.map_err(io::Error::other)?;
        let left = self.left.checked_sub(piece.len() as u64);
        let too_large = || io::Error::new(io::ErrorKind::FileTooLarge, "the file is too large");
        self.left = left.ok_or_else(too_large)?;
        self.digest.update(&piece);
        Ok(Some(piece))
    }
}

/// A body that breaks off when it is not what its name says, so that it is not stored.
fn checked(
    body: Body,
    oid: String,
    limit: u64,
) -> impl Stream<Item = io::Result<bytes::Bytes>> + Send + 'static {
    let body = body.into_data_stream();
    let upload = Upload { body, digest: Sha256::new(), oid, left: limit };
    futures_util::stream::try_unfold(upload, async |mut upload| {
        Ok(upload.next().await?.map(|piece| (piece, upload)))
    })
}

fn refuse(message: &str) -> Response {
    json(StatusCode::UNPROCESSABLE_ENTITY, &Refusal { message })
}

fn json(status: StatusCode, value: &impl Serialize) -> Response {
    let mut response = Response::new(Body::from(serde_json::to_vec(value).unwrap_or_default()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_name_a_digest_and_a_size() {
        let oid = "ab".repeat(32);
        let text =
            format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize 12\n");
        let want = Pointer { oid: Oid(oid.clone()), size: 12 };
        assert_eq!(Pointer::parse(&text), Some(want));
        for odd in [text.replace("size", "length"), text.replace("ab", "../"), String::new()] {
            assert_eq!(Pointer::parse(&odd), None, "{odd}");
        }
    }
}
