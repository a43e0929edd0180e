//! Runs one peer of a replicated database.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod conformance;
pub mod disk;
mod driver;
mod engine;
pub mod memory;
mod neighbours;
mod oom;
mod server;
mod state;
mod status;
mod tuning;
mod version;
mod volume;

pub use driver::{Config, start};
pub use engine::{Engine, Following, Leadership, Neighbour, Position, Report};
pub use oom::OomKills;
pub use sirenia::Setup;
pub use tuning::Tuning;
pub use version::Version;
pub use volume::Volume;
