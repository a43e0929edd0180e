//! Wire types of discoverd and its typed client.
//!
//! The server and all clients share these types of requests, answers, event streams and the
//! notification to a host.
#![forbid(unsafe_code)]

mod client;
mod event;
mod failback;
mod heartbeat;
mod instance;
mod leaders;
mod lenient;
mod membership;
mod resolver;
mod servers;
mod service;
mod store;
mod watch;

pub use client::{Client, DiscoverdError};
pub use event::{Event, EventKind};
pub use failback::until_caught_up;
pub use heartbeat::Heartbeat;
pub use instance::{Instance, InstanceError, InstanceId, instance_id};
pub use leaders::Leaders;
pub use membership::{
    DeploymentState, DiscoverdConfig, LastIndex, RaftLeader, RaftMember, Rebuild, ServiceDeployment,
};
pub use resolver::DiscoverdResolver;
pub use servers::Servers;
pub use service::{
    JsonText, LeaderChange, LeaderType, ServiceConfig, ServiceMeta, ServiceName, ServiceNameError,
};
pub use store::{
    ExternalStore, STORE_CLUSTER_VARIABLE, STORE_HEAD_KEY, STORE_VARIABLE, StoreProblem,
    StoreProblemKind,
};
pub use watch::Watch;

/// The response header with the index of the last change that the server has applied.
pub const INDEX_HEADER: http::HeaderName = http::HeaderName::from_static("discoverd-index");
/// The response header with the seconds since the server was last known to be up to date, or `unknown`. The leader omits it.
pub const AGE_HEADER: http::HeaderName = http::HeaderName::from_static("discoverd-age");
