//! Types of the routes' API: [`Route`] and [`Certificate`] as the controller stores and streams them,
//! [`Event`], [`Backend`] and [`DemandReport`] as routers report them, and the error messages for invalid routes.
//!
//! Matching is in the crate `routes`, sockets are in `router`, and storage is in the controller.
#![forbid(unsafe_code)]

mod certificate;
mod counters;
mod demand;
mod domain;
mod event;
mod file_format;
mod load;
mod maintenance;
mod managed;
mod network;
mod rate_limit;
mod refusal;
mod route;
mod settings;
mod time;

pub use certificate::{Certificate, CertificateId, CertificateProblem, PrivateKeyPem};
pub use counters::{
    LATENCY_BOUNDS_MICROS, LATENCY_BUCKETS, RequestCounts, RouteCounters, RouterCounters,
    STATUS_CLASSES,
};
pub use demand::{DEMAND_INTERVAL, DemandReport, DemandStream, ServiceDemand};
pub use domain::{DomainName, DomainProblem};
pub use event::{Backend, Event, EventKind, UnknownEventKind};
pub use file_format::UnsupportedFormat;
pub use load::JobLoad;
pub use maintenance::Maintenance;
pub use managed::{AcmeChallenge, ManagedCertificate};
pub use network::{Network, ParseNetworkError};
pub use rate_limit::RateLimit;
pub use refusal::{RouteBodyError, RouteRefusal, TYPE_FIELD, TYPE_MESSAGE};
pub use route::{ParseRouteKindError, Route, RouteKind, TCP_PORTS, WARNING_HEADER, normal_path};
pub use settings::{BasicUser, HttpSettings, OtherRoutes};
pub use time::zero_time;

/// How many former domains a cluster can keep. Each has variables such as `FORMER_DOMAIN_1`.
pub const MAX_FORMER_DOMAINS: usize = 8;
