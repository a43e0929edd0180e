//! The registry between clients as they are and a controller and a blob store that are made for the test.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod collection;
mod controller;
mod image;
mod old_clients;
mod ownership;
mod pulls;
mod pushes;
mod refusals;
mod store;
mod world;
