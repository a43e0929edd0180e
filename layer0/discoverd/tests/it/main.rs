//! One or several servers in this process, over real sockets.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod dns;
mod durability;
mod endpoints;
mod etcd;
mod expiry;
mod golden;
mod groups;
mod joining;
mod linearizability;
mod members;
mod partitions;
mod rebuild;
mod simulated_disk;
mod support;
mod teams;
mod test_cluster;
mod watch;
