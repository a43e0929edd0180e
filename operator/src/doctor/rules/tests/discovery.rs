//! Findings about discoverd and what is kept in it.

use super::*;

#[test]
fn lost_quorum_suppresses_dependent_findings() {
    check(
        3,
        |report| {
            (2..=3).for_each(|n| disconnect(report, n));
            report.discovery.servers[0].response.as_mut().unwrap().leader = None;
            report.hosts.iter_mut().for_each(|host| host.registered = false);
            report.platform.services = Some(BTreeMap::new());
        },
        "critical quorum-lost on host2: flynn-host start
         warning host2 host-silent ping -c 3 192.0.2.2
         warning host3 host-silent ping -c 3 192.0.2.3",
    );
}

#[test]
fn lost_quorum_reports_voter_counts() {
    let mut report = healthy(3);
    (2..=3).for_each(|n| disconnect(&mut report, n));
    report.discovery.servers[0].response.as_mut().unwrap().leader = None;
    let findings = diagnose(&report);
    assert_eq!(
        findings[0].seen,
        "discoverd has no quorum: 1 of 3 voters respond, 2 are required; unreachable: host2, host3"
    );
    let last = findings[0].next.last().unwrap();
    assert_eq!(
        (last.when.as_deref(), last.command.as_str()),
        (Some("if they cannot be recovered"), "flynn-host fix")
    );
}

#[test]
fn voters_without_a_leader() {
    check(
        3,
        |report| each_server(report, |response| response.leader = None),
        "critical no-leader flynn-host doctor   # retry: an election takes two seconds",
    );
    check(
        1,
        |report| each_server(report, |response| *response = ServerResponse::default()),
        "critical discoverd-unfounded flynn-host ps   # then: flynn-host log of a discoverd job lists the missing voters",
    );
}

#[test]
fn no_discoverd_at_all() {
    let gone = |report: &mut ClusterReport| {
        report.discovery = Discovery::default();
        for server in 1..=3 {
            report.discovery.servers.push(Server { ip: ip(server), response: None });
        }
        report.platform = Platform::default();
    };
    check(
        3,
        gone,
        "critical no-discoverd flynn-host log --host-url http://192.0.2.1:1113 host1-discoverd",
    );
    check(
        3,
        |report| {
            gone(report);
            each_host(report, |response| response.jobs.clear());
        },
        "critical no-platform CLUSTER_DOMAIN=example.com flynn-host bootstrap",
    );
}

#[test]
fn two_leaders() {
    check(
        3,
        |report| report.discovery.servers[1].response.as_mut().unwrap().leader = Some(ip(2)),
        "critical two-leaders flynn-host doctor   # retry: a replaced leader steps down within seconds",
    );
}

#[test]
fn even_or_too_few_voters() {
    let voters = |n: u8| {
        move |report: &mut ClusterReport| {
            let voters: BTreeSet<_> = (1..=n).map(ip).collect();
            each_server(report, |response| response.voters.clone_from(&voters));
        }
    };
    check(5, voters(4), "warning voters-even flynn-host promote 192.0.2.5");
    check(4, voters(4), "warning voters-even flynn-host demote 192.0.2.4");
    check(3, voters(1), "warning voters-few flynn-host promote 192.0.2.2");
    check(4, voters(3), "");
}

#[test]
fn stale_entries_of_lost_hosts() {
    check(
        3,
        |report| {
            each_server(report, |response| {
                response.voters = [ip(1), ip(2), ip(9)].into();
                response.learners = Some([ip(3), ip(8)].into());
            });
            let leases = report.discovery.leases.as_mut().unwrap();
            leases.extend([ip(7)]);
        },
        "warning 192.0.2.9 voter-of-nobody flynn-host demote --force 192.0.2.9
         warning 192.0.2.8 member-of-nobody flynn-host forget 192.0.2.8
         warning 192.0.2.7 lease-of-nobody flynn-host forget 192.0.2.7",
    );
}

#[test]
fn unreachable_or_partitioned_discoverd() {
    let learner = |report: &mut ClusterReport| {
        each_server(report, |response| {
            response.voters = [ip(1)].into();
            response.learners = Some([ip(2)].into());
        });
    };
    check(
        2,
        |report| {
            learner(report);
            report.discovery.servers[1].response = None;
            add_third(report);
        },
        "warning voters-few flynn-host promote 192.0.2.2
         warning host2 discoverd-away flynn-host log host2-discoverd",
    );
    check(
        3,
        |report| report.discovery.servers[2].response.as_mut().unwrap().leader = None,
        "warning host3 discoverd-away flynn-host log host3-discoverd",
    );
    check(
        3,
        |report| report.discovery.servers[2].response = Some(ServerResponse::default()),
        "warning host3 discoverd-away flynn-host log host3-discoverd",
    );
}

#[test]
fn servers_on_etcd_report_their_store_and_have_no_voters() {
    use discoverd_api::{ExternalStore, StoreProblem, StoreProblemKind as Kind};
    let on_etcd = |report: &mut ClusterReport, problems: &[Option<Kind>]| {
        for (server, kind) in report.discovery.servers.iter_mut().zip(problems) {
            let problem = kind.map(|kind| StoreProblem { kind, message: String::new() });
            let response = server.response.as_mut().unwrap();
            response.leader = response.leader.filter(|_| problem.is_none());
            let index = u64::from(server.ip == ip(2));
            response.store = Some(ExternalStore { url: String::new(), index, problem });
        }
    };
    check(2, |report| on_etcd(report, &[None; 2]), "");
    check(
        3,
        |report| {
            on_etcd(report, &[None, Some(Kind::Unavailable), None]);
            report.discovery.servers[2].response = None;
        },
        "warning host2 store-unavailable on host2: etcdctl endpoint health --cluster
         warning host3 discoverd-away flynn-host log host3-discoverd",
    );
    for (kind, code, source) in
        [(Kind::Full, "store-full", None), (Kind::Lost, "store-lost", Some(ip(2)))]
    {
        let mut report = healthy(3);
        on_etcd(&mut report, &[Some(kind); 3]);
        let diagnosis = crate::doctor::Diagnosis::new(report);
        assert_eq!(diagnosis.findings.iter().map(|it| it.code).collect::<Vec<_>>(), [code]);
        assert_eq!((diagnosis.newest_copy(), diagnosis.lost_quorum()), (source, None));
    }
}
