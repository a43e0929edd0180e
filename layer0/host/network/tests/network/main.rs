//! The host's network on a real kernel: every test lives in network and mount namespaces of its own
//! and needs root; nothing touches the namespaces the test was started in.
#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod across;
mod coexistence;
mod confinement;
mod databases;
mod fastpath;
mod floating_ip;
mod life_cycle;
mod lost_peers;
mod reachability;
mod short_names;
mod sources;
mod teams;
mod wireguard;
mod world;
