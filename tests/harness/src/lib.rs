//! Sandboxes, test hosts, system images, and the checks of the repository's own rules.
//!
//! The program is `flynn-dev`; the cluster tests use the library. Nothing here runs on a real host.

pub mod capture;
pub mod checks;
mod clock;
pub mod cluster;
pub mod command;
mod daemon;
pub mod faults;
pub mod guest;
pub mod hosts;
pub mod images;
mod mirrors;
mod power;
pub mod sandbox;
pub mod suite;
pub mod sweep;
