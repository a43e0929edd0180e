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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_is_too_low_is_named() {
        let json =
            r#"{"cpu":{"limit":0},"memory":{"limit":5},"max_fd":{"limit":9},"odd":{"limit":0}}"#;
        let resources: Resources = serde_json::from_str(json).unwrap();
        let found: Vec<_> = limits_too_low(&resources).map(|low| low.to_string()).collect();
        let want = [
            "memory is limited to 5, the minimum is 4194304",
            "cpu is limited to 0, the minimum is 1",
        ];
        assert_eq!(found, want);
        assert_eq!(limits_too_low(&crate::with_defaults(Resources::default())).count(), 0);
    }
}
