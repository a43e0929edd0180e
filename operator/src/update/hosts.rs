//! Installs a package on the other hosts of the cluster, one at a time.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use host_api::{HostClient, PackageState, PackageStatus};
use kit_units::Bytes;
use tokio_util::io::ReaderStream;

use crate::hosts::{Host, Hosts};
use crate::{Target, stdout};

const PAUSE: Duration = Duration::from_millis(250);
/// How long a host's daemon may be unavailable: longer than a failed start plus the rollback.
const MAX_SILENCE: Duration = Duration::from_secs(900);
const MAX_DURATION: Duration = Duration::from_secs(3600);

/// The hosts to update after the local one.
#[derive(Debug, Default)]
pub struct OtherHosts {
    hosts: Vec<Host>,
}

impl OtherHosts {
    /// Lists the hosts other than `own`. Fails unless each can receive a package and has `needed` bytes free.
    pub async fn find(own: &HostClient, needed: u64) -> anyhow::Result<Self> {
        let hosts = list(own).await?;
        for host in &hosts {
            let checked = check(host, needed).await;
            checked
                .with_context(|| format!("nothing was updated: host {} is not ready", host.id))?;
        }
        Ok(Self { hosts })
    }

    /// The versions of the daemons other than `own`.
    pub async fn versions(own: &HostClient) -> anyhow::Result<Vec<String>> {
        let mut versions = Vec::new();
        for host in list(own).await? {
            let status = host.client.status().await;
            let status = status.with_context(|| format!("host {} is not responding", host.id))?;
            versions.push(status.version);
        }
        Ok(versions)
    }

    /// The names of the images of each host other than `own`.
    pub async fn images(own: &HostClient) -> anyhow::Result<Vec<BTreeSet<String>>> {
        let mut names = Vec::new();
        for host in list(own).await? {
            let images = host.client.images().await;
            let images = images.with_context(|| format!("host {} is not responding", host.id))?;
            names.push(images.into_keys().collect());
        }
        Ok(names)
    }

    /// Whether there are no other hosts to update.
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Stops at the first host that fails.
    pub async fn install(&self, package: &Path) -> anyhow::Result<()> {
        for host in &self.hosts {
            stdout(&format!("updating host {}\n", host.id));
            install(host, package).await.with_context(|| {
                format!("the update stopped at host {}; run it again to continue", host.id)
            })?;
        }
        Ok(())
    }
}

async fn list(own: &HostClient) -> anyhow::Result<Vec<Host>> {
    let own = own.status().await?;
    if own.discoverd.is_none() {
        return Ok(Vec::new());
    }
    let hosts = Hosts::new(&Target::default()).all().await;
    let mut hosts = hosts.context("cannot list the hosts; --this-host updates only this one")?;
    hosts.retain(|host| host.id != own.id.as_str());
    Ok(hosts)
}

async fn check(host: &Host, needed: u64) -> anyhow::Result<()> {
    let status = host.client.package().await;
    let status = status.context("it is not responding; --this-host updates only this host")?;
    ensure!(status.state != PackageState::Installing, "it is still installing a package");
    let free = host.client.health().await?.disk.free;
    ensure!(
        free >= needed,
        "it has {} free and needs {}; `flynn-host disk` there shows disk usage",
        Bytes(free).rounded(),
        Bytes(needed).rounded(),
    );
    Ok(())
}

async fn install(host: &Host, package: &Path) -> anyhow::Result<()> {
    let file = tokio::fs::File::open(package).await?;
    let size = file.metadata().await?.len();
    let sent = host.client.put_package(size, ReaderStream::with_capacity(file, 256 << 10)).await;
    sent.context("cannot send the package")?;
    let PackageStatus { state, output } = outcome(&host.client).await?;
    ensure!(state == PackageState::Installed, "the installation failed:\n{}", output.trim_end());
    Ok(())
}

/// Waits for an installation to finish. The daemon is temporarily unavailable during it.
async fn outcome(client: &HostClient) -> anyhow::Result<PackageStatus> {
    let (begun, mut responded) = (Instant::now(), Instant::now());
    while begun.elapsed() < MAX_DURATION {
        match client.package().await {
            Ok(status) if status.state != PackageState::Installing => return Ok(status),
            Ok(_) => responded = Instant::now(),
            Err(error) if responded.elapsed() > MAX_SILENCE => {
                return Err(error)
                    .context("it is not responding: see update.log in its data directory");
            }
            Err(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("it is still installing after an hour: see update.log in its data directory")
}
