//! Moves all hosts of a cluster from mode to mode.
//!
//! Each round reads the members and their modes again, and moves only the hosts that are furthest behind, by one mode.
//! So no two hosts are ever more than one mode apart, the next run continues an interrupted one in either direction,
//! and a host that joins meanwhile is included. It needs neither discoverd nor the platform.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::join_all;
use host_api::EncryptionMode::{Off, Prepared, Required, Sending};
use host_api::{
    CredentialChange, CredentialOrder, EncryptionMode, EncryptionStatus, HostClient, Peer,
    PeerList, PeerProbe,
};
use kit_http::{ClientError, ErrorCode};

use crate::hinted;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long an attempt may fail before the command says why it waits.
const QUIET: Duration = Duration::from_secs(5);
/// A switch takes four rounds, and more if hosts join.
const MAX_ROUNDS: usize = 12;
/// Hosts accept three keys, and have sent all of them to each other unencrypted.
const ROTATIONS: usize = 3;
const CONTENDED: &str = "the hosts' modes keep changing: another switch may be running";

/// A host that responded.
pub(super) struct Host {
    pub(super) id: String,
    addr: SocketAddrV4,
    client: HostClient,
    is_local: bool,
    pub(super) members: Vec<Ipv4Addr>,
    pub(super) has_discoverd: bool,
    pub(super) status: EncryptionStatus,
}

pub(super) struct Switch {
    pub(super) local: HostClient,
    /// Hosts that the members may not know yet.
    pub(super) more: Vec<Ipv4Addr>,
    /// How long each step is retried.
    pub(super) timeout: Duration,
    pub(super) print: fn(&str),
}

impl Switch {
    pub(super) async fn enable(&self) -> anyhow::Result<()> {
        for _ in 0..MAX_ROUNDS {
            let hosts = self.hosts().await?;
            if let Some(reasons) = unsupported(&hosts) {
                bail!("not all hosts can use WireGuard: {reasons}");
            }
            let lowest = hosts.iter().map(|host| host.status.mode).min().unwrap_or_default();
            if lowest != Off {
                let connected = self.retry(async || connect(&hosts).await).await;
                connected.map_err(|error| hinted(error, "fix this, then run the command again"))?;
            }
            let next = match lowest {
                Off => Prepared,
                Prepared => Sending,
                Sending => Required,
                Required => return self.replace_credential().await,
            };
            self.step(&hosts, lowest, next).await?;
        }
        bail!(CONTENDED)
    }

    pub(super) async fn disable(&self) -> anyhow::Result<()> {
        for _ in 0..MAX_ROUNDS {
            let hosts = self.hosts().await?;
            let highest = hosts.iter().map(|host| host.status.mode).max().unwrap_or_default();
            let next = match highest {
                Required => Sending,
                Sending => Prepared,
                Prepared => Off,
                Off => return Ok(()),
            };
            if highest == Sending {
                self.try_unencrypted().await?;
            }
            self.step(&hosts, highest, next).await?;
        }
        bail!(CONTENDED)
    }

    /// Behind NAT or a firewall, the tunnel may be the only path. Only the local host can be told to take it again.
    async fn try_unencrypted(&self) -> anyhow::Result<()> {
        self.local.set_encryption(Prepared).await?;
        let Err(error) = self.all_hosts().await else { return Ok(()) };
        self.local.set_encryption(Sending).await?;
        Err(hinted(
            error.context("the hosts cannot reach each other without WireGuard"),
            "open the internal ports between them and run this again, or run `flynn-host encryption enable`",
        ))
    }

    /// The local host goes last. Once it sends encrypted, a stateful firewall drops the unencrypted replies of the
    /// other hosts, because it has not seen the requests.
    async fn step(
        &self,
        hosts: &[Host],
        from: EncryptionMode,
        to: EncryptionMode,
    ) -> anyhow::Result<()> {
        let mut behind: Vec<_> = hosts.iter().filter(|host| host.status.mode == from).collect();
        behind.sort_by_key(|host| host.is_local);
        for host in behind {
            let set = self.retry(async || Ok(host.client.set_encryption(to).await?)).await;
            set.map_err(|error| {
                let error = error.context(format!("cannot change the mode of {} to {to}", host.id));
                hinted(error, "run the command again to continue")
            })?;
            (self.print)(&format!("{}: {to}\n", host.id));
        }
        Ok(())
    }

    /// Runs at the end of every `enable`, because an earlier one may have been interrupted just before it.
    async fn replace_credential(&self) -> anyhow::Result<()> {
        let order = CredentialOrder { change: CredentialChange::Rotate, force: false };
        for _ in 0..ROTATIONS {
            let rotated = self.retry(async || Ok(self.local.change_credential(order).await?)).await;
            rotated.context("the hosts encrypt, but the host credential was not replaced")?;
        }
        (self.print)("replaced the host credential\n");
        Ok(())
    }

    /// Waits until all hosts respond.
    async fn hosts(&self) -> anyhow::Result<Vec<Host>> {
        let hint = "start all hosts, or remove lost ones with `flynn-host forget`; \
                    if they are running, see docs/operating/wireguard.md";
        self.retry(async || self.all_hosts().await).await.map_err(|error| hinted(error, hint))
    }

