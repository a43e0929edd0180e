//! Hosts: who is silent, who is a stranger to the others, who is being emptied.

use std::collections::BTreeMap;

use super::discovery::{Quorum, quorum};
use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostReport, NoAnswer};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = Vec::new();
    if report.answering().next().is_none() {
        all.push(nobody(report));
        return all;
    }
    all.extend(report.hosts.iter().filter_map(silent));
    all.extend(unregistered(report));
    all.extend(unknown_to_others(report));
    all.extend(draining(report));
    all.extend(versions(report));
    all.extend(two_hosts(report));
    all.extend(credential(report));
    all
}

fn nobody(report: &ClusterReport) -> Finding {
    let asked: Vec<_> = report.hosts.iter().map(HostReport::name).collect();
    let asked = if asked.is_empty() { "this machine".to_owned() } else { asked.join(", ") };
    Finding::critical("no-host", format!("no flynn-host answers ({asked})"))
        .why("nothing can be said of the cluster, and nothing is started or stopped")
        .next("flynn-host start")
        .or_if("the cluster is elsewhere", "flynn-host doctor --peer-ips ADDRESS,ADDRESS")
}

fn silent(host: &HostReport) -> Option<Finding> {
    let no_answer = host.answer.as_ref().err()?;
    let found = match no_answer {
        NoAnswer::NoDaemon => Finding::warning(
            "host-no-daemon",
            "the machine is there, but flynn-host does not run on it",
        )
        .why("its jobs run on unwatched: none is restarted, started or stopped")
        .next_on(host.name(), "flynn-host start"),
        NoAnswer::Unreachable(reason) => {
            Finding::warning("host-silent", format!("does not answer at {}: {reason}", host.ip))
                .why("its jobs that may run elsewhere do; what keeps data there waits for it")
                .next(format!("ping -c 3 {}", host.ip))
                .or_if("it is up", format!("ssh {} flynn-host doctor", host.ip))
                .or_if("it is gone for good", format!("flynn-host forget {}", host.ip))
        }
    };
    Some(found.on(host.name()))
}

/// A host that runs and is not in discoverd gets no jobs.
fn unregistered(report: &ClusterReport) -> Vec<Finding> {
    if !matches!(quorum(report), Quorum::Held { .. }) {
        return Vec::new();
    }
    let missing = report.answering().filter(|(host, _)| !host.registered);
    let finding = |host: &HostReport| {
        Finding::warning("host-unregistered", "runs, but discoverd does not list it")
            .on(host.name())
            .why("it gets no jobs, and counts as lost if it had some")
            .next(format!("flynn-host admit {}", host.ip))
            .or_if("it is admitted", format!("ssh {} tail /var/lib/flynn/flynn-host.log", host.ip))
    };
    missing.map(|(host, _)| finding(host)).collect()
}

/// Registered hosts that another host does not let in.
fn unknown_to_others(report: &ClusterReport) -> Vec<Finding> {
    let mut refused: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (host, answer) in report.answering() {
        let Some(machine) = &answer.machine else { continue };
        let others = report.hosts.iter().filter(|other| other.registered && other.ip != host.ip);
        for other in others.filter(|other| !machine.members.contains(&other.ip)) {
            refused.entry(other.ip).or_default().push(host.name());
        }
    }
    let finding = |(ip, by): (_, Vec<String>)| {
        Finding::warning("host-stranger", format!("is not known to {}", by.join(", ")))
            .on(report.name_of(ip))
            .why("their guarded ports are closed to it: no layers, no quorum, no jobs' network")
            .next(format!("flynn-host admit {ip}"))
    };
    refused.into_iter().map(finding).collect()
}

fn draining(report: &ClusterReport) -> Vec<Finding> {
    let draining = report.answering().filter(|(_, answer)| answer.draining);
    let finding = |host: &HostReport| {
        Finding::note("host-draining", "is being emptied and takes no jobs")
            .on(host.name())
            .why("somebody asked for it; the other hosts carry its jobs")
            .next(format!("flynn-host drain --end {}", host.name()))
    };
    draining.map(|(host, _)| finding(host)).collect()
}

fn versions(report: &ClusterReport) -> Vec<Finding> {
    let mut by_version: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (host, answer) in report.answering() {
        by_version.entry(&answer.version).or_default().push(host.name());
    }
    if by_version.len() < 2 {
        return Vec::new();
    }
    let list: Vec<_> = by_version
        .iter()
        .map(|(version, hosts)| format!("{version} on {}", hosts.join(", ")))
        .collect();
    // Those that are in the minority are the ones to change.
    let odd = by_version.values().min_by_key(|hosts| hosts.len());
    let odd = odd.and_then(|hosts| hosts.first()).cloned().unwrap_or_default();
    let finding = Finding::warning(
        "versions-differ",
        format!("hosts run different versions: {}", list.join("; ")),
    )
    .why("only hosts of one version are tested together")
    .next_on(odd, "flynn-host update --file PACKAGE   # the package of the newest one");
    vec![finding]
}

/// A cluster that was updated from a version without the credential.
fn credential(report: &ClusterReport) -> Option<Finding> {
    let is_open = report.answering().any(|(_, answer)| answer.requires_credential == Some(false));
    is_open.then(|| {
        Finding::note("credential-not-required", "hosts accept calls without their credential")
            .why("whoever takes a host's address controls the others; older versions need it so")
            .next("flynn-host credential require")
    })
}

fn two_hosts(report: &ClusterReport) -> Option<Finding> {
    (report.hosts.len() == 2).then(|| {
        Finding::warning("two-hosts", "the cluster has two hosts")
            .why("the loss of either stops it: of two voters both must live")
            .next("flynn-host admit ADDRESS   # of a third one, then start flynn-host there")
    })
}
