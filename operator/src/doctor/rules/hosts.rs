//! Hosts that are unreachable, unregistered, unknown to other hosts, or draining.

use std::collections::BTreeMap;

use host_api::Architecture;

use super::discovery::{Quorum, quorum};
use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostReport, NoResponse};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = Vec::new();
    if report.responding().next().is_none() {
        all.push(none_responding(report));
        return all;
    }
    all.extend(report.hosts.iter().filter_map(silent));
    all.extend(unregistered(report));
    all.extend(unknown_to_others(report));
    all.extend(draining(report));
    all.extend(versions(report));
    all.extend(architectures(report));
    all.extend(two_hosts(report));
    all.extend(credential(report));
    all
}

fn none_responding(report: &ClusterReport) -> Finding {
    let queried: Vec<_> = report.hosts.iter().map(HostReport::name).collect();
    let queried = if queried.is_empty() { "this machine".to_owned() } else { queried.join(", ") };
    Finding::critical("no-host", format!("no host is responding (queried {queried})"))
        .why("the cluster's state is unknown, and no jobs are started or stopped")
        .next("flynn-host start")
        .or_if("if the cluster is elsewhere", "flynn-host doctor --peer-ips ADDRESS,ADDRESS")
}

fn silent(host: &HostReport) -> Option<Finding> {
    let no_response = host.response.as_ref().err()?;
    let found = match no_response {
        NoResponse::NoDaemon => {
            Finding::warning("host-no-daemon", "the machine is up, but flynn-host is not running")
                .why("its jobs keep running unmanaged: none is restarted, started or stopped")
                .next_on(host.name(), "flynn-host start")
        }
        NoResponse::Unreachable(reason) => {
            Finding::warning("host-silent", format!("is not responding at {}: {reason}", host.ip))
                .why("its stateless jobs are rescheduled; jobs with volumes wait for it to return")
                .next(format!("ping -c 3 {}", host.ip))
                .or_if("if it is up", format!("ssh {} flynn-host doctor", host.ip))
                .or_if("if it is permanently lost", format!("flynn-host forget {}", host.ip))
        }
    };
    Some(found.on(host.name()))
}

/// A running host that is not registered in discoverd gets no jobs.
fn unregistered(report: &ClusterReport) -> Vec<Finding> {
    if !matches!(quorum(report), Quorum::Held { .. }) {
        return Vec::new();
    }
    let missing = report.responding().filter(|(host, _)| !host.registered);
    let finding = |host: &HostReport| {
        Finding::warning("host-unregistered", "is running, but is not registered in discoverd")
            .on(host.name())
            .why("it gets no jobs, and counts as lost if it had some")
            .next(format!("flynn-host admit {}", host.ip))
            .or_if(
                "if it is already admitted",
                format!("ssh {} tail /var/lib/flynn/flynn-host.log", host.ip),
            )
    };
    missing.map(|(host, _)| finding(host)).collect()
}

/// Registered hosts that are missing from another host's member list.
fn unknown_to_others(report: &ClusterReport) -> Vec<Finding> {
    let mut refused: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (host, response) in report.responding() {
        let Some(machine) = &response.machine else { continue };
        let others = report.hosts.iter().filter(|other| other.registered && other.ip != host.ip);
        for other in others.filter(|other| !machine.members.contains(&other.ip)) {
            refused.entry(other.ip).or_default().push(host.name());
        }
    }
    let finding = |(ip, by): (_, Vec<String>)| {
        Finding::warning("host-stranger", format!("is not known to {}", by.join(", ")))
            .on(report.name_of(ip))
            .why("their firewalls block its layer downloads, discoverd traffic and job traffic")
            .next(format!("flynn-host admit {ip}"))
    };
    refused.into_iter().map(finding).collect()
}

fn draining(report: &ClusterReport) -> Vec<Finding> {
    let draining = report.responding().filter(|(_, response)| response.draining);
    let finding = |host: &HostReport| {
        Finding::note("host-draining", "is draining and accepts no jobs")
            .on(host.name())
            .why("an operator requested it; its jobs run on the other hosts")
            .next(format!("flynn-host drain --end {}", host.name()))
    };
    draining.map(|(host, _)| finding(host)).collect()
}

fn versions(report: &ClusterReport) -> Vec<Finding> {
    let mut by_version: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (host, response) in report.responding() {
        by_version.entry(&response.version).or_default().push(host.name());
    }
    if by_version.len() < 2 {
        return Vec::new();
    }
    let list: Vec<_> = by_version
        .iter()
        .map(|(version, hosts)| format!("{version} on {}", hosts.join(", ")))
        .collect();
    // Suggest updating a host with the least common version.
    let odd = by_version.values().min_by_key(|hosts| hosts.len());
    let odd = odd.and_then(|hosts| hosts.first()).cloned().unwrap_or_default();
    let finding = Finding::warning(
        "versions-differ",
        format!("hosts run different versions: {}", list.join("; ")),
    )
    .why("clusters with mixed versions are not tested")
    .next_on(odd, "flynn-host update --file PACKAGE   # use the newest version");
    vec![finding]
}

/// Only `flynn-host admit` can add a host of the other architecture, because it does not contact that host.
fn architectures(report: &ClusterReport) -> Option<Finding> {
    let names = |architecture: Architecture| -> Vec<String> {
        let hosts = report.responding().filter(|(_, it)| it.architecture == architecture);
        hosts.map(|(host, _)| host.name()).collect()
    };
    let (amd64, arm64) = (names(Architecture::Amd64), names(Architecture::Arm64));
    // The less common architecture is probably the wrong one.
    let odd = if amd64.len() < arm64.len() { amd64.first()? } else { arm64.first()? };
    let seen = format!(
        "hosts have different architectures: amd64 on {}; arm64 on {}",
        amd64.join(", "),
        arm64.join(", ")
    );
    let finding = Finding::warning("architectures-differ", seen)
        .why("jobs fail on hosts that do not have the cluster's architecture")
        .next(format!("flynn-host drain {odd}   # then remove that host"));
    Some(finding)
}

/// A bootstrap or an update has not completed.
fn credential(report: &ClusterReport) -> Option<Finding> {
    let is_open =
        report.responding().any(|(_, response)| response.requires_credential == Some(false));
    is_open.then(|| {
        Finding::note(
            "credential-not-required",
            "hosts accept requests without the host credential",
        )
        .why("anyone who takes over a host's IP address controls the other hosts")
        .next("flynn-host update --no-download")
        .or_if("if the cluster is new", "flynn-host bootstrap")
    })
}

fn two_hosts(report: &ClusterReport) -> Option<Finding> {
    let has_voters = super::store::stores(report).next().is_none();
    (has_voters && report.hosts.len() == 2).then(|| {
        Finding::warning("two-hosts", "the cluster has two hosts")
            .why(
                "losing a host can stop the cluster: discoverd needs three voters to tolerate that",
            )
            .next("flynn-host join-token   # then run `flynn-host join` on a third host")
    })
}
