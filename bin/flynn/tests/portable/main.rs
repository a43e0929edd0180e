//! Tests of the real executable that run on Linux, macOS and Windows, against a fake cluster in this process.
//!
//! `FLYNN_TEST_CLIENT` names another executable to test. Only the modules `git` and `signals` need another program.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod cluster;
mod config;
mod git;
mod jobs;
#[cfg(unix)]
mod signals;
mod user;
