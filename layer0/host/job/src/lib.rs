//! A host's decisions about jobs: life cycle, restarts, resources, addresses, eviction. Pure: times
//! and seeds are arguments.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod addresses;
mod admission;
mod cpu_weight;
mod eviction;
mod healing;
mod limits;
mod memory;
mod policy;
mod pressure;
mod restart;
mod state;

pub use addresses::{AddressPool, AddressRange, AssignedAddress, NoAddress};
pub use admission::{Ledger, NotEnoughMemory, Reservation};
pub use cpu_weight::{CpuUse, quiet_allowance};
pub use eviction::{EndedJob, KEPT_PER_APP, KEPT_PER_HOST, evictions, expired_jobs};
pub use healing::{Activity, Healer, HealingRule, Health};
pub use limits::{Limits, Stated, StatedResources, WireDefaults, shares};
pub use memory::{StarvationDetector, build_memory};
pub use policy::{
    Boot, BootDecision, Exit, ExitCause, MAX_RESTART_DELAY, Restart, SCHEDULER_TIMEOUT,
    STABLE_AFTER, TokenCheck, backoff, decide_boot, decide_restart,
};
pub use pressure::{HostMemory, JobMemory, ThrashingDetector, choose_victim, protected_memory};
pub use restart::{Decision, NoRestart, Outcome, RestartRule};
pub use state::{Change, Event, JobState, Status};
