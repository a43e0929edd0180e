//! Each rule on a healthy cluster with one fault, and all rules on random faults.

mod discovery;
mod encryption;
mod floating_ip;
mod hosts;
mod platform;
mod teams;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use proptest::prelude::*;

use super::diagnose;
use crate::doctor::finding::{Finding, Severity};
use crate::doctor::report::{
    ClusterReport, DesiredJobs, Discovery, HostReport, HostResponse, JobReport, JobState, Machine,
    NoResponse, Observation, Platform, RouteReport, Server, ServerResponse, Waiting,
};

const GIB: u64 = 1 << 30;

#[test]
fn healthy_cluster_has_no_findings() {
    assert_eq!(diagnose(&healthy(3)), []);
    assert_eq!(diagnose(&healthy(1)), []);
    let mut five = healthy(5);
    // Later hosts are learners.
    let three: BTreeSet<_> = (1..=3).map(ip).collect();
    for server in &mut five.discovery.servers {
        let response = server.response.as_mut().unwrap();
        response.voters.clone_from(&three);
        response.learners = Some([ip(4), ip(5)].into());
    }
    assert_eq!(diagnose(&five), []);
}

#[test]
fn master_key_is_missing_only_if_all_hosts_and_the_controller_lack_it() {
    for (hosts, warnings, is_missing) in
        [(3, 0, false), (3, 1, false), (3, 3, false), (3, 4, true), (1, 1, false), (1, 2, true)]
    {
        let mut report = healthy(hosts);
        report.platform.secrets = Some(controller_api::EncryptionStatus {
            incomplete: false,
            state: controller_api::EncryptionState::On,
            disabled: false,
            master_keys: vec!["3f9c".to_owned()],
            warnings: vec![String::new(); warnings],
        });
        let found = diagnose(&report).first().map(|finding| (finding.code, finding.severity));
        let expected = is_missing.then_some(("master-key-missing", Severity::Critical));
        assert_eq!(found, expected, "{hosts} hosts, {warnings} warnings");
    }
}

#[test]
fn incomplete_encryption_of_secrets_is_reported() {
    let mut report = healthy(1);
    report.platform.secrets = Some(controller_api::EncryptionStatus {
        state: controller_api::EncryptionState::On,
        disabled: false,
        incomplete: true,
        master_keys: Vec::new(),
        warnings: Vec::new(),
    });
    assert_eq!(
        Vec::from_iter(diagnose(&report).iter().map(|it| it.code)),
        ["secrets-not-encrypted"]
    );
}

proptest! {
    /// No report makes a rule panic; every finding has a reason and a command, and the worst comes first.
    #[test]
    fn any_report_yields_complete_findings(hosts in 0_u8..6, breaks in prop::collection::vec((0_usize..9, 0_u8..8), 0..12)) {
        let mut report = healthy(hosts);
        for (kind, n) in breaks {
            break_something(&mut report, kind, n);
        }
        let findings = diagnose(&report);
        prop_assert!(findings.is_sorted_by_key(|finding| finding.severity));
        for finding in &findings {
            prop_assert!(!finding.why.is_empty() && !finding.next.is_empty(), "{finding:?}");
            prop_assert!(finding.next.iter().all(|step| !step.command.is_empty()), "{finding:?}");
        }
        prop_assert_eq!(findings.clone(), diagnose(&report));
        if report.responding().next().is_none() {
            prop_assert!(findings[0].severity == Severity::Critical);
        }
    }
}

fn break_something(report: &mut ClusterReport, kind: usize, n: u8) {
    let host = report.hosts.get_mut(usize::from(n));
    let server = report.discovery.servers.get_mut(usize::from(n));
    match (kind, host, server) {
        (0, Some(_), _) => disconnect(report, n + 1),
        (1, Some(host), _) => host.registered = false,
        (2, Some(host), _) => host.response = Ok(HostResponse::default()),
        (3, _, Some(server)) => server.response = None,
        (4, _, Some(server)) => server.response = Some(ServerResponse::default()),
        (5, _, Some(server)) => {
            server.response = Some(ServerResponse {
                leader: Some(ip(n + 1)),
                voters: [ip(n), ip(n + 2)].into(),
                learners: Some([ip(n + 3)].into()),
                store: None,
            });
        }
        (6, _, _) => report.platform = Platform::default(),
        (7, _, _) => report.discovery.leases = Some([ip(n + 20)].into()),
        (8, Some(host), _) => host.response = Err(NoResponse::NoDaemon),
        (_, _, _) => {}
    }
}

