//! Tests with real MariaDB servers on loopback.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod awkward;
mod dumps;
mod engine;
mod events;
mod moves;
mod newer;
mod reader;
mod resources;
mod revocation;
mod settings;
mod support;
mod swaps;
mod version;
