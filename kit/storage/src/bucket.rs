//! A bucket of S3-compatible storage. The account is in the variables that other programs use for it.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::Method;
use http::header::ETAG;
use kit_http::{Client, Request, Response};
use rusty_s3::actions::{CompleteMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};

use crate::{StorageError, file_error};

/// How long a signed address is good for.
const SIGNED_FOR: Duration = Duration::from_secs(3600);
/// How long one request may take: a part of a backup over a slow line.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a download may make no progress.
const SILENCE: Duration = Duration::from_secs(120);
/// How often a part is sent: connections over the Internet break.
const ATTEMPTS: u32 = 4;
/// Bytes of a part. Storage takes 10,000 parts, so those of large backups are larger.
const PART: u64 = 16 << 20;
const MAX_PARTS: u64 = 9_000;

/// The variables of the account, as `aws` and others have them.
const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
const ENDPOINT: &str = "AWS_ENDPOINT_URL";

/// All variables that describe the account of a bucket.
pub const BUCKET_VARIABLES: [&str; 5] = [KEY, SECRET, TOKEN, REGION, ENDPOINT];

/// A prefix in a bucket, with the account for it.
#[derive(Debug)]
pub struct Bucket {
    bucket: rusty_s3::Bucket,
    account: Credentials,
    /// What all names begin with: nothing, or a folder with its slash.
    prefix: String,
    http: Client,
}

