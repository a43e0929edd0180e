//! Computes a job's limits and reservation from the resources it states.
//!
//! A limit alone reserves nothing. Clients set a request that is not stated to the limit, so only a
//! request below the limit counts; all other jobs get the host's default reservation. The
//! controller and the scheduler use the same rule (`controller_api::reserved`).

use kit_units::{Bytes, Millicpu};

use crate::Reservation;

/// Request and limit of one resource, as the job states them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stated {
    /// How much should be reserved.
    pub request: Option<u64>,
    /// How much may be used at most.
    pub limit: Option<u64>,
}

/// The resources that a job states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatedResources {
    /// Amount of memory in bytes.
    pub memory: Stated,
    /// Thousandths of a processor.
    pub cpu: Stated,
    /// Bytes of scratch disk.
    pub temp_disk: Stated,
    /// Number of open files.
    pub max_fd: Stated,
    /// Number of processes and threads.
    pub max_procs: Stated,
}

/// Defaults for jobs that state no resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireDefaults {
    /// Limit of a job's memory.
    pub memory: Bytes,
    /// Weight among jobs that want the processor.
    pub cpu: Millicpu,
    /// Size of the scratch disk.
    pub scratch: Bytes,
    /// Number of open files.
    pub files: u64,
    /// Number of processes and threads.
    pub processes: u64,
    /// The reservation of a job that states no request.
    pub reservation: Reservation,
}

impl Default for WireDefaults {
    fn default() -> Self {
        Self {
            memory: Bytes::gib(1),
            cpu: Millicpu(1000),
            scratch: Bytes::mib(100),
            files: 10_000,
            processes: 1024,
            reservation: Reservation { memory: Bytes::mib(96), cpu: Millicpu(50) },
        }
    }
}

/// The limits and the reservation of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub memory: Bytes,
    /// CPU weight; the use of an idle processor is not limited.
    pub cpu: Millicpu,
    /// Size of its scratch disk.
    pub scratch: Bytes,
    /// Open files: soft, hard.
    pub files: (u64, u64),
    /// Number of processes and threads.
    pub processes: u64,
    /// What is reserved for it.
    pub reservation: Reservation,
}

impl Limits {
    /// The limits of a job: what it states, else the defaults.
    pub fn of(stated: &StatedResources, defaults: &WireDefaults) -> Self {
        let memory = stated.memory.limit.map_or(defaults.memory, Bytes);
        let cpu = stated.cpu.limit.map_or(defaults.cpu, Millicpu);
        let hard_files = stated.max_fd.limit.unwrap_or(defaults.files);
        let soft_files = stated.max_fd.request.unwrap_or(hard_files).min(hard_files);
        Self {
            memory,
            cpu,
            scratch: stated.temp_disk.limit.map_or(defaults.scratch, Bytes),
            files: (soft_files, hard_files),
            processes: stated.max_procs.limit.unwrap_or(defaults.processes),
            reservation: Reservation {
                memory: Bytes(reserved(stated.memory, memory.0, defaults.reservation.memory.0)),
                cpu: Millicpu(reserved(stated.cpu, cpu.0, defaults.reservation.cpu.0)),
            },
        }
    }
}

/// Converts a CPU weight into shares of cgroup v1.
pub fn shares(cpu: Millicpu) -> u64 {
    (cpu.0.saturating_mul(1024) / 1000).clamp(2, 262_144)
}

fn reserved(stated: Stated, limit: u64, default: u64) -> u64 {
    let wish = stated.request.filter(|request| *request < limit);
    wish.unwrap_or(default.min(limit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn both(value: u64) -> Stated {
        Stated { request: Some(value), limit: Some(value) }
    }

    #[test]
    fn a_job_that_states_nothing_gets_the_defaults() {
        let defaults = WireDefaults::default();
        let limits = Limits::of(&StatedResources::default(), &defaults);
        assert_eq!(limits.memory, Bytes::gib(1));
        assert_eq!(limits.files, (10_000, 10_000));
        assert_eq!(limits.processes, 1024);
        assert_eq!(limits.scratch, Bytes::mib(100));
        assert_eq!(limits.reservation, defaults.reservation);
    }

    #[test]
    fn a_limit_reserves_nothing_and_a_request_below_it_does() {
        let defaults = WireDefaults::default();
        let reserved = |memory, cpu| {
            let stated = StatedResources { memory, cpu, ..Default::default() };
            Limits::of(&stated, &defaults).reservation
        };
        // As clients state them: the defaults, and limits that users set.
        for (memory, cpu) in [(1 << 30, 1000), (900 << 20, 800), (8 << 30, 16_000)] {
            assert_eq!(reserved(both(memory), both(cpu)), defaults.reservation);
        }
        let wish = |request, limit| Stated { request: Some(request), limit };
        let stated = reserved(wish(300 << 20, Some(2 << 30)), wish(250, None));
        assert_eq!(stated, Reservation { memory: Bytes::mib(300), cpu: Millicpu(250) });
        // A job that may use less than the default reservation needs no more kept free.
        assert_eq!(reserved(both(16 << 20), both(20)).memory, Bytes::mib(16));
    }

    #[test]
    fn shares_follow_the_wire() {
        for (milli, want) in [(750, 768), (1000, 1024), (0, 2), (1, 2), (u64::MAX, 262_144)] {
            assert_eq!(shares(Millicpu(milli)), want);
        }
    }

    proptest! {
        #[test]
        fn nothing_is_reserved_beyond_its_limit(request in any::<Option<u64>>(), limit in any::<Option<u64>>()) {
            let stated = Stated { request, limit };
            let all = StatedResources { memory: stated, cpu: stated, max_fd: stated, ..Default::default() };
            let limits = Limits::of(&all, &WireDefaults::default());
            prop_assert!(limits.reservation.memory <= limits.memory);
            prop_assert!(limits.reservation.cpu <= limits.cpu);
            prop_assert!(limits.files.0 <= limits.files.1);
        }

        #[test]
        fn a_lower_limit_never_reserves_more(request in 0..400_u64, limits in (0..400_u64, 0..400_u64), filled_in in any::<bool>()) {
            let (lower, higher) = (limits.0.min(limits.1), limits.0.max(limits.1));
            let reserved = |limit: u64| {
                let request = if filled_in { limit } else { request };
                let stated = Stated { request: Some(request << 20), limit: Some(limit << 20) };
                let all = StatedResources { memory: stated, ..Default::default() };
                Limits::of(&all, &WireDefaults::default()).reservation.memory
            };
            prop_assert!(reserved(lower) <= reserved(higher));
        }
    }
}
