//! Derives findings from a report. Each rule is a pure function of the report.
//!
//! Findings that certainly follow from another one are left out: without a leader of discoverd no host is
//! reported as unregistered.

mod backups;
mod certificates;
mod databases;
mod discovery;
mod encryption;
mod floating_ip;
mod hold;
mod hosts;
mod jobs;
mod machines;
mod master_keys;
mod network;
mod platform;
mod receivers;
mod routes;
mod shared_databases;
pub(super) mod store;
mod teams;
#[cfg(test)]
mod tests;
mod unsafe_apps;
mod versions;

use super::finding::Finding;
use super::report::ClusterReport;

pub(crate) use self::discovery::{Quorum, quorum};

/// All findings, the worst first; those of one severity in order of the rules, from hosts up to domains.
pub(crate) fn diagnose(report: &ClusterReport) -> Vec<Finding> {
    let rules: [fn(&ClusterReport) -> Vec<Finding>; 19] = [
        hold::findings,
        hosts::findings,
        machines::findings,
        network::findings,
        encryption::findings,
        teams::findings,
        discovery::findings,
        master_keys::findings,
        platform::findings,
        databases::findings,
        versions::findings,
        shared_databases::findings,
        floating_ip::findings,
        routes::findings,
        certificates::findings,
        jobs::findings,
        unsafe_apps::findings,
        backups::findings,
        receivers::findings,
    ];
    let mut findings: Vec<_> = rules.iter().flat_map(|rule| rule(report)).collect();
    findings.sort_by_key(|finding| finding.severity);
    findings
}
