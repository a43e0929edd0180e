//! Decides which job runs on which host, and why.
//!
//! [`plan`] is a function from a [`Snapshot`] of hosts, jobs, formations and volumes to a [`Plan`] of starts
//! and stops with their reasons. It does no IO, reads no clock and draws no randomness; the same snapshot
//! gives the same plan. It keeps no state: the caller carries the plan out, reads the cluster again and plans
//! again.
//!
//! These rules hold for every plan:
//! - planning its result yields no further step (idempotent), except the stops that wait for a
//!   replacement to run;
//! - no start exceeds the memory that a host has left; processors are shared and only used to compare hosts;
//! - no two jobs use one volume unless it is shared, and no job starts without data while there is some for it;
//! - a job with shared volumes starts on their host, and not beside a job of its type from another release;
//! - a database server without data never replaces the one that has it;
//! - a job stays unplaced only with a reason, and only when no host could take it;
//! - no job is stopped to balance the load.
#![forbid(unsafe_code)]

mod databases;
mod demand;
mod fleet;
mod job_index;
mod plan;
mod planner;
mod policy;
mod ranking;
mod single;
mod snapshot;
mod surplus;
mod volumes;

pub use databases::{Database, VolumeRole, databases_to_read};
pub use plan::{
    Plan, ProtectedJobs, Start, StartReason, Step, Stop, StopReason, Unplaced, UnplacedReason,
    VolumeUse,
};
pub use planner::plan;
pub use policy::{Policy, is_due_to_move};
pub use single::{Candidate, choose};
pub use snapshot::{
    Formation, FormationKey, Host, HostState, Job, JobState, Process, ProcessName, Refusal,
    Reservation, Retry, SharedVolumes, Snapshot, Volume, VolumeNeed, VolumeState,
};
pub use surplus::{SurplusVolumes, surplus_volumes};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
