//! Findings about the floating IP.

use host_api::{FloatingIp, FloatingIpSetting, FloatingIpStatus};

use super::{ClusterReport, check, each_host, ip};

/// Sets a floating IP on these hosts. The first holds it.
fn set(report: &mut ClusterReport, hosts: &[u8]) {
    let hosts = hosts.iter().copied().map(ip).collect();
    let config =
        FloatingIp { address: ip(99), hosts, ports: vec![80], interface: None, hook: None };
    let setting = FloatingIpSetting { generation: 1, floating_ip: Some(config) };
    let standby = FloatingIpStatus { setting, ..FloatingIpStatus::default() };
    each_host(report, |host| host.floating_ip = Some(standby.clone()));
    status(report, 0).holding = true;
}

fn status(report: &mut ClusterReport, at: usize) -> &mut FloatingIpStatus {
    report.hosts[at].response.as_mut().unwrap().floating_ip.as_mut().unwrap()
}

#[test]
fn a_floating_ip_needs_a_holder_and_current_hosts() {
    check(3, |report| set(report, &[1, 2, 3]), "");
    check(1, |report| set(report, &[1]), "");
    let outdated = "warning floating-ip-hosts flynn-host floating-ip set 192.0.2.99 --ports 80";
    check(3, |report| set(report, &[1]), outdated);
    check(3, |report| set(report, &[1, 2, 3, 4]), outdated);
    let unheld = |report: &mut ClusterReport| {
        set(report, &[1, 2, 3]);
        status(report, 0).holding = false;
        status(report, 1).problem = Some("the router is not ready".to_owned());
    };
    let expected = "critical floating-ip-unheld flynn-host floating-ip
        warning host2 floating-ip-problem flynn-host floating-ip";
    check(3, unheld, expected);
    let removed = |report: &mut ClusterReport| {
        set(report, &[1]);
        status(report, 2).setting = FloatingIpSetting { generation: 2, floating_ip: None };
    };
    check(3, removed, "");
}
