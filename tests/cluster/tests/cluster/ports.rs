//! Every listening socket of a host is known, and only the router's public ports respond to a
//! machine outside the cluster. The table in docs/operating/firewalls.md lists the same ports.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use cluster_tests::on_platform;
use harness::hosts::{Host, Hosts};

/// How long a probe waits for a response that must not come, and for one that must.
const CLOSED_TIMEOUT: Duration = Duration::from_secs(1);
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// A DNS query for `controller.discoverd`.
const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0acontroller\x09discoverd\0\0\x01\0\x01";
/// IPv6 addresses that the test gives to the host and to the outsider.
const HOST_V6: &str = "fd00:f1::1";
const OUTSIDER_V6: &str = "fd00:f1::2";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Protocol {
    Tcp,
    Udp,
}

/// Whether a port is public; an unknown port is an error.
fn is_public(protocol: Protocol, address: SocketAddr) -> anyhow::Result<bool> {
    match (protocol, address.port()) {
        (Protocol::Tcp, 80 | 443 | 2222 | 3000..=3500) | (Protocol::Udp, 3000..=3500) => Ok(true),
        (Protocol::Tcp, 53 | 1111 | 1113 | 5000 | 5002) | (Protocol::Udp, 53 | 8472) => Ok(false),
        _ => bail!("unknown listening socket {protocol:?} {address}: guard it and document it"),
    }
}

#[test]
fn only_the_routers_ports_respond_outside_the_cluster() {
    on_platform("ports1", async |platform| {
        let host = &platform.node.host;
        let outsider = Hosts::in_sandbox()?.add("outsider")?;
        let own = output(host.command("ip").args(["-4", "-brief", "addr"]))?;
        ensure!(!own.contains(" 172.31.0.1/"), "the host has its gateway's address: {own}");
        let mut addresses = vec![IpAddr::V4(host.ip)];
        if std::path::Path::new("/proc/sys/net/ipv6").exists() {
            for (machine, ip) in [(&**host, HOST_V6), (&outsider, OUTSIDER_V6)] {
                let ip = format!("{ip}/64");
                output(machine.command("ip").args(["addr", "add", &ip, "dev", "eth0", "nodad"]))?;
            }
            addresses.push(HOST_V6.parse()?);
        } else {
            let line = "\nunsupported: only_the_routers_ports_respond_outside_the_cluster (IPv6): the kernel has no IPv6\n";
            std::io::Write::write_all(&mut std::io::stdout(), line.as_bytes())?;
        }
        // A neighbour can route the host's other addresses, such as the bridge's, through it.
        let gateway = host.ip.to_string();
        output(outsider.command("ip").args(["route", "replace", "default", "via", &gateway]))?;

        let sockets = listening(host)?;
        for port in [80, 443, 1111, 1113, 5000] {
            ensure!(sockets.iter().any(|(_, at)| at.port() == port), "no {port} in {sockets:?}");
        }
        let mut probes = BTreeSet::new();
        for (protocol, socket) in sockets {
            let is_public = is_public(protocol, socket)?;
            let own = Some(socket.ip()).filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
            for ip in addresses.iter().copied().chain(own) {
                // Ports of TCP routes may be reserved without being served.
                let must_respond = is_public
                    && ip.is_ipv4() == socket.is_ipv4()
                    && matches!(socket.port(), 80 | 443);
                if must_respond || !is_public {
                    probes.insert((protocol, SocketAddr::new(ip, socket.port()), must_respond));
                }
            }
        }
        let network = File::open(format!("/proc/{}/ns/net", outsider.init_pid()))?;
        std::thread::scope(|scope| {
            let network = &network;
            let spawn =
                |(protocol, to, want)| scope.spawn(move || probe(network, protocol, to, want));
            let threads: Vec<_> = probes.into_iter().map(spawn).collect();
            threads.into_iter().try_for_each(|thread| thread.join().unwrap())
        })
    });
}

/// The host's listening TCP and UDP sockets, IPv4 and IPv6.
fn listening(host: &Host) -> anyhow::Result<BTreeSet<(Protocol, SocketAddr)>> {
    let mut sockets = BTreeSet::new();
    for (protocol, flag) in [(Protocol::Tcp, "--tcp"), (Protocol::Udp, "--udp")] {
        let mut ss = host.command("ss");
        for line in output(ss.args(["--no-header", "--listening", "--numeric", flag]))?.lines() {
            let local = line.split_whitespace().nth(3).and_then(|local| local.rsplit_once(':'));
            let (ip, port) = local.with_context(|| format!("no address in {line:?}"))?;
            let ip = ip.split('%').next().unwrap_or(ip).trim_matches(['[', ']']).replace('*', "::");
            sockets.insert((protocol, SocketAddr::new(ip.parse()?, port.parse()?)));
        }
    }
    Ok(sockets)
}

/// Moves the calling thread into `network` and checks whether the address responds.
fn probe(network: &File, protocol: Protocol, to: SocketAddr, want: bool) -> anyhow::Result<()> {
    // SAFETY: the descriptor is open, and the call only changes this thread's network namespace.
    let entered = unsafe { libc::setns(network.as_raw_fd(), libc::CLONE_NEWNET) };
    ensure!(entered == 0, "setns: {}", std::io::Error::last_os_error());
    let timeout = if want { OPEN_TIMEOUT } else { CLOSED_TIMEOUT };
    let responds = match protocol {
        Protocol::Tcp => TcpStream::connect_timeout(&to, timeout).is_ok(),
        Protocol::Udp => {
            let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
            socket.set_read_timeout(Some(timeout))?;
            socket.send_to(QUERY, to)?;
            socket.recv(&mut [0; 512]).is_ok()
        }
    };
    ensure!(responds == want, "{protocol:?} {to}: responds is {responds}, expected {want}");
    Ok(())
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let done = command.output()?;
    ensure!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(String::from_utf8(done.stdout)?)
}
