//! Tests with real servers: a single one, the promises of the engine, and a cluster of three.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod access;
mod activity;
mod awkward;
mod backup;
mod cluster;
mod dumps;
mod engine;
mod full_disk;
mod load;
mod long_queries;
mod lost_host;
mod moves;
mod privileges;
mod replicas;
mod restore;
mod revocation;
mod server;
mod settings;
mod single_server;
mod source;
mod streams;
mod support;
mod team_server;
mod template;
