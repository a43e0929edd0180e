//! The registry's client of the blob store.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_NONE_MATCH, LAST_MODIFIED, RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use kit_http::{Client, ClientError, Request, Response};
use kit_ids::ArtifactId;
use kit_oci::MAX_DOCUMENT;
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

/// How long one file may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long the blob store may send no data.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_SIZE: usize = 256 << 10;

/// A client of the blob store. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    http: Client,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) media_type: String,
    pub(crate) bytes: Bytes,
}

/// What a new file may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replace {
    Anything,
    Nothing,
}

impl Store {
    pub(crate) fn new(http: Client) -> Self {
        Self { http }
    }

    /// A file's length, if there is one.
    pub(crate) async fn size(&self, name: &str) -> Result<Option<u64>, ClientError> {
        let headers = self.head(name).await?;
        let length = headers.as_ref().and_then(|headers| headers.get(CONTENT_LENGTH));
        Ok(length.and_then(|length| length.to_str().ok()?.parse().ok()))
    }

    /// The time since a file was stored, or `None` if it does not exist.
    pub(crate) async fn age(&self, name: &str) -> Result<Option<Duration>, ClientError> {
        let Some(headers) = self.head(name).await? else { return Ok(None) };
        let stored = headers.get(LAST_MODIFIED).and_then(|date| date.to_str().ok());
        let stored = stored.and_then(|date| httpdate::parse_http_date(date).ok());
        // A file with an invalid or future date counts as new.
        Ok(Some(stored.and_then(|date| date.elapsed().ok()).unwrap_or_default()))
    }

    /// Whether the token of this build has been revoked.
    pub(crate) async fn has_build_ended(&self, build: &ArtifactId) -> Result<bool, ClientError> {
        let request = Request::new(Method::HEAD, &format!("/builds/{build}"));
        let response = self.http.send_raw(request).await?;
        match response.status() {
            StatusCode::GONE => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => response.checked().await.map(|_| false),
        }
    }

    async fn head(&self, name: &str) -> Result<Option<HeaderMap>, ClientError> {
        let response = self.http.send_raw(Request::new(Method::HEAD, name)).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(Some(response.checked().await?.headers().clone()))
    }

    /// Streams a file or a range of it.
    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<&HeaderValue>,
    ) -> Result<Option<Response>, ClientError> {
        let mut request = Request::get(name);
        if let Some(range) = range.and_then(|range| range.to_str().ok()) {
            request = request.header(RANGE, range)?;
        }
        let response = self.http.send_raw(request).await?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::RANGE_NOT_SATISFIABLE => Ok(Some(response)),
            _ => response.checked().await.map(Some),
        }
    }

    /// Reads a small file into memory.
    pub(crate) async fn read(&self, name: &str) -> Result<Option<Text>, ClientError> {
        let Some(response) = self.get(name, None).await? else { return Ok(None) };
        let media_type = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let media_type = media_type.unwrap_or_default().to_owned();
        let bytes = response.bytes().await?;
        if bytes.len() > MAX_DOCUMENT {
            return Err(ClientError::TooLarge { url: name.to_owned(), limit: MAX_DOCUMENT });
        }
        Ok(Some(Text { media_type, bytes }))
    }

    /// Downloads a file. Returns whether it exists.
    pub(crate) async fn fetch(
        &self,
        name: &str,
        to: &mut tokio::fs::File,
    ) -> Result<bool, FetchError> {
        let Some(response) = self.get(name, None).await? else { return Ok(false) };
        let mut chunks = std::pin::pin!(response.into_stream(Some(IDLE_TIMEOUT)));
        while let Some(chunk) = chunks.next().await {
            to.write_all(&chunk?).await?;
        }
        to.flush().await?;
        Ok(true)
    }

    pub(crate) async fn put(
        &self,
        name: &str,
        media_type: &str,
        bytes: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        let request = Request::new(Method::PUT, name).header(CONTENT_TYPE, media_type)?;
        self.http.send(request.body(bytes)).await.map(drop)
    }

    /// Uploads a local file. Returns `false` if it exists and may not be replaced.
    pub(crate) async fn put_file(
        &self,
        name: &str,
        file: &Path,
        replace: Replace,
    ) -> Result<bool, ClientError> {
        let opened = stream::once(tokio::fs::File::open(file.to_owned()));
        let chunks =
            opened.map_ok(|file| ReaderStream::with_capacity(file, CHUNK_SIZE)).try_flatten();
        let mut request = Request::new(Method::PUT, name)
            .header(CONTENT_TYPE, "application/octet-stream")?
            .body_stream(chunks)
            .timeout(TRANSFER_TIMEOUT);
        if replace == Replace::Nothing {
            request = request.header(IF_NONE_MATCH, "*")?;
        }
        let response = self.http.send_raw(request).await?;
        if response.status() == StatusCode::PRECONDITION_FAILED {
            return Ok(false);
        }
        response.checked().await.map(|_| true)
    }

    /// Deletes a file if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), ClientError> {
        self.http.delete(name).await
    }

    /// Deletes everything below a directory.
    pub(crate) async fn delete_directory(&self, name: &str) -> Result<(), ClientError> {
        self.http.delete(&format!("/?dir={name}")).await
    }

    /// Lists a directory. Names of subdirectories end with a slash.
    pub(crate) async fn list(&self, dir: &str) -> Result<Vec<String>, ClientError> {
        let names: Vec<String> = self.http.get_json(&format!("/?dir={dir}")).await?;
        let last = |name: &String| {
            let rest = name.strip_prefix(dir).unwrap_or(name);
            rest.trim_start_matches('/').to_owned()
        };
        Ok(names.iter().map(last).collect())
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("the request to the blob store failed")]
    Store(#[from] ClientError),
    #[error("cannot write the file to local disk")]
    Disk(#[from] std::io::Error),
}