impl Bucket {
    /// The bucket of `s3://BUCKET/PREFIX`, without its scheme.
    pub(super) fn new(
        place: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, StorageError> {
        let needed = |name| {
            variable(name)
                .ok_or_else(|| StorageError::Missing { variable: name, place: place.into() })
        };
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        let prefix = prefix.trim_matches('/');
        let region = variable(REGION).unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = variable(ENDPOINT);
        // Other storage has no names in DNS for its buckets.
        let style = if endpoint.is_some() { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let mut http = Client::builder(&endpoint).request_timeout(TIMEOUT);
        if endpoint.starts_with("https:") {
            let bundle = variable("SSL_CERT_FILE");
            let roots = kit_tls::system_roots(bundle.as_deref().map(Path::new))?;
            http = http.tls(kit_tls::client_config(roots));
        }
        let wrong = || StorageError::NoBucket { place: place.into(), endpoint: endpoint.clone() };
        let http = http.build().map_err(|_| wrong())?;
        let endpoint = endpoint.parse().map_err(|_| wrong())?;
        let bucket = rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region);
        let (key, secret) = (needed(KEY)?, needed(SECRET)?);
        let account = match variable(TOKEN) {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { bucket: bucket.map_err(|_| wrong())?, account, prefix, http })
    }

    /// Stores a file. Its name is there once all of it is.
    pub(super) async fn store(&self, name: &str, file: &Path) -> Result<(), StorageError> {
        let object = self.prefix.clone() + name;
        let begin = self.bucket.create_multipart_upload(Some(&self.account), &object);
        let answer = self.send(&begin, Bytes::new()).await?;
        // The element around it is not the same in all storage.
        let begun = text(answer).await?;
        let upload = between(&begun, "<UploadId>", "</UploadId>");
        let upload = upload.ok_or_else(|| unreadable("it has no UploadId"))?;
        let stored = self.parts(&object, upload, file).await;
        if stored.is_err() {
            // Otherwise the parts stay and are paid for. The first error is the one to tell.
            let abort = self.bucket.abort_multipart_upload(Some(&self.account), &object, upload);
            drop(self.send(&abort, Bytes::new()).await);
        }
        stored
    }

    async fn parts(&self, object: &str, upload: &str, file: &Path) -> Result<(), StorageError> {
        let failed = || file_error("read", file);
        let mut file = File::open(file).map_err(failed())?;
        let size = file.metadata().map_err(failed())?.len();
        let part = PART.max(size.div_ceil(MAX_PARTS));
        let mut tags = Vec::new();
        for number in 1..=u16::try_from(size.div_ceil(part).max(1)).unwrap_or(u16::MAX) {
            let mut content = Vec::new();
            (&mut file).take(part).read_to_end(&mut content).map_err(failed())?;
            tags.push(self.part(object, upload, number, content.into()).await?);
        }
        let tags = tags.iter().map(String::as_str).collect::<Vec<_>>().into_iter();
        let account = Some(&self.account);
        let end = CompleteMultipartUpload::new(&self.bucket, account, object, upload, tags);
        let answer = self.send(&end, end.clone().body()).await?;
        // Storage may answer 200 first and fail then.
        let said = text(answer).await?;
        if said.contains("<ETag>") && !said.contains("<Error") {
            return Ok(());
        }
        Err(unreadable(between(&said, "<Message>", "</Message>").unwrap_or("the file has no ETag")))
    }

    /// Sends one part; gives its tag.
    async fn part(
        &self,
        object: &str,
        upload: &str,
        number: u16,
        content: Bytes,
    ) -> Result<String, StorageError> {
        let action = self.bucket.upload_part(Some(&self.account), object, number, upload);
        let mut attempt = 1;
        loop {
            match self.send(&action, content.clone()).await {
                Ok(answer) => {
                    let tag = answer.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
                    let none = || unreadable("a part has no ETag");
                    return tag.map(str::to_owned).ok_or_else(none);
                }
                Err(failure) if attempt == ATTEMPTS => return Err(failure),
                Err(_) => attempt += 1,
            }
        }
    }

    pub(super) async fn fetch(&self, name: &str, path: &Path) -> Result<(), StorageError> {
        let object = self.prefix.clone() + name;
        let get = self.bucket.get_object(Some(&self.account), &object);
        let answer = self.send(&get, Bytes::new()).await?;
        let mut file = File::create(path).map_err(file_error("write", path))?;
        let mut pieces = std::pin::pin!(answer.into_stream(Some(SILENCE)));
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| unreachable(&error))?;
            file.write_all(&piece).map_err(file_error("write", path))?;
        }
        Ok(())
    }

    /// Names and sizes of what is stored directly below the prefix.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>, StorageError> {
        let (mut found, mut next) = (Vec::new(), None::<String>);
        loop {
            let mut list = self.bucket.list_objects_v2(Some(&self.account));
            list.with_prefix(self.prefix.as_str());
            list.with_delimiter("/");
            if let Some(token) = next.take() {
                list.with_continuation_token(token);
            }
            let answer = text(self.send(&list, Bytes::new()).await?).await?;
            let page = ListObjectsV2::parse_response(&answer).map_err(unreadable)?;
            found.extend(page.contents.into_iter().filter_map(|object| {
                let name = object.key.strip_prefix(&self.prefix)?.to_owned();
                Some((name, object.size.unwrap_or(0)))
            }));
            next = page.next_continuation_token;
            if next.is_none() {
                return Ok(found);
            }
        }
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StorageError> {
        let object = self.prefix.clone() + name;
        let delete = self.bucket.delete_object(Some(&self.account), &object);
        self.send(&delete, Bytes::new()).await.map(drop)
    }

    async fn send<'a, A: S3Action<'a>>(
        &self,
        action: &A,
        body: impl Into<Bytes>,
    ) -> Result<Response, StorageError> {
        let url = action.sign(SIGNED_FOR);
        let method = match A::METHOD {
            rusty_s3::Method::Head => Method::HEAD,
            rusty_s3::Method::Get => Method::GET,
            rusty_s3::Method::Post => Method::POST,
            rusty_s3::Method::Put => Method::PUT,
            rusty_s3::Method::Delete => Method::DELETE,
        };
        let request = Request::new(method, url.as_str()).body(body);
        let answer = self.http.send_raw(request).await.map_err(|error| unreachable(&error))?;
        if answer.status().is_success() {
            return Ok(answer);
        }
        let status = answer.status();
        let said = text(answer).await.unwrap_or_default();
        let reason = between(&said, "<Message>", "</Message>").unwrap_or_default();
        Err(StorageError::Refused { status, reason: reason.to_owned() })
    }
}

/// The address is signed, so it must not be shown.
fn unreachable(error: &kit_http::ClientError) -> StorageError {
    let cause =
        std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let cause = cause.last().map(ToString::to_string).unwrap_or_default();
    StorageError::Unreachable(cause)
}

fn unreadable(error: impl std::fmt::Display) -> StorageError {
    StorageError::Unreadable(error.to_string())
}

async fn text(answer: Response) -> Result<String, StorageError> {
    let bytes = answer.bytes().await.map_err(|error| unreachable(&error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn between<'a>(text: &'a str, begin: &str, end: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(begin)?;
    rest.split_once(end).map(|(found, _)| found)
}

#[cfg(test)]
mod tests;
