//! What updates on different hosts share: the list of hosts, a lock, and the job that is being replaced.
//!
//! Lock and job are in discoverd, because an update restarts the controller and its database. The lock belongs to the
//! oldest instance of a service, so it expires when its holder is killed. Neither contains a secret.

use std::fs::File;
use std::time::Duration;

use discoverd_api::{Client, DiscoverdError, Instance, Servers, ServiceConfig, ServiceMeta};
use kit_ids::JobId;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{self, Host};
use crate::options::Options;
use crate::record;
use crate::{ActionError, BootstrapError};

const SERVICE: &str = "flynn-update";
pub(crate) const DISCOVERD_PORT: u16 = 1111;
const HEARTBEAT: Duration = Duration::from_secs(2);
/// Longer than the registration of a killed update lasts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(25);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The hosts of a running cluster.
#[derive(Debug)]
pub struct Members {
    /// The hosts that respond, the local one first.
    pub online: Vec<Host>,
    /// Addresses of the others.
    pub offline: Vec<String>,
}

/// A job that an update has stopped. Its host still has its configuration.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReplacedJob {
    /// The address of the host's API.
    pub(crate) host: String,
    pub(crate) id: JobId,
}

impl Members {
    /// Queries every member that the local daemon knows.
    pub async fn find(options: &Options) -> Result<Self, BootstrapError> {
        let url = std::slice::from_ref(&options.local_host_url);
        let mut online = cluster::online(url, 1, options.timeout).await?;
        let health = online[0].client.health().await;
        let health = health.map_err(|source| BootstrapError::Step {
            step: "online-hosts",
            source: ActionError::Call { action: "listing the hosts".to_owned(), source },
        })?;
        let mut offline = Vec::new();
        for ip in health.members.iter().map(ToString::to_string) {
            if online.iter().any(|host| host.ip == ip) {
                continue;
            }
            let url = format!("http://{ip}:{}", options.host_port);
            match timeout(REQUEST_TIMEOUT, cluster::connect(&url)).await {
                Ok(Ok(host)) if online.iter().any(|known| known.id == host.id) => {}
                Ok(Ok(host)) => online.push(host),
                Ok(Err(_)) | Err(_) => offline.push(ip),
            }
        }
        Ok(Self { online, offline })
    }

    /// Runs `work` while no other update runs in the cluster. It is cancelled if another host takes the lock over.
    pub async fn exclusively<T>(
        &self,
        options: &Options,
        work: impl Future<Output = T>,
    ) -> Result<T, BootstrapError> {
        let failed = |source: DiscoverdError| BootstrapError::Step {
            step: "update-lock",
            source: source.into(),
        };
        // Runs on one host share a registration, so they also need a file lock.
        let _local: File = record::lock(&options.data_dir.join("cluster-update.lock"))?;
        let client = discoverd(&self.online).map_err(failed)?;
        let own = Instance::new("tcp", &format!("{}:{}", self.online[0].ip, options.host_port));
        let run = async {
            // After a boot, discoverd needs some time to elect a leader.
            let deadline = Instant::now() + options.timeout;
            while let Err(error) = other_holder(&client, &own).await {
                if Instant::now() >= deadline {
                    return Err(failed(error));
                }
                sleep(HEARTBEAT).await;
            }
            let deadline = Instant::now() + LOCK_TIMEOUT;
            while let Some(holder) = other_holder(&client, &own).await.map_err(failed)? {
                if Instant::now() >= deadline {
                    return Err(BootstrapError::UpdateRunning(holder));
                }
                sleep(HEARTBEAT).await;
            }
            tokio::select! {
                result = work => Ok(result),
                holder = renew(&client, &own) => Err(BootstrapError::UpdateRunning(holder)),
            }
        };
        let result = run.await;
        // If this fails, the registration expires.
        drop(timeout(REQUEST_TIMEOUT, client.remove_instance(SERVICE, &own.id)).await);
        result
    }
}

/// Any host's server will do: the local one may be the job that is being replaced.
fn discoverd(hosts: &[Host]) -> Result<Client, DiscoverdError> {
    let urls: Vec<_> =
        hosts.iter().map(|host| format!("http://{}:{DISCOVERD_PORT}", host.ip)).collect();
    Client::new(&Servers::parse(&urls.join(",")))
}

/// Registers `own`, and returns the lock holder's address if it is another host.
async fn other_holder(client: &Client, own: &Instance) -> Result<Option<String>, DiscoverdError> {
    client.ensure_service(SERVICE, ServiceConfig::default()).await?;
    client.put_instance(SERVICE, own).await?;
    let oldest = client.instances(SERVICE).await?.into_iter().next();
    Ok(oldest.filter(|oldest| oldest.id != own.id).map(|oldest| oldest.addr))
}

/// Renews the lock until another host has it. Errors are expected while discoverd itself is replaced.
async fn renew(client: &Client, own: &Instance) -> String {
    loop {
        sleep(HEARTBEAT).await;
        if let Ok(Some(holder)) = other_holder(client, own).await {
            return holder;
        }
    }
}

/// Whether any server of discoverd responds.
pub(crate) async fn is_available(hosts: &[Host]) -> bool {
    let Ok(client) = discoverd(hosts) else { return false };
    matches!(timeout(REQUEST_TIMEOUT, client.ping()).await, Ok(Ok(())))
}

/// The outer `None` means that no update has ever recorded a job in this cluster.
pub(crate) async fn replaced_job(
    hosts: &[Host],
) -> Result<Option<Option<ReplacedJob>>, ActionError> {
    let meta = discoverd(hosts)?.meta_from_leader(SERVICE).await?;
    let parsed = meta.map(|meta| serde_json::from_str::<Progress>(meta.data.as_str())).transpose();
    Ok(parsed.map_err(ActionError::UpdateState)?.map(|progress| progress.replaced_job))
}

#[derive(Serialize, Deserialize)]
struct Progress {
    replaced_job: Option<ReplacedJob>,
}

pub(crate) async fn set_replaced_job(
    hosts: &[Host],
    replaced_job: Option<ReplacedJob>,
) -> Result<(), ActionError> {
    let client = discoverd(hosts)?;
    // The lock's holder is the only writer.
    let index = client.meta_from_leader(SERVICE).await?.map_or(0, |meta| meta.index);
    let meta = ServiceMeta::replace(index, &Progress { replaced_job });
    client.set_meta(SERVICE, &meta.map_err(ActionError::UpdateState)?).await?;
    Ok(())
}
