//! discoverd on etcd: it has no voters, and each server reports why it cannot use the store.

use std::net::Ipv4Addr;

use discoverd_api::{ExternalStore, StoreProblem, StoreProblemKind};

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

/// The responding servers that use etcd.
pub(crate) fn stores(report: &ClusterReport) -> impl Iterator<Item = (Ipv4Addr, &ExternalStore)> {
    report.discovery.responding().filter_map(|(ip, response)| Some((ip, response.store.as_ref()?)))
}

/// The finding for a cluster without a leader. Lost data comes first, because it outlasts the other problems.
pub(super) fn leaderless(report: &ClusterReport) -> Finding {
    let problems = stores(report).filter_map(|(_, store)| store.problem.as_ref());
    let Some(problem) = problems.min_by_key(|problem| problem.kind != StoreProblemKind::Lost)
    else {
        return Finding::critical("no-leader", "discoverd can reach etcd, but has no leader")
            .why("nothing can be registered, moved or deployed until a leader is elected")
            .next("flynn-host doctor   # retry: an election takes five seconds");
    };
    let (code, remedy) = describe(problem);
    Finding::critical(code, format!("discoverd has no leader: {}", problem.message))
        .why("nothing can be registered, moved or deployed; running jobs and DNS continue")
        .next(remedy)
}

/// The finding for one server that cannot use the store, although others can.
pub(super) fn of_server(report: &ClusterReport, ip: Ipv4Addr) -> Option<Finding> {
    let problem = stores(report).find(|(at, _)| *at == ip)?.1.problem.as_ref()?;
    let (code, remedy) = describe(problem);
    let found =
        Finding::warning(code, format!("its discoverd is out of date: {}", problem.message))
            .on(report.name_of(ip))
            .why("jobs on this host get old addresses, and cannot register services");
    Some(found.next_on(report.name_of(ip), remedy))
}

fn describe(problem: &StoreProblem) -> (&'static str, &'static str) {
    match problem.kind {
        StoreProblemKind::Unavailable => ("store-unavailable", "etcdctl endpoint health --cluster"),
        StoreProblemKind::Refused => {
            ("store-refused", "etcdctl user get USER --detail   # restore its password and role")
        }
        StoreProblemKind::Full => {
            ("store-full", "etcdctl alarm list   # then compact, defrag, and disarm the alarm")
        }
        StoreProblemKind::Foreign => {
            ("store-foreign", "etcdctl get /PREFIX/head   # each cluster needs its own prefix")
        }
        StoreProblemKind::Lost => ("store-lost", "flynn-host fix"),
    }
}
