//! The floating IP: whether a host holds it, and whether another one could take over.

use std::collections::BTreeSet;

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

const SHOW: &str = "flynn-host floating-ip";
/// With fewer hosts, the loss of one can leave no majority.
const HOSTS_FOR_FAILOVER: usize = 3;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let statuses: Vec<_> = report
        .responding()
        .filter_map(|(host, it)| Some((host, it.floating_ip.as_ref()?)))
        .collect();
    let newest = statuses.iter().map(|(_, status)| &status.setting).max();
    let Some(config) = newest.and_then(|it| it.floating_ip.as_ref()) else { return Vec::new() };
    let (address, mut findings) = (config.address, Vec::new());
    let set = crate::floating_ip::set_command(config);
    if !statuses.iter().any(|(_, status)| status.holding) {
        let seen = format!("no responding host holds the floating IP {address}");
        let finding = Finding::critical("floating-ip-unheld", seen)
            .why("it is unreachable until most of its hosts respond and one has a healthy router")
            .next(SHOW)
            .or_if("most of its hosts are off", format!("{set} --hosts IP,… --force"));
        findings.push(finding);
    }
    for (host, status) in &statuses {
        let Some(problem) = &status.problem else { continue };
        let seen = format!("cannot serve the floating IP {address}: {problem}");
        let finding = match status.holding {
            true => Finding::critical("floating-ip-problem", seen)
                .why("it holds the address, so requests may fail"),
            false => Finding::warning("floating-ip-problem", seen)
                .why("the address may not fail over to this host"),
        };
        findings.push(finding.on(host.name()).next(SHOW));
    }
    let members: BTreeSet<_> = report.hosts.iter().map(|host| host.ip).collect();
    let current = config.hosts.intersection(&members).count();
    if current < config.hosts.len().max(HOSTS_FOR_FAILOVER.min(members.len())) {
        let seen = format!(
            "the floating IP {address} is set on {} hosts, which include {current} of the cluster's {}",
            config.hosts.len(),
            members.len()
        );
        let finding = Finding::warning("floating-ip-hosts", seen)
            .why("its list of hosts does not follow the cluster, so failover may not work");
        findings.push(finding.next(set));
    }
    findings
}
