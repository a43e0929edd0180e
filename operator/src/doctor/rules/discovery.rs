//! discoverd: its quorum, its voters, and stale entries of lost hosts, such as subnet leases.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::store;
use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, ServerResponse};

/// Whether discoverd can accept writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    NoServers,
    /// Servers respond but belong to no cluster yet.
    Uninitialized,
    /// Too few voters respond to elect a leader.
    Lost {
        voters: BTreeSet<Ipv4Addr>,
        responding: BTreeSet<Ipv4Addr>,
    },
    /// Enough voters respond, but none is the leader.
    Leaderless {
        voters: BTreeSet<Ipv4Addr>,
    },
    Held {
        leader: Ipv4Addr,
        voters: BTreeSet<Ipv4Addr>,
    },
}

/// The quorum as the best-informed server sees it.
pub(crate) fn quorum(report: &ClusterReport) -> Quorum {
    let Some((_, best)) = report.discovery.best() else { return Quorum::NoServers };
    let voters = best.voters.clone();
    if let Some(leader) = best.leader {
        return Quorum::Held { leader, voters };
    }
    if best.store.is_some() {
        return Quorum::Leaderless { voters };
    }
    if voters.is_empty() {
        return Quorum::Uninitialized;
    }
    let responding: BTreeSet<_> =
        voters.iter().copied().filter(|ip| report.discovery.responds(*ip)).collect();
    if responding.len() * 2 > voters.len() {
        return Quorum::Leaderless { voters };
    }
    Quorum::Lost { voters, responding }
}

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = Vec::new();
    let uses_etcd = store::stores(report).next().is_some();
    match quorum(report) {
        Quorum::Leaderless { .. } if uses_etcd => all.push(store::leaderless(report)),
        Quorum::Held { .. } if uses_etcd => {
            all.extend(several_leaders(report));
            all.extend(unreachable_servers(report, &BTreeSet::new()));
            all.extend(leases_gone(report));
        }
        Quorum::NoServers => all.extend(none_responding(report)),
        Quorum::Uninitialized => all.push(uninitialized()),
        Quorum::Lost { voters, responding } => all.push(lost(report, &voters, &responding)),
        Quorum::Leaderless { voters } => all.push(leaderless(report, &voters)),
        Quorum::Held { voters, .. } => {
            all.extend(several_leaders(report));
            all.extend(voter_count(report, &voters));
            all.extend(unreachable_voters(report, &voters));
            all.extend(learners_gone(report));
            all.extend(unreachable_servers(report, &voters));
            all.extend(leases_gone(report));
        }
    }
    all
}

/// If a host has a record of a discoverd job, it has exited; otherwise there is no cluster yet.
fn none_responding(report: &ClusterReport) -> Option<Finding> {
    let (host, _) = report.responding().next()?;
    let ran = report.responding().find_map(|(host, _)| report.job_of(host.ip, "discoverd"));
    Some(match ran {
        Some(job) => Finding::critical("no-discoverd", "discoverd is not responding on any host")
            .why("service discovery is down; running jobs continue with cached addresses")
            .next(format!("flynn-host log --host-url http://{}:1113 {}", host.ip, job.id))
            .or_if("it was stopped", "flynn-host fix"),
        None => Finding::critical(
            "no-platform",
            "the hosts are running, but the platform is not bootstrapped",
        )
        .why("only manually started jobs can run")
        .next("CLUSTER_DOMAIN=example.com flynn-host bootstrap"),
    })
}

fn uninitialized() -> Finding {
    Finding::critical("discoverd-unfounded", "discoverd is waiting for its other initial voters")
        .why("nothing can be registered until all initial voters have formed the cluster")
        .next("flynn-host ps   # then: flynn-host log of a discoverd job lists the missing voters")
}

fn lost(
    report: &ClusterReport,
    voters: &BTreeSet<Ipv4Addr>,
    responding: &BTreeSet<Ipv4Addr>,
) -> Finding {
    let away: BTreeSet<_> = voters - responding;
    let needed = voters.len() / 2 + 1;
    let seen = format!(
        "discoverd has no quorum: {} of {} voters respond, {needed} are required; unreachable: {}",
        responding.len(),
        voters.len(),
        report.names_of(&away),
    );
    let mut found = Finding::critical("quorum-lost", seen)
        .why("nothing can be registered, moved or deployed; running jobs continue");
    for ip in &away {
        found = found.next_on(report.name_of(*ip), "flynn-host start");
    }
    found.or_if("if they cannot be recovered", "flynn-host fix")
}

fn leaderless(report: &ClusterReport, voters: &BTreeSet<Ipv4Addr>) -> Finding {
    let seen = format!("discoverd has enough voters but no leader: {}", report.names_of(voters));
    let found = Finding::critical("no-leader", seen)
        .why("nothing can be registered, moved or deployed until a leader is elected")
        .next("flynn-host doctor   # retry: an election takes two seconds");
    let mut ips = voters.iter();
    match (ips.next(), ips.next()) {
        (Some(one), Some(other)) => {
            let command = format!("ssh {one} curl -s -m 3 http://{other}:1111/ping");
            found.or_if("if it persists, check their connectivity", command)
        }
        (_, _) => found,
    }
}

