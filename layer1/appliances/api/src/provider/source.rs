//! What the controller requests from a provider to replace a database with a copy of one outside the cluster.

use std::fmt;
use std::net::IpAddr;

use kit_http::ApiError;
use serde::{Deserialize, Serialize};

const UNVERIFIED: &str = "unverified_server";

/// A database on a server that a user has named.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The name for TLS. The provider must not resolve it.
    pub host: String,
    /// The only address that the provider may connect to. It has passed the egress filter.
    pub address: IpAddr,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: String,
    /// The value of libpq's `sslmode` in the URL. The provider may use a stricter one.
    pub ssl_mode: String,
    /// The value of libpq's `channel_binding`.
    pub channel_binding: String,
    /// The server that gets the password although it cannot be verified, as an [`unverified`](Self::unverified) error names it.
    #[serde(default)]
    pub accepted_server: Option<String>,
}

impl Source {
    /// The refusal to send the password to a server. `server` is its certificate's fingerprint, or its address without TLS.
    pub fn unverified(problem: &str, server: &str) -> ApiError {
        ApiError::validation_plain(problem).with_detail(serde_json::json!({ UNVERIFIED: server }))
    }

    /// The server that an [`unverified`](Self::unverified) error names.
    pub fn unverified_server(error: &ApiError) -> Option<&str> {
        error.detail.as_ref()?.get(UNVERIFIED)?.as_str()
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("host", &self.host).finish_non_exhaustive()
    }
}

/// The response to `POST URL/source/inspect`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceInfo {
    /// The size on disk.
    pub bytes: u64,
    /// The server's major version.
    pub version: u32,
}

/// The body of `POST URL/source/copy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCopy {
    pub source: Source,
    /// It is stored with the copy, so that a caller who has lost the response can learn the result.
    pub key: String,
}
