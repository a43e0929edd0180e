//! Alert rules. [`evaluate`] turns [`Facts`] into [`Readings`], and [`advance`] applies those to the stored states.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod facts;
mod kind;
mod retry;
mod rules;
mod state;

pub use facts::{
    App, Backups, BadRun, Certificate, ContinuousBackup, Database, Disk, Exit, Facts,
    FailedDeployment, Failover, Host, Process, ServerSpace, Traffic, UnbuiltPush,
};
pub use kind::Kind;
pub use retry::retry_delay;
pub use rules::databases::is_nearly_full;
pub use rules::{CRASH_WINDOW, MEMORY_WINDOW, TRAFFIC_WINDOW, deployed, evaluate};
pub use state::{Key, Notice, Problem, Readings, State, States, advance};
