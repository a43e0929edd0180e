//! Keeps running jobs equal to what the formations ask for.
//!
//! [`start`] runs one scheduler. All schedulers of a cluster are registered as the service
//! `controller-scheduler`; its leader acts, the others stand by. The leader works in rounds: it requests
//! the changes from the controller and from every host, lets `placement` make a plan for the apps that may need
//! one, and carries the plan out. Events only start the next round sooner.
//!
//! *Invariant:* a job is recorded in the controller, with its id and host, before the host gets the order. If
//! a scheduler dies at any moment, the next one finds the record and starts the job under the same id, so
//! that there is never an extra job. A recorded job and one that was told to stop count until their host
//! reports their end or is lost. While the controller is unavailable, discoverd keeps such records for the
//! replacements of a lost host's jobs, and a new leader knows the formations because it has stood by.
//!
//! *Invariant:* of two schedulers that both believe they lead, only one acts. Each gets a fencing token from
//! the controller before it reads, and the controller refuses records with an older token. A leader that was
//! paused in the middle of its plan can therefore start and stop nothing when it wakes.
#![forbid(unsafe_code)]

mod cache;
mod cluster;
mod deleted;
mod hosts;
mod lineage;
mod live;
mod mirror;
mod records;
mod round;
mod routers;
mod scope;
mod server;
#[cfg(test)]
mod simulation;
mod view;
mod waiting;

pub use server::{Config, StartError, start};
