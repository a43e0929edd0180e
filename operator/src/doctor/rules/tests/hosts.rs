//! Findings about hosts and their machines.

use super::*;

#[test]
fn no_host_responds() {
    check(
        3,
        |report| (1..=3).for_each(|n| disconnect(report, n)),
        "critical no-host flynn-host start",
    );
    assert_eq!(lines(&diagnose(&ClusterReport::default())), ["critical no-host flynn-host start"]);
}

#[test]
fn unreachable_host_and_its_vote() {
    check(
        3,
        |report| disconnect(report, 2),
        "warning host2 host-silent ping -c 3 192.0.2.2
         warning host2 voter-away on host2: flynn-host start",
    );
    check(
        3,
        |report| {
            report.hosts[1].response = Err(NoResponse::NoDaemon);
        },
        "warning host2 host-no-daemon on host2: flynn-host start",
    );
}

#[test]
fn hosts_that_others_do_not_know() {
    check(
        3,
        |report| report.hosts[2].registered = false,
        "warning host3 host-unregistered flynn-host admit 192.0.2.3",
    );
    check(
        3,
        |report| {
            machine(report, 0).members.remove(&ip(3));
        },
        "warning host3 host-stranger flynn-host admit 192.0.2.3",
    );
    check(
        3,
        |report| {
            report.hosts[1].response.as_mut().unwrap().draining = true;
        },
        "note host2 host-draining flynn-host drain --end host2",
    );
    check(
        3,
        |report| report.hosts[1].response.as_mut().unwrap().version = "2".to_owned(),
        "warning versions-differ on host2: flynn-host update --file PACKAGE   # use the newest version",
    );
    check(
        2,
        |report| {
            each_server(report, |response| {
                response.voters = [ip(1)].into();
                response.learners = Some([ip(2)].into());
            });
        },
        "warning two-hosts flynn-host join-token   # then run `flynn-host join` on a third host",
    );
}

#[test]
fn hosts_of_different_architectures() {
    let arm64 = host_api::Architecture::Arm64;
    check(
        3,
        |report| report.hosts[1].response.as_mut().unwrap().architecture = arm64,
        "warning architectures-differ flynn-host drain host2   # then remove that host",
    );
    check(3, |report| each_host(report, |response| response.architecture = arm64), "");
}

#[test]
fn hosts_that_accept_calls_without_the_credential() {
    let expected = "note credential-not-required flynn-host update --no-download";
    let set = |required| move |response: &mut HostResponse| response.requires_credential = required;
    check(3, |report| each_host(report, set(Some(false))), expected);
    check(3, |report| each_host(report, set(None)), "");
}

#[test]
fn low_disk_low_memory_and_missing_network() {
    for (free, total, expected) in [
        (GIB / 8, 100 * GIB, "critical host2 disk-full on host2: flynn-host disk --data-dir /data"),
        (GIB, 100 * GIB, "critical host2 disk-full on host2: flynn-host disk --data-dir /data"),
        (3 * GIB, 100 * GIB, "warning host2 disk-low on host2: flynn-host disk --data-dir /data"),
        (3 * GIB, 20 * GIB, ""),
        (8 * GIB, 100 * GIB, ""),
        (0, 0, ""),
    ] {
        check(3, |report| machine(report, 1).disk = (free, total), expected);
    }
    check(
        3,
        |report| machine(report, 1).memory = (GIB / 16, 8 * GIB),
        "warning host2 memory-low on host2: ps -eo pid,rss,args --sort=-rss | head",
    );
    check(
        3,
        |report| report.hosts[1].response.as_mut().unwrap().subnet = None,
        "critical host2 no-network flynn -a flannel ps",
    );
}

#[test]
fn clocks_that_differ() {
    let expected = "warning host2 clock-skew on host2: timedatectl set-ntp true   # or start another NTP client";
    check(3, |report| machine(report, 1).clock = (60_000, 5), expected);
    check(3, |report| machine(report, 1).clock = (-60_000, 5), expected);
    check(3, |report| machine(report, 1).clock = (60_000, 60_000), "");
    check(3, |report| machine(report, 1).clock = (1_500, 5), "");
    // The clock of this machine is the wrong one.
    check(3, |report| (0..3).for_each(|n| machine(report, n).clock = (90_000 + n as i64, 5)), "");
}

#[test]
fn kernel_settings_and_apparmor_are_reported() {
    use host_api::{ConflictKind, NetworkConflict};
    for (kind, expected) in [
        (ConflictKind::SettingRepaired, "warning host1 kernel-setting-repaired on host1: sysctl"),
        (ConflictKind::SettingWrong, "critical host1 kernel-setting-wrong on host1: sysctl"),
        (ConflictKind::HostProfiles, "warning host1 apparmor-confines-jobs on host1: sysctl"),
    ] {
        let conflict =
            NetworkConflict { kind, message: "m".into(), commands: vec!["sysctl".into()] };
        check(3, |it| it.hosts[0].response.as_mut().unwrap().conflicts.push(conflict), expected);
    }
}
