//! WireGuard between hosts: their modes, their keys, and the tunnel between each pair. A cluster that does not use it
//! has no finding: the summary says so.

use std::net::Ipv4Addr;

use host_api::{EncryptionMode, EncryptionStatus, PeerProbe};

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostReport};

const ENABLE: &str = "flynn-host encryption enable";

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut findings = Vec::from_iter(incomplete(report));
    for (host, response) in report.responding() {
        let status = response.encryption.as_ref().filter(|it| it.mode != EncryptionMode::Off);
        let Some(status) = status else { continue };
        let mut found = keys(report, host, status);
        if let Some(problem) = &status.problem {
            let seen = format!("cannot configure WireGuard: {problem}");
            found.push(
                broken(status, "wireguard-problem", seen)
                    .next_on(host.name(), "journalctl -u flynn-host"),
            );
        } else {
            found.extend(response.probes.iter().filter_map(|it| tunnel(report, host, status, it)));
        }
        findings.extend(found.into_iter().map(|finding| finding.on(host.name())));
    }
    findings
}

fn incomplete(report: &ClusterReport) -> Option<Finding> {
    let modes: Vec<_> = report.encryption().map(|(host, status)| (host, status.mode)).collect();
    let all_are = |wanted| modes.iter().all(|(_, mode)| *mode == wanted);
    if all_are(EncryptionMode::Off) || all_are(EncryptionMode::Required) {
        return None;
    }
    let modes: Vec<_> =
        modes.iter().map(|(host, mode)| format!("{} {mode}", host.name())).collect();
    let seen =
        format!("the switch of encryption between hosts is incomplete: {}", modes.join(", "));
    let finding = Finding::warning("encryption-incomplete", seen)
        .why("some hosts send or accept unencrypted traffic");
    Some(finding.next(ENABLE).or_if("to switch back", "flynn-host encryption disable"))
}

/// Compares a host's peers with the cluster's hosts.
fn keys(report: &ClusterReport, host: &HostReport, status: &EncryptionStatus) -> Vec<Finding> {
    let peers = || status.peers.iter().map(|it| &it.peer);
    let others = report.encryption().filter(|(other, _)| other.ip != host.ip);
    let missing: Vec<Ipv4Addr> = others
        .filter_map(|(_, other)| other.own.as_ref())
        .filter(|own| peers().all(|peer| peer.public_key != own.public_key))
        .map(|own| own.address)
        .collect();
    let mut findings = Vec::new();
    if !missing.is_empty() {
        let seen = format!("lacks the WireGuard key of {}", report.names_of(&missing));
        findings.push(broken(status, "wireguard-key-missing", seen).next(ENABLE));
    }
    for ip in peers().map(|peer| peer.address).filter(|ip| report.host_at(*ip).is_none()) {
        let seen = format!("accepts the WireGuard key of {ip}, which is not a member");
        let finding = Finding::warning("wireguard-key-stale", seen)
            .why("that machine can still send packets through the tunnel");
        findings.push(finding.next(format!("flynn-host forget {ip}")));
    }
    findings
}

fn tunnel(
    report: &ClusterReport,
    host: &HostReport,
    status: &EncryptionStatus,
    probe: &PeerProbe,
) -> Option<Finding> {
    let other = report.host_at(probe.address)?;
    let peer = status.peers.iter().find(|it| it.peer.address == probe.address)?;
    let (name, endpoint) = (other.name(), peer.peer.endpoint);
    match probe.largest_packet {
        None => {
            let handshake = match peer.handshake_age {
                Some(age) => format!("the last handshake was {age} s ago"),
                None => "there was no handshake".to_owned(),
            };
            let seen = format!("cannot reach {name} through WireGuard at {endpoint}: {handshake}");
            let finding = match other.response {
                Ok(_) => broken(status, "wireguard-unreachable", seen),
                Err(_) => Finding::note("wireguard-unreachable", seen)
                    .why("if that host is running, a firewall may block this UDP port"),
            };
            Some(finding.next_on(name, format!("tcpdump -ni any udp port {}", endpoint.port())))
        }
        Some(size) if size < probe.mtu => {
            let seen = format!(
                "loses WireGuard packets to {name}: the MTU is {}, but only {size} bytes pass",
                probe.mtu
            );
            let fix = format!(
                "add --wireguard-mtu {size} to /etc/flynn/host.json, and restart flynn-host"
            );
            let finding = broken(status, "wireguard-mtu", seen)
                .why("small requests work, but large transfers through the tunnel hang");
            Some(finding.next_on(host.name(), fix))
        }
        Some(_) => None,
    }
}

/// A fault is critical once the host sends through the tunnel.
fn broken(status: &EncryptionStatus, code: &'static str, seen: String) -> Finding {
    if status.mode >= EncryptionMode::Sending {
        Finding::critical(code, seen).why("the hosts and their jobs cannot reach each other")
    } else {
        Finding::warning(code, seen).why("encryption cannot be enabled")
    }
}
