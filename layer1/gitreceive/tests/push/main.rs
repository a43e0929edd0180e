//! Pushes with the real git against a real server, controller and blob store played by fakes.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod access;
mod app_json;
mod blobs;
mod builds;
mod compose;
mod contents;
mod controller;
mod defaults;
mod dockerfiles;
mod endings;
mod frameworks;
mod http;
mod large;
mod lfs;
mod pushes;
mod records;
mod refusals;
mod releases;
mod ssh;
mod world;
