//! Whether this host can serve a floating IP: its network interface, its router and its hook.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use host_api::{FloatingIp, HEALTH_CHECK_PATH};
use host_network::{Block, FloatingAddress};
use kit_diagnostics::with_causes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Conditions, Participant, hook};
use crate::host::Host;
use crate::members;

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(2);
/// After this many failed checks in a row, the router is considered down.
const MAX_FAILURES: u32 = 2;

impl Conditions {
    pub(super) fn set_address(&mut self, found: Result<FloatingAddress, String>) {
        self.interface_error = found.as_ref().err().cloned();
        self.address = found.ok().or(self.address.take());
    }
}

/// Why this host could not hold a new floating IP. With `probe`, also if another machine uses the address.
pub(crate) async fn check(host: &Host, config: &FloatingIp, probe: bool) -> Result<(), String> {
    let (ip, members) = (config.address, members::with_subnets(host));
    if members.contains(&ip) {
        return Err(format!("{ip} is the address of a host"));
    }
    let is_stranger = |ip: &&Ipv4Addr| **ip != host.config.external_ip && !members.contains(*ip);
    if let Some(stranger) = config.hosts.iter().find(is_stranger) {
        return Err(format!("{stranger} is not a member of the cluster"));
    }
    let network = host.settings.now().network.and_then(|network| network.overlay);
    let network = network.and_then(|overlay| overlay.network.parse::<Block>().ok());
    if let Some(network) = network.filter(|network| network.contains(ip)) {
        return Err(format!("{ip} is in the job network {network}"));
    }
    if let Some(path) = &config.hook {
        hook::check_file(path).await?;
    }
    let address = find_address(host, config).await?;
    if !probe {
        return Ok(());
    }
    let is_in_use = tokio::task::spawn_blocking(move || address.is_in_use()).await;
    match is_in_use.map_err(io::Error::other).flatten() {
        Ok(false) => Ok(()),
        Ok(true) => Err(format!("another machine responds to ARP requests for {ip}")),
        Err(error) => Err(format!("cannot send ARP requests: {error}")),
    }
}

pub(super) async fn find_address(
    host: &Host,
    config: &FloatingIp,
) -> Result<FloatingAddress, String> {
    // A hook routes the address to this host, so it need not be in a local subnet.
    let fallback = config.hook.is_some().then_some(host.config.external_ip);
    let found = FloatingAddress::find(config.address, config.interface.as_deref(), fallback).await;
    let address = found.map_err(|error| with_causes(&error))?;
    if config.hook.is_none() && !address.has_arp() {
        return Err(format!("network interface {} does not use ARP", address.interface()));
    }
    Ok(address)
}

/// Keeps the conditions of the interface and the router current.
pub(super) async fn monitor(host: Arc<Host>, participant: Arc<Participant>) {
    let port = participant.config.ports.first().copied().unwrap_or_default();
    let mut failures = 0_u32;
    loop {
        let found = find_address(&host, &participant.config).await;
        participant.conditions.lock().set_address(found);
        let status = tokio::time::timeout(TIMEOUT, status_class(port)).await;
        let error = match status.map_err(io::Error::from).flatten() {
            // A draining host's router reports 503, but still serves requests.
            Ok(b'5') if !host.settings.now().draining => {
                Some(format!("the router on port {port} is not ready"))
            }
            Ok(_) => None,
            Err(error) => Some(format!("the router on port {port} is not responding: {error}")),
        };
        failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
        if failures == 0 || failures >= MAX_FAILURES {
            participant.conditions.lock().router_error = error;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The first digit of the status of the router's health check. Other proxies respond with 404, and a port
/// for TLS with an alert: both show that the server is running.
async fn status_class(port: u16) -> io::Result<u8> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let request =
        format!("GET {HEALTH_CHECK_PATH} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = [0; 1024];
    match stream.read(&mut response).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(response["HTTP/1.1 ".len()]),
    }
}