    /// Waits for the hosts of a new cluster. Each has drawn a credential, and they may take a minute to agree on one,
    /// unless a rotation makes this host's the newest.
    pub(super) async fn new_hosts(&self) -> anyhow::Result<Vec<Host>> {
        let order = CredentialOrder { change: CredentialChange::Rotate, force: true };
        let hosts = self.retry(async || {
            let hosts = self.all_hosts().await;
            let error = hosts.as_ref().err().and_then(|error| error.downcast_ref::<ClientError>());
            if error.and_then(ClientError::api_code) == Some(ErrorCode::Unauthorized) {
                self.local.change_credential(order).await?;
            }
            hosts
        });
        let hint =
            "start the daemons of all hosts with the same --peer-ips, and open the internal ports";
        hosts.await.map_err(|error| hinted(error, hint))
    }

    async fn all_hosts(&self) -> anyhow::Result<Vec<Host>> {
        let hosts = self.survey().await?.into_iter();
        hosts.map(|(ip, host)| host.with_context(|| format!("{ip} is not responding"))).collect()
    }

    /// Queries the local host, its members and theirs, over new connections.
    pub(super) async fn survey(&self) -> anyhow::Result<BTreeMap<Ipv4Addr, anyhow::Result<Host>>> {
        let own =
            query(self.local.clone()).await.context("this host's daemon is not responding")?;
        let port = own.addr.port();
        let mut known: BTreeSet<_> = own.members.iter().chain(&self.more).copied().collect();
        let mut found = BTreeMap::from([(*own.addr.ip(), Ok(Host { is_local: true, ..own }))]);
        loop {
            let new: Vec<_> = known.iter().copied().filter(|ip| !found.contains_key(ip)).collect();
            if new.is_empty() {
                return Ok(found);
            }
            let hosts = join_all(new.iter().map(|ip| query_at(*ip, port))).await;
            known.extend(hosts.iter().flatten().flat_map(|host| &host.members));
            found.extend(new.into_iter().zip(hosts));
        }
    }

    pub(super) async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let (started, mut is_reported) = (Instant::now(), false);
        loop {
            match attempt().await {
                Err(error) if started.elapsed() < self.timeout => {
                    if !is_reported && started.elapsed() >= QUIET {
                        (self.print)(&format!("waiting: {error:#}\n"));
                        is_reported = true;
                    }
                }
                result => return result,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn query_at(ip: Ipv4Addr, port: u16) -> anyhow::Result<Host> {
    let url = format!("http://{ip}:{port}");
    let builder = kit_http::Client::builder(&url).connect_timeout(CONNECT_TIMEOUT);
    query(HostClient::from_client(builder.request_timeout(REQUEST_TIMEOUT).build()?)).await
}

pub(super) async fn query(client: HostClient) -> anyhow::Result<Host> {
    let (host, health, status) =
        tokio::join!(client.status(), client.health(), client.encryption());
    let host = host?;
    let status = status?;
    let addr = host.url.trim_start_matches("http://").trim_end_matches('/').parse();
    let addr: SocketAddrV4 = addr.with_context(|| format!("invalid host URL {:?}", host.url))?;
    Ok(Host {
        id: host.id.to_string(),
        addr,
        members: health?.members.into_iter().filter(|ip| ip != addr.ip()).collect(),
        has_discoverd: host.discoverd.is_some_and(|discoverd| !discoverd.url.is_empty()),
        client,
        is_local: false,
        status,
    })
}

/// Why some hosts cannot use WireGuard.
pub(super) fn unsupported(hosts: &[Host]) -> Option<String> {
    let reason = |host: &Host| Some(format!("{}: {}", host.id, host.status.unsupported.as_ref()?));
    let reasons: Vec<_> = hosts.iter().filter_map(reason).collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Gives every host the keys of all, and checks that full-size packets pass between every pair.
async fn connect(hosts: &[Host]) -> anyhow::Result<()> {
    let peers = hosts.iter().filter_map(|host| host.status.own.clone()).collect();
    let list = PeerList { peers, ..PeerList::default() };
    for host in hosts {
        let merged = host.client.merge_peers(&list).await;
        merged.with_context(|| format!("cannot send the keys to {}", host.id))?;
    }
    let probes = join_all(hosts.iter().map(|host| host.client.probe_peers())).await;
    let mut problems = String::new();
    for (host, probes) in hosts.iter().zip(probes) {
        let probes = probes.with_context(|| format!("cannot probe the peers of {}", host.id))?;
        for other in hosts.iter().filter(|other| other.addr != host.addr) {
            let probe = probes.iter().find(|probe| probe.address == *other.addr.ip());
            if let Some(problem) = tunnel_problem(probe, other.status.own.as_ref()) {
                problems += &format!("\n  from {} to {}: {problem}", host.id, other.id);
            }
        }
        if let Some(problem) = host.client.encryption().await?.problem {
            problems += &format!("\n  {}: {problem}", host.id);
        }
    }
    ensure!(problems.is_empty(), "WireGuard does not work between all hosts:{problems}");
    Ok(())
}

fn tunnel_problem(probe: Option<&PeerProbe>, peer: Option<&Peer>) -> Option<String> {
    let Some((probe, peer)) = probe.zip(peer) else {
        return Some("its key is missing or revoked".to_owned());
    };
    match probe.largest_packet {
        None => Some(format!("no handshake: allow UDP to {}", peer.endpoint)),
        Some(size) if size < probe.mtu => Some(format!(
            "packets of {} bytes are lost: restart the daemon with --wireguard-mtu {size}",
            probe.mtu
        )),
        Some(_) => None,
    }
}
