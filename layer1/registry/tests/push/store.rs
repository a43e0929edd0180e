//! An in-memory fake of the blob store.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, IF_NONE_MATCH, LAST_MODIFIED, RANGE};
use axum::http::{Method, Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;

#[derive(Clone, Debug, Default)]
pub(crate) struct Files(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    files: BTreeMap<String, (String, Bytes)>,
    stored: Vec<String>,
    is_old: bool,
    have_builds_ended: bool,
    /// Requests whose method and URL begin with this text wait.
    held: Option<String>,
    waiting: usize,
}

impl Files {
    pub(crate) fn router(&self) -> Router {
        Router::new().fallback(answer).with_state(self.clone())
    }

    /// The names with this prefix, without the prefix.
    pub(crate) fn below(&self, dir: &str) -> Vec<String> {
        let inner = self.lock();
        let names = inner.files.keys().filter_map(|name| name.strip_prefix(dir));
        names.map(str::to_owned).collect()
    }

    /// How often files with this in their name were stored.
    pub(crate) fn stored(&self, part: &str) -> usize {
        self.lock().stored.iter().filter(|name| name.contains(part)).count()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Bytes> {
        self.lock().files.get(name).map(|(_, bytes)| bytes.clone())
    }

    /// Makes all files appear older than the grace period.
    pub(crate) fn grow_old(&self) {
        self.lock().is_old = true;
    }

    /// Makes the requests that begin with `METHOD URL` wait, until this is called with `None`.
    pub(crate) fn hold(&self, requests: Option<&str>) {
        self.lock().held = requests.map(str::to_owned);
    }

    pub(crate) fn has_held_a_request(&self) -> bool {
        self.lock().waiting > 0
    }

    pub(crate) fn end_builds(&self) {
        self.lock().have_builds_ended = true;
    }

    pub(crate) fn put(&self, name: &str, bytes: Vec<u8>) {
        self.lock().files.insert(name.to_owned(), ("text/plain".to_owned(), bytes.into()));
    }

    pub(crate) fn remove(&self, name: &str) {
        self.lock().files.remove(name);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

async fn answer(State(files): State<Files>, request: Request<Body>) -> Response {
    let (parts, body) = request.into_parts();
    let line = format!("{} {}", parts.method, parts.uri);
    while files.lock().held.as_ref().is_some_and(|held| line.starts_with(held)) {
        files.lock().waiting += 1;
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let name = parts.uri.path().to_owned();
    let query = parts.uri.query().map(|query| query.replace('+', " "));
    let dir = query.as_deref().and_then(|query| query.strip_prefix("dir="));
    if name.starts_with("/builds/") && files.lock().have_builds_ended {
        return StatusCode::GONE.into_response();
    }
    match (parts.method, dir) {
        (Method::GET, Some(dir)) => {
            let below = files.below(&format!("{dir}/"));
            let mut names: Vec<_> = below
                .iter()
                .map(|rest| match rest.split_once('/') {
                    Some((first, _)) => format!("{dir}/{first}/"),
                    None => format!("{dir}/{rest}"),
                })
                .collect();
            names.dedup();
            axum::Json(names).into_response()
        }
        (Method::DELETE, Some(dir)) => {
            files.lock().files.retain(|name, _| !name.starts_with(&format!("{dir}/")));
            StatusCode::OK.into_response()
        }
        (Method::DELETE, None) => {
            files.remove(&name);
            StatusCode::OK.into_response()
        }
        (Method::PUT, None) => {
            let Ok(bytes) = to_bytes(body, 1 << 30).await else {
                return StatusCode::BAD_REQUEST.into_response();
            };
            let mut inner = files.lock();
            if parts.headers.contains_key(IF_NONE_MATCH) && inner.files.contains_key(&name) {
                return StatusCode::PRECONDITION_FAILED.into_response();
            }
            let kind = parts.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
            inner.files.insert(name.clone(), (kind.unwrap_or_default().to_owned(), bytes));
            inner.stored.push(name);
            StatusCode::OK.into_response()
        }
        (Method::GET | Method::HEAD, None) => {
            let Some((kind, bytes)) = files.lock().files.get(&name).cloned() else {
                return (StatusCode::NOT_FOUND, "NotFound\n").into_response();
            };
            let seconds = if files.lock().is_old { 0 } else { 4_000_000_000 };
            let stored = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            let stored = httpdate::fmt_http_date(stored);
            let headers = [(CONTENT_TYPE, kind), (LAST_MODIFIED, stored)];
            match parts.headers.get(RANGE).and_then(|range| first_byte(range.to_str().ok()?)) {
                Some(first) => {
                    (StatusCode::PARTIAL_CONTENT, headers, bytes.slice(first..)).into_response()
                }
                None => (headers, bytes).into_response(),
            }
        }
        _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
    }
}

/// Parses `bytes=5-`, the only form that the tests use.
fn first_byte(range: &str) -> Option<usize> {
    range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()
}
