//! The HTTP conventions of all Flynn services: errors, JSON, event streams, upgrades, status, a
//! server and a client. Routes are plain axum.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod client;
mod component;
mod error;
mod json;
mod keepalive;
mod object;
mod router;
pub mod routing;
mod server;
pub mod sse;
mod sse_reader;
mod status;
mod upgrade;

pub use client::{
    Client, ClientBuilder, ClientError, EventStream, KeySource, PROXY_VARIABLES, Proxy, Request,
    Resolve, Resolved, Response, ServerCheck,
};
pub use component::encode_component;
pub use error::{ApiError, ErrorCode, NOT_FOUND_HEADER, NOT_FOUND_KIND_HEADER};
pub use json::{AnyJson, BodyLimit, DEFAULT_BODY_LIMIT, Json, Query, null_as_default};
pub use router::{RequestId, finish, not_found};
#[cfg(unix)]
pub use server::serve_unix;
pub use server::{ServeOptions, serve, serve_connection, serve_with};
pub use sse::wants_sse;
pub use sse_reader::{SseError, SseItem, SseParser};
pub use status::{Health, STATUS_PATH, Status, StatusBody, status_response, status_router};
pub use upgrade::{Upgraded, Upgrading, accept_upgrade};

/// Ignores the JSON of a response: the type argument for calls whose result is not needed.
pub use serde::de::IgnoredAny as Ignored;
