//! What a request asks for, and what a refusal looks like. The order in which things are checked is
//! `server`'s.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use controller_api::Action;

use crate::lfs;

/// The two services of git.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    UploadPack,
    ReceivePack,
}

impl Service {
    /// The name on the wire.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::UploadPack => "git-upload-pack",
            Self::ReceivePack => "git-receive-pack",
        }
    }

    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::UploadPack => "upload-pack",
            Self::ReceivePack => "receive-pack",
        }
    }

    fn of(name: &str) -> Option<Self> {
        [Self::UploadPack, Self::ReceivePack].into_iter().find(|service| service.name() == name)
    }
}

/// What a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// The refs; none when the service is not one of ours.
    Advertisement(Option<Service>),
    Rpc(Service),
    /// A large file of the repository, or where it is.
    Lfs(lfs::LfsRequest),
}

impl Operation {
    /// What the controller must allow.
    pub(crate) fn action(&self) -> Action {
        match self {
            Self::Advertisement(Some(Service::ReceivePack))
            | Self::Rpc(Service::ReceivePack)
            | Self::Lfs(lfs::LfsRequest::Upload(_) | lfs::LfsRequest::Locks) => Action::Push,
            Self::Advertisement(_) | Self::Rpc(_) | Self::Lfs(_) => Action::Pull,
        }
    }

    /// Whether the response is a part of the repository, which may take long to send.
    pub(crate) fn is_download(&self) -> bool {
        matches!(self, Self::Rpc(Service::UploadPack) | Self::Lfs(lfs::LfsRequest::Download(_)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GitRequest {
    /// The app's name or id.
    pub(crate) app: String,
    pub(crate) operation: Operation,
}

impl GitRequest {
    /// Reads method, path and query; none for what git never asks.
    pub(crate) fn parse(method: &Method, path: &str, query: &str) -> Option<Self> {
        let rest = path.strip_prefix('/')?;
        let (app, what) = rest.split_once('/')?;
        let operation = match (method, what) {
            (&Method::GET, "info/refs") => Operation::Advertisement(service(query)),
            (method, what) if what.starts_with(LFS) => Operation::Lfs(lfs_request(method, what)?),
            (&Method::POST, what) => Operation::Rpc(Service::of(what)?),
            _ => return None,
        };
        let app = app.strip_suffix(".git").unwrap_or(app);
        is_name(app).then(|| Self { app: app.to_owned(), operation })
    }
}

/// Where clients of Git LFS look for its server.
const LFS: &str = "info/lfs/";

fn lfs_request(method: &Method, path: &str) -> Option<lfs::LfsRequest> {
    let what = path.strip_prefix(LFS)?;
    match (method, what) {
        (&Method::POST, "objects/batch") => Some(lfs::LfsRequest::Batch),
        (&Method::POST, "locks/verify") => Some(lfs::LfsRequest::Locks),
        (&Method::PUT, _) => {
            lfs::Oid::parse(what.strip_prefix("objects/")?).map(lfs::LfsRequest::Upload)
        }
        (&Method::GET, _) => {
            lfs::Oid::parse(what.strip_prefix("objects/")?).map(lfs::LfsRequest::Download)
        }
        _ => None,
    }
}

fn service(query: &str) -> Option<Service> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.filter(|(key, _)| *key == "service").find_map(|(_, name)| Service::of(name))
}

/// `^[a-z\d]+(-[a-z\d]+)*$`
fn is_name(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.split('-').all(|part| !part.is_empty() && part.bytes().all(plain))
}

/// Why a request is not answered as asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Unauthorized,
    Forbidden,
    /// The message for a request without TLS.
    PlainHttp(String),
    /// The controller's message for a role that is too weak.
    Role(String),
    UnknownApp,
    RenamedApp,
    DumbProtocol,
    NotGzip,
    Busy,
    /// The blob store's message for a repository that it cannot read.
    Storage(String),
    Internal,
}

impl Refusal {
    pub(crate) fn text(self) -> String {
        self.status_and_text().1
    }

    fn status_and_text(self) -> (StatusCode, String) {
        let (status, text) = match self {
            Self::Unauthorized => (
                StatusCode::UNAUTHORIZED,
                "Authentication required\nRun `flynn login`, or use a token as the password\n",
            ),
            Self::PlainHttp(message) | Self::Role(message) => {
                return (StatusCode::FORBIDDEN, message + "\n");
            }
            Self::Storage(message) => return (StatusCode::SERVICE_UNAVAILABLE, message + "\n"),
            Self::Forbidden => (StatusCode::FORBIDDEN, "Forbidden\n"),
            Self::UnknownApp => (StatusCode::NOT_FOUND, "unknown app\n"),
            Self::RenamedApp => (
                StatusCode::NOT_FOUND,
                "this app was renamed: `flynn info` shows its new name, and `flynn -a NAME remote add` updates the remote\n",
            ),
            Self::DumbProtocol => (StatusCode::NOT_FOUND, "Not Found\n"),
            Self::NotGzip => (StatusCode::BAD_REQUEST, "the request body is not valid gzip\n"),
            Self::Busy => (
                StatusCode::SERVICE_UNAVAILABLE,
                "another push to this app is in progress, or the server is busy: try again\n",
            ),
            Self::Internal => (
                StatusCode::INTERNAL_SERVER_ERROR,
                "Internal server error\nA platform component may be restarting: try again\n",
            ),
        };
        (status, text.to_owned())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, text) = self.status_and_text();
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_asks_in_three_ways_and_nobody_else_is_answered() {
        let refs = |service| Some(Operation::Advertisement(service));
        let receive = Some(Service::ReceivePack);
        for (method, path, query, want) in [
            (Method::GET, "/app.git/info/refs", "service=git-receive-pack", refs(receive)),
            (Method::GET, "/app/info/refs", "a=b&service=git-receive-pack", refs(receive)),
            (Method::GET, "/app.git/info/refs", "", refs(None)),
            (Method::GET, "/app.git/info/refs", "service=git-archive", refs(None)),
            (
                Method::POST,
                "/a-1.git/git-upload-pack",
                "",
                Some(Operation::Rpc(Service::UploadPack)),
            ),
            (
                Method::POST,
                "/app.git/info/lfs/objects/batch",
                "",
                Some(Operation::Lfs(lfs::LfsRequest::Batch)),
            ),
            (Method::GET, "/app.git/info/lfs/objects/batch", "", None),
            (Method::PUT, "/app.git/info/lfs/objects/../x", "", None),
            (Method::POST, "/app.git/info/refs", "", None),
            (Method::GET, "/app.git/git-upload-pack", "", None),
            (Method::GET, "/app.git/HEAD", "", None),
            (Method::GET, "/info/refs", "", None),
            (Method::GET, "/App.git/info/refs", "", None),
            (Method::GET, "/a--b.git/info/refs", "", None),
            (Method::GET, "/../x.git/info/refs", "", None),
            (Method::GET, "/", "", None),
        ] {
            let request = GitRequest::parse(&method, path, query);
            assert_eq!(request.map(|request| request.operation), want, "{method} {path}");
        }
        let id = "/0f0e0d0c-1111-4222-8333-abcdefabcdef.git/info/refs";
        assert!(GitRequest::parse(&Method::GET, id, "").is_some());
    }
}
