//! Tests of the registry's HTTP API, with a fake controller and blob store.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod access;
mod collection;
mod controller;
mod errors;
mod image;
mod ownership;
mod pulls;
mod pushes;
mod store;
mod world;
