//! The router: HTTP(S), WebSocket, TCP and UDP load balancer in front of every app.
//!
//! It serves the saved routes at once and makes no calls to other components during a request: a
//! [`RouteSource`] and a [`BackendSource`] deliver changes in the background. Health checks are discoverd's
//! task. There is no caching.
//!
//! [`start`] creates everything; `core` builds the table from the sources; `worker` owns the connections of
//! one thread; `http` answers requests; `tcp` and `udp` serve the routes with ports of their own.
#![deny(unsafe_code)]

mod admission;
mod api;
mod app_log;
mod backend_stream;
mod callers;
mod certificates;
mod client_network;
mod config;
mod connection;
mod core;
mod counters;
mod demand;
mod disk;
mod events;
mod health;
mod http;
mod limits;
mod listen;
mod memory;
#[cfg(test)]
mod old_formats;
mod outage;
mod pool;
mod proxy_protocol;
mod server;
mod service;
mod signal;
mod small_writes;
mod source;
mod steering;
mod sticky;
mod streams;
mod table;
mod takeover;
mod tcp;
mod tunnel;
mod udp;
mod worker;

pub use config::{Config, ConfigError, KeyPairPem};
pub use limits::Limits;
pub use router_api::{Network, ParseNetworkError};
pub use server::{Deps, FromEnvError, StartError, start};
pub use source::{
    BackendSource, ControllerRoutes, Discovery, Expectation, Following, Instance, Instances,
    LostJob, Registration, RouteSource, RouteUpdate, SourceError,
};
pub use sticky::CookieKey;
