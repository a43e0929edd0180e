//! Seeded simulation: one thread, a queue of events, and a network, disks and clocks that fail. The pure
//! crates run in it unchanged; everything between them is a model.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod chain;
mod clock;
mod disk;
mod environment;
mod event_queue;
mod fault;
pub mod fleet;
mod network;
pub mod overlay;
mod random;
pub mod registry;
pub mod scaling;
mod seeds;
pub mod stand_ins;
mod trace;

pub use clock::NodeClock;
pub use disk::Disk;
pub use environment::{Environment, FaultPhase, Model};
pub use event_queue::EventQueue;
pub use fault::{Fault, draw_fault};
pub use network::Network;
pub use random::Random;
pub use seeds::explore;
pub use trace::Trace;
