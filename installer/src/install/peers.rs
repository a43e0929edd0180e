//! `flynn-host install --peer-ips`: every host of a new cluster runs the same command, and the first one bootstraps.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use host_api::HostClient;
use operator::{hinted, stdout};

use super::settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The initial hosts of a cluster, and this one among them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Peers {
    pub(super) all: Vec<Ipv4Addr>,
    pub(super) own: Ipv4Addr,
}

impl Peers {
    /// Records the `given` hosts in the settings, or reads those of an earlier run. `None` for a single host.
    pub(super) fn resolve(
        given: &[Ipv4Addr],
        settings: &mut Settings,
    ) -> anyhow::Result<Option<Self>> {
        Self::resolve_with(given, settings, |ip| UdpSocket::bind((ip, 0)).is_ok())
    }

    fn resolve_with(
        given: &[Ipv4Addr],
        settings: &mut Settings,
        is_local: impl Fn(Ipv4Addr) -> bool,
    ) -> anyhow::Result<Option<Self>> {
        let saved = settings.peer_ips().context("invalid peer-ips in up.conf")?;
        let all = if given.is_empty() { saved.clone() } else { given.to_vec() };
        if all.is_empty() {
            return Ok(None);
        }
        if all != saved && !settings.is_new {
            let message = "this host was installed with other --peer-ips, or without them";
            let hint = "omit --peer-ips; to add hosts, see docs/operating/hosts.md";
            return Err(hinted(message, hint));
        }
        if let Some(ip) = all.iter().find(|ip| all.iter().filter(|other| other == ip).count() > 1) {
            bail!("--peer-ips lists {ip} twice");
        }
        if all.len() < 3 {
            let hint = "omit it for one host; two hosts lose their quorum when either fails";
            return Err(hinted("--peer-ips requires at least three addresses", hint));
        }
        let chosen = settings.external_ip.to_string();
        let is_own = |ip: &Ipv4Addr| {
            if chosen.is_empty() { is_local(*ip) } else { ip.to_string() == chosen }
        };
        let [own] = all.iter().copied().filter(is_own).collect::<Vec<_>>()[..] else {
            let hint = "list one address per host: that of an interface, not a NAT address";
            return Err(hinted("--peer-ips must contain exactly one address of this host", hint));
        };
        settings.external_ip.replace_with(Some(own.to_string()));
        settings.set_peer_ips(&all);
        Ok(Some(Self { all, own }))
    }

    /// The host that runs the bootstrap.
    pub(super) fn first(&self) -> Ipv4Addr {
        self.all[0]
    }

    /// Waits until the daemons of all hosts respond.
    pub(super) async fn wait(&self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        for ip in &self.all {
            let host = HostClient::new(&format!("http://{ip}:{}", host_api::PORT))?;
            if host.status().await.is_ok() {
                continue;
            }
            stdout(&format!("waiting for {ip}\n"));
            while let Err(error) = host.status().await {
                if Instant::now() >= deadline {
                    let error =
                        anyhow::Error::new(error).context(format!("timed out waiting for {ip}"));
                    let hint = "run the same command there and open the internal ports (UDP 1115 too), then run it here again";
                    return Err(hinted(error, hint));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(numbers: &[u8]) -> Vec<Ipv4Addr> {
        numbers.iter().map(|number| Ipv4Addr::new(192, 0, 2, *number)).collect()
    }

    #[test]
    fn peers_are_validated_and_saved() {
        let dir = tempfile::tempdir().unwrap();
        let resolve = |numbers: &[u8]| {
            let mut settings = Settings::load(dir.path()).unwrap();
            let peers = Peers::resolve_with(&ips(numbers), &mut settings, |ip| ip == ips(&[2])[0]);
            peers.map(|peers| (peers, settings)).map_err(|error| operator::format_error(&error))
        };
        assert_eq!(resolve(&[]).unwrap().0, None);
        assert!(resolve(&[1, 2]).unwrap_err().contains("at least three"));
        assert!(resolve(&[1, 2, 1]).unwrap_err().contains("192.0.2.1 twice"));
        assert!(resolve(&[1, 3, 4]).unwrap_err().contains("exactly one address of this host"));

        resolve(&[1, 2, 3]).unwrap().1.save(dir.path()).unwrap();
        let expected = Some(Peers { all: ips(&[1, 2, 3]), own: ips(&[2])[0] });
        assert_eq!(resolve(&[]).unwrap().0, expected);
        assert_eq!(resolve(&[1, 2, 3]).unwrap().0, expected);
        // Another order would make a second host bootstrap.
        assert!(resolve(&[2, 1, 3]).unwrap_err().contains("other --peer-ips"));
    }
}
