//! Round-robin placement from a random host, used until the scheduler is running.

use kit_ids::HostId;

use crate::steps::Count;

/// The hosts of a process type's jobs.
pub(super) fn assign_hosts(
    count: Count,
    hosts: &[HostId],
    singleton: bool,
    start: usize,
) -> Vec<HostId> {
    let jobs = match count {
        Count::EveryHost => hosts.len(),
        Count::Jobs { .. } => usize::try_from(count.per_formation(singleton)).unwrap_or(0),
    };
    let from = if hosts.is_empty() { 0 } else { start % hosts.len() };
    hosts.iter().cycle().skip(from).take(if hosts.is_empty() { 0 } else { jobs }).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_assigned_round_robin() {
        let hosts: Vec<HostId> = ["a", "b", "c"].map(|id| id.parse().unwrap()).to_vec();
        let ids = |count, singleton, start| {
            let chosen = assign_hosts(count, &hosts, singleton, start);
            chosen.iter().map(|id| id.as_str().to_owned()).collect::<Vec<_>>().join("")
        };
        let two = Count::Jobs { singleton: 1, cluster: 2 };
        assert_eq!(ids(Count::EveryHost, false, 1), "bca");
        assert_eq!(ids(two, false, 2), "ca");
        assert_eq!(ids(two, true, 4), "b");
        assert_eq!(ids(Count::Jobs { singleton: 1, cluster: 5 }, false, 0), "abcab");
        assert_eq!(assign_hosts(two, &[], false, 1), []);
    }
}
