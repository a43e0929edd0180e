//! Other firewalls, routes and kernel settings that conflict with a host's jobs.

use host_api::{ConflictKind, NetworkConflict};

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostReport};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let hosts = report.responding();
    hosts.flat_map(|(host, it)| it.conflicts.iter().map(move |it| finding(host, it))).collect()
}

fn finding(host: &HostReport, conflict: &NetworkConflict) -> Finding {
    let seen = conflict.message.clone();
    let found = match conflict.kind {
        ConflictKind::JobsBlocked => Finding::critical("firewall-blocks-jobs", seen)
            .why("its jobs cannot reach DNS, each other or the internet"),
        ConflictKind::PortsClosed => Finding::warning("firewall-closes-ports", seen)
            .why("clients and certificate authorities cannot reach the router"),
        ConflictKind::Overlap => Finding::warning("network-overlap", seen)
            .why("jobs or other machines with these addresses are unreachable")
            .next_on(host.name(), "ip route show table all")
            .or_if(
                "to move to another job network, on empty hosts",
                "flynn-host bootstrap --from-backup FILE --network CIDR",
            ),
        ConflictKind::SettingRepaired => Finding::warning("kernel-setting-repaired", seen)
            .why("each change lasts for a few seconds, or until the daemon runs again"),
        ConflictKind::SettingWrong => Finding::critical("kernel-setting-wrong", seen)
            .why("jobs depend on this setting, and the daemon cannot change it"),
        ConflictKind::HostProfiles => Finding::warning("apparmor-confines-jobs", seen)
            .why("a job's program may be denied access if the host has a profile for its path"),
        ConflictKind::Other => {
            Finding::warning("network-conflict", seen).why("some connections may fail")
        }
    };
    let found = found.on(host.name());
    if conflict.commands.is_empty() {
        return found;
    }
    found.next_on(host.name(), conflict.commands.join(" && "))
}
