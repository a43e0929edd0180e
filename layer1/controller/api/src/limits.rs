//! The least that any program needs. Below it a job cannot start, whatever it runs.

use host_api::{ResourceKind, Resources};

/// By kind: memory in bytes, cpu in thousandths of a processor, the others as numbers.
const LEAST: [(ResourceKind, i64); 5] = [
    (ResourceKind::Memory, 4 << 20),
    (ResourceKind::Cpu, 1),
    (ResourceKind::TempDisk, 1),
    (ResourceKind::MaxFd, 1),
    (ResourceKind::MaxProcs, 1),
];

/// A limit under which nothing can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} is limited to {limit}, the minimum is {least}")]
pub struct LimitTooLow {
    /// The kind of resource.
    pub kind: ResourceKind,
    pub limit: i64,
    pub least: i64,
}

/// The limits under which nothing can start. Kinds without a limit have none.
pub fn limits_too_low(resources: &Resources) -> impl Iterator<Item = LimitTooLow> + '_ {
    LEAST.into_iter().filter_map(|(kind, least)| {
        let limit = resources.get(kind).limit.filter(|limit| *limit < least)?;
        Some(LimitTooLow { kind, limit, least })
    })
}