/// Checks the findings for a healthy cluster after `change`, one per line: severity, host, code, first
/// command.
fn check(hosts: u8, change: impl FnOnce(&mut ClusterReport), expected: &str) {
    let mut report = healthy(hosts);
    change(&mut report);
    let expected: Vec<_> =
        expected.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    assert_eq!(lines(&diagnose(&report)), expected);
}

fn lines(findings: &[Finding]) -> Vec<String> {
    let line = |finding: &Finding| {
        let severity = format!("{:?}", finding.severity).to_lowercase();
        let host = finding.host.iter().map(|host| format!("{host} ")).collect::<String>();
        let step = finding.next.first().unwrap();
        let on = step.on.iter().map(|host| format!("on {host}: ")).collect::<String>();
        format!("{severity} {host}{} {on}{}", finding.code, step.command)
    };
    findings.iter().map(line).collect()
}

fn ip(n: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, n)
}

fn job(host: &str, app: &str, process: &str) -> JobReport {
    JobReport {
        id: format!("{host}-{app}"),
        app: app.to_owned(),
        process: process.to_owned(),
        kept: true,
        ..JobReport::default()
    }
}

/// Healthy hosts 1 to `hosts`, all voters; host1 leads and runs the database.
fn healthy(hosts: u8) -> ClusterReport {
    let all: BTreeSet<_> = (1..=hosts).map(ip).collect();
    let leader = all.first().copied();
    let server = |ip| {
        let response = ServerResponse {
            leader,
            voters: all.clone(),
            learners: Some(BTreeSet::new()),
            store: None,
        };
        Server { ip, response: Some(response) }
    };
    let services = ["controller-scheduler", "router-api"].map(|name| (name.to_owned(), 1));
    ClusterReport {
        hosts: (1..=hosts).map(|n| healthy_host(n, &all)).collect(),
        discovery: Discovery {
            servers: all.iter().copied().map(server).collect(),
            leases: Some(all.clone()),
        },
        platform: Platform {
            services: Some(services.into()),
            database: Observation::Healthy,
            controller: Observation::Healthy,
            desired: Some(Vec::new()),
            ..Platform::default()
        },
    }
}

fn healthy_host(n: u8, all: &BTreeSet<Ipv4Addr>) -> HostReport {
    let id = format!("host{n}");
    let mut jobs = vec![job(&id, "discoverd", "app")];
    if n == 1 {
        jobs.extend([job(&id, "postgres", "postgres"), job(&id, "controller", "web")]);
    }
    let machine = Machine {
        data_dir: "/data".to_owned(),
        disk: (50 * GIB, 100 * GIB),
        memory: (4 * GIB, 8 * GIB),
        clock: (3, 5),
        members: all.iter().copied().filter(|other| *other != ip(n)).collect(),
    };
    let response = HostResponse {
        version: "1".to_owned(),
        draining: false,
        subnet: Some(format!("100.100.{n}.1/24")),
        jobs,
        requires_credential: Some(true),
        machine: Some(machine),
        ..HostResponse::default()
    };
    HostReport { ip: ip(n), id: Some(id), registered: true, response: Ok(response) }
}

/// A healthy, registered third host without a vote.
fn add_third(report: &mut ClusterReport) {
    let all: BTreeSet<_> = (1..=3).map(ip).collect();
    report.hosts.push(healthy_host(3, &all));
    (0..2).for_each(|n| machine(report, n).members.clone_from(&all));
    let response = report.discovery.servers[0].response.clone();
    report.discovery.servers.push(Server { ip: ip(3), response });
}

/// A host whose machine does not respond.
fn disconnect(report: &mut ClusterReport, n: u8) {
    let at = usize::from(n) - 1;
    report.hosts[at].response = Err(NoResponse::Unreachable("timed out".to_owned()));
    report.discovery.servers[at].response = None;
}

fn machine(report: &mut ClusterReport, at: usize) -> &mut Machine {
    report.hosts[at].response.as_mut().unwrap().machine.as_mut().unwrap()
}

fn each_server(report: &mut ClusterReport, change: impl Fn(&mut ServerResponse)) {
    report
        .discovery
        .servers
        .iter_mut()
        .filter_map(|server| server.response.as_mut())
        .for_each(change);
}

fn each_host(report: &mut ClusterReport, change: impl Fn(&mut HostResponse)) {
    report.hosts.iter_mut().filter_map(|host| host.response.as_mut().ok()).for_each(change);
}