/// Servers that report different leaders: one lags behind, or there are two clusters.
fn several_leaders(report: &ClusterReport) -> Option<Finding> {
    let servers: Vec<_> = report.discovery.responding().collect();
    let leaders: BTreeSet<_> = servers
        .iter()
        .filter(|(ip, response)| response.leader == Some(*ip))
        .map(|(ip, _)| *ip)
        .collect();
    (leaders.len() > 1).then(|| {
        let seen = format!("discoverd has several leaders: {}", report.names_of(&leaders));
        let separate = servers.iter().any(|(ip, response)| {
            leaders.contains(ip) && leaders.iter().any(|other| !response.voters.contains(other))
        });
        let why = if separate {
            "there are two separate clusters: writes to one do not reach the other"
        } else {
            "one of them is partitioned or was just replaced; it accepts no writes"
        };
        Finding::critical("two-leaders", seen)
            .why(why)
            .next("flynn-host doctor   # retry: a replaced leader steps down within seconds")
    })
}

fn voter_count(report: &ClusterReport, voters: &BTreeSet<Ipv4Addr>) -> Option<Finding> {
    let registered: BTreeSet<_> =
        report.hosts.iter().filter(|host| host.registered).map(|host| host.ip).collect();
    let candidate = registered.difference(voters).next();
    if voters.len().is_multiple_of(2) {
        let found =
            Finding::warning("voters-even", format!("discoverd has {} voters", voters.len())).why(
                "an even number tolerates no more failures than one fewer, and an even split has no quorum",
            );
        let last = voters.iter().next_back().copied();
        return Some(match (candidate, last) {
            (Some(ip), _) => found.next(format!("flynn-host promote {ip}")),
            (None, Some(ip)) => found.next(format!("flynn-host demote {ip}")),
            (None, None) => found,
        });
    }
    let found = (voters.len() == 1 && registered.len() >= 3).then(|| {
        let seen = format!("discoverd has one voter, and there are {} hosts", registered.len());
        Finding::warning("voters-few", seen).why("the loss of that one host stops the cluster")
    })?;
    Some(candidate.iter().fold(found, |found, ip| found.next(format!("flynn-host promote {ip}"))))
}

/// Voters that do not respond.
fn unreachable_voters(report: &ClusterReport, voters: &BTreeSet<Ipv4Addr>) -> Vec<Finding> {
    let responding = voters.iter().filter(|ip| report.discovery.responds(**ip)).count();
    let spare = responding.saturating_sub(voters.len() / 2 + 1);
    let away = voters.iter().copied().filter(|ip| !report.discovery.responds(*ip));
    let finding = |ip: Ipv4Addr| {
        let host = report.host_at(ip);
        let code = if host.is_some() { "voter-away" } else { "voter-of-nobody" };
        let seen = match host {
            Some(_) => format!(
                "its discoverd voter is not responding; {spare} more can fail without losing quorum"
            ),
            None => format!(
                "a discoverd voter on an unknown host is not responding; {spare} more can fail without losing quorum"
            ),
        };
        let why = "an unreachable voter counts toward the quorum until it is removed";
        let found = Finding::warning(code, seen).on(report.name_of(ip)).why(why);
        let remove = format!("flynn-host demote --force {ip}");
        match host {
            Some(host) => {
                found.next_on(host.name(), "flynn-host start").or_if("if it stays down", remove)
            }
            None => found.next(remove),
        }
    };
    away.map(finding).collect()
}

fn learners_gone(report: &ClusterReport) -> Vec<Finding> {
    let best = report.discovery.best().map(|(_, response)| response);
    let learners = best.and_then(|response| response.learners.as_ref()).into_iter().flatten();
    let gone =
        learners.filter(|ip| !report.discovery.responds(**ip) && report.host_at(**ip).is_none());
    let finding = |ip: &Ipv4Addr| {
        Finding::warning("member-of-nobody", "a non-voting discoverd member is on an unknown host")
            .on(ip.to_string())
            .why("the leader keeps contacting it, and a machine that reuses its address receives lookups")
            .next(format!("flynn-host forget {ip}"))
    };
    gone.map(finding).collect()
}

/// Reachable hosts whose discoverd does not respond or belongs to no cluster.
fn unreachable_servers(report: &ClusterReport, voters: &BTreeSet<Ipv4Addr>) -> Vec<Finding> {
    let finding = |ip: Ipv4Addr, seen: &str| {
        let found = Finding::warning("discoverd-away", seen)
            .on(report.name_of(ip))
            .why("jobs on this host cannot resolve names or register services");
        match report.job_of(ip, "discoverd") {
            Some(job) => found.next(format!("flynn-host log {}", job.id)),
            None => found.next(report.next_without_job("discoverd")),
        }
    };
    let known =
        |response: &ServerResponse| response.leader.is_some() || !response.voters.is_empty();
    let mut all = Vec::new();
    for (host, _) in report.responding().filter(|(host, _)| host.registered) {
        if let Some(found) = store::of_server(report, host.ip) {
            all.push(found);
            continue;
        }
        let server = report.discovery.responding().find(|(ip, _)| *ip == host.ip);
        match server {
            // Voters have a finding of their own.
            None if !voters.contains(&host.ip) => {
                all.push(finding(host.ip, "its discoverd is not responding"));
            }
            Some((_, response)) if !known(response) => {
                all.push(finding(host.ip, "its discoverd belongs to no cluster"));
            }
            Some((_, response)) if response.leader.is_none() => {
                all.push(finding(host.ip, "its discoverd has no contact with the leader"));
            }
            Some(_) | None => {}
        }
    }
    all
}

fn leases_gone(report: &ClusterReport) -> Vec<Finding> {
    let leases = report.discovery.leases.iter().flatten();
    let gone = leases.filter(|ip| report.host_at(**ip).is_none());
    let finding = |ip: &Ipv4Addr| {
        Finding::warning("lease-of-nobody", "a subnet is leased to an unknown host")
            .on(ip.to_string())
            .why("packets for its old jobs still go to that address")
            .next(format!("flynn-host forget {ip}"))
    };
    gone.map(finding).collect()
}
