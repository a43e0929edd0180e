//! Service discovery: an HTTP API with event streams, a DNS server, and a member of a replicated
//! log.
//!
//! Requests arrive in [`http`](self) or [`dns`](self). Reads are answered from the local
//! [`state`](self). Writes go through [`replica`](self) to the log, which is in [`raft`](self) or
//! [`etcd`](self), and from there to the state. `discoverd-registry` alone decides about services,
//! instances and leaders.
#![forbid(unsafe_code)]

mod announce;
mod callers;
mod config;
mod departures;
mod disk_recovery;
mod dns;
mod etcd;
mod expiry;
mod http;
mod hub;
mod listener;
mod raft;
mod replica;
mod server;
mod state;
mod wire;

pub use config::{ClusterDomain, Config, DnsConfig};
pub use discoverd_registry::LeaseConfig;
pub use dns::MAX_DNS_SOCKETS;
pub use etcd::EtcdConfig;
pub use listener::MAX_CONNECTIONS;
pub use raft::{Dial, Direct, RaftError, RaftTiming, StoreError};
pub use server::{Backends, Deps, Disk, StartError, StoreHandle, start, start_with};
