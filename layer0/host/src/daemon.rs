//! Starts the daemon of one host: state, listeners, jobs of the previous daemon, background tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use host_image::{Fetcher, Form, Images, LayerMounts, LayerStore, Watermark};
use host_network::Network;
use kit_clock::Clock;
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

use crate::attaches::Attaches;
use crate::config::Config;
use crate::credential::OwnKey;
use crate::disk_reserve::space;
use crate::host::Host;
use crate::jobs::{Jobs, Record};
use crate::logs::Logs;
use crate::network_driver::NetworkDriver;
use crate::removed::Removed;
use crate::resolver::SettingsResolver;
use crate::runner;
use crate::scratch::Scratch;
use crate::settings::Settings;
use crate::sinks::{Drains, Sinks};
use crate::store::{Store, StoreError};
use crate::supervisor::Launcher;
use crate::uid_ranges::UidRanges;
use crate::volumes::{VolumeError, Volumes};

/// How often unused layers are removed if the disk is nearly full.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60);
/// How long packets to other hosts may take the slow path after the tunnel device was created.
const TUNNEL_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long firewall rules that another program removed may be missing.
const FIREWALL_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long the daemon's tasks may take to end.
const STOP_GRACE: Duration = Duration::from_secs(20);

/// What a daemon is started with.
#[derive(Debug)]
pub struct Deps {
    pub network: Arc<dyn NetworkDriver>,
    /// Starts a supervisor for each job.
    pub launcher: Arc<dyn Launcher>,
    pub clock: Arc<dyn Clock>,
    /// The parent of the daemon's tasks.
    pub tasks: Tasks,
    /// How layers are stored.
    pub form: Form,
}

/// Why a daemon does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The host's state cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The layer store cannot be opened.
    #[error(transparent)]
    Layers(#[from] host_image::StoreError),
    #[error("cannot start the data of an earlier version")]
    Retire(#[from] crate::retired_images::RetireError),
    /// The list of volumes cannot be read.
    #[error("cannot read the volumes")]
    Volumes(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A folder cannot be made.
    #[error("cannot create the directory for {what}")]
    Folder {
        /// What the folder is for.
        what: &'static str,
        /// What the system said.
        source: std::io::Error,
    },
    /// The API cannot listen on an address.
    #[error("cannot listen on {addr}")]
    Listen {
        addr: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
}

/// A daemon that was started.
#[derive(Debug)]
pub struct Daemon {
    running: Running,
    host: Arc<Host>,
}

impl Daemon {
    /// The addresses it listens on.
    pub fn running(&self) -> &Running {
        &self.running
    }

    /// Stops every job; the next daemon restarts none.
    pub async fn stop_jobs(&self) {
        runner::stop_all(&self.host).await;
    }

    /// Ends every job because the host shuts down. The next daemon restarts those with `resurrect` or a policy.
    pub async fn shut_down(&self) {
        self.release_floating_ip().await;
        runner::shut_down(&self.host).await;
    }

    pub fn holds_floating_ip(&self) -> bool {
        self.host.floating_ip.is_holding()
    }

    /// Hands the floating IP to another host. Otherwise a stopping daemon leaves it for its successor.
    pub async fn release_floating_ip(&self) {
        self.host.floating_ip.leave().await;
    }

    /// Ends the daemon. Its jobs keep running, and the next daemon adopts them.
    pub async fn stop(self) {
        self.running.tasks.shutdown(STOP_GRACE).await;
        // Blocking work continues without its task and keeps the store open.
        self.host.store.close();
    }
}

pub async fn open_network(
    config: host_network::Config,
) -> Result<Arc<dyn NetworkDriver>, host_network::NetworkError> {
    Ok(Arc::new(Network::open(config).await?))
}

pub async fn start(config: Config, deps: Deps) -> Result<Daemon, StartError> {
    let tasks = deps.tasks.child("host");
    let listeners = listen(&config.listen).await?;
    let addrs: Vec<SocketAddr> =
        listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect();
    let port = addrs.first().map_or(host_api::PORT, SocketAddr::port);
    let url = format!("http://{}:{port}", config.external_ip);
    let host = Arc::new(open(config, deps, tasks.clone(), url)?);
    set_partition_weights(&host).await;
    crate::members::apply(&host).await;
    crate::encryption::apply(&host).await;
    restore_network(&host).await;
    crate::retired_images::record(&host).await?;
    runner::adopt_all(&host).await?;
    let router = crate::http::router(host.clone());
    for listener in listeners {
        let served = kit_http::serve(&tasks, listener, router.clone());
        served.map_err(|source| StartError::Folder { what: "the listener", source })?;
    }
    tasks.spawn_until_stop("publish", crate::publish::publish(host.clone()));
    tasks.spawn_until_stop("registration", crate::registration_proxy::serve(host.clone()));
    tasks.spawn_until_stop("collect layers", collect(host.clone()));
    tasks.spawn_until_stop("prepare for jobs", prepare_spares(host.clone()));
    tasks.spawn_until_stop("follow the tunnel", follow_tunnel(host.clone()));
    tasks.spawn_until_stop("keep the firewall", keep_firewall(host.clone()));
    tasks.spawn_until_stop("keep kernel settings", keep_settings(host.clone()));
    tasks.spawn_until_stop("keep iptables exceptions", keep_exceptions(host.clone()));
    tasks.spawn_until_stop("keep WireGuard", crate::encryption::keep(host.clone()));
    tasks.spawn_until_stop("WireGuard peers", crate::encryption::exchange_peers(host.clone()));
    tasks.spawn_until_stop("disk reserve", crate::disk_reserve::keep(host.clone()));
    tasks.spawn_until_stop("build caches", crate::build_caches::keep_evicting(host.clone()));
    let expire_snapshots = crate::volumes::snapshots::waiting::keep_expiring(host.clone());
    tasks.spawn_until_stop("expire snapshots", expire_snapshots);
    tasks.spawn_until_stop("limit logs", crate::disk_reserve::limit_logs(host.clone()));
    tasks.spawn_until_stop("reserve volumes", crate::volumes::reservations::keep(host.clone()));
    tasks.spawn_until_stop("growing volumes", crate::disk_reserve::volumes::keep(host.clone()));
    tasks.spawn_until_stop("damaged disks", crate::disk_reserve::damage::watch(host.clone()));
    tasks.spawn_until_stop("expire moves", crate::volumes::moves::keep_expiring(host.clone()));
    tasks.spawn_until_stop("remote owners", crate::remote_owners::follow(host.clone()));
    tasks.spawn_until_stop("host credential", crate::credential::distribute(host.clone()));
    let owner = host.clone();
    tasks.spawn_until_stop(
        "expire jobs",
        async move { owner.jobs.keep_expiring(&owner.volumes).await },
    );
    tasks.spawn_until_stop("CPU weights", crate::cpu_weights::keep_adjusting(host.clone()));
    tasks.spawn_until_stop("memory pressure", crate::memory_pressure::keep_relieving(host.clone()));
    tasks.spawn_until_stop("unhealthy jobs", runner::keep_healing(host.clone()));
    crate::floating_ip::start(&host);
    tracing::info!(url = %host.url, id = %host.config.id, "host is up");
    Ok(Daemon { running: Running { addrs, tasks }, host })
}

/// Sets how the partitions share CPUs, disks and memory. Without it, all get the same.
async fn set_partition_weights(host: &Arc<Host>) {
    let of_task = host.clone();
    let work = move || {
        let (launcher, config) = (&of_task.launcher, &of_task.config);
        launcher.set_weights(&config.cgroup_prefix, &config.partitions)
    };
    match tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other) {
        Ok(Ok(())) => {}
        Ok(Err(error)) | Err(error) => {
            tracing::warn!(%error, "cannot set the partitions' weights and memory protection");
        }
    }
}

fn open(config: Config, deps: Deps, tasks: Tasks, url: String) -> Result<Host, StartError> {
    let folder = |what| move |source| StartError::Folder { what, source };
    let data = config.data_dir.clone();
    let store = Store::open(&data)?;
    let layers = LayerStore::open(data.join("layers"), deps.form)?;
    let volumes = Volumes::open(data.join("volumes"), store.clone());
    let volumes = volumes.map_err(|error: VolumeError| StartError::Volumes(Box::new(error)))?;
    let logs = Arc::new(open_logs(&config).map_err(folder("logs"))?);
    let sinks = Sinks::new(config.id.clone(), logs.clone(), &tasks);
    let (id, clock) = (config.id.clone(), deps.clock.clone());
    let drains = Drains::open(id, store.clone(), logs.clone(), clock, &tasks)?;
    let jobs = Jobs::open(store.clone(), config.id.clone(), config.capacity(), deps.clock.clone())?;
    let settings = Settings::open(store.clone())?;
    let resolver = Arc::new(SettingsResolver::new(settings.watch()));
    let fetcher = Fetcher::new(layers.clone(), Some(resolver));
    let fetcher = fetcher.with_keys(Arc::new(OwnKey(settings.watch())));
    Ok(Host {
        settings,
        restarts: runner::Restarts::open(&store, &config, deps.clock.mono())?,
        uid_ranges: UidRanges::open(store.clone())?,
        store,
        scratch: Scratch::open(data.join("scratch"), config.defaults.scratch)
            .map_err(folder("scratch disks"))?,
        logs,
        sinks,
        drains,
        mounts: LayerMounts::new(layers.clone()),
        fetcher,
        images: Images::open(data.join("images.json")),
        network: deps.network,
        launcher: deps.launcher,
        attaches: Attaches::default(),
        member_lacks_credential: tokio::sync::Notify::new(),
        remote_owners: crate::remote_owners::RemoteOwners::default(),
        join_port: crate::join::JoinPort::default(),
        floating_ip: crate::floating_ip::State::new(&tasks),
        peers: watch::Sender::new(Vec::new()),
        making: Arc::new(Semaphore::new(config.max_job_concurrency.max(1))),
        held: parking_lot::Mutex::default(),
        exited: crate::usage::ExitedJobs::default(),
        shutting_down: std::sync::atomic::AtomicBool::new(false),
        clock: deps.clock,
        jobs,
        volumes,
        layers,
        tasks,
        url,
        config,
    })
}

fn open_logs(config: &Config) -> std::io::Result<Logs> {
    let disk = config.log_dir.ancestors().find_map(space).map_or(u64::MAX, |(_, total)| total);
    let (file, total) = crate::logs::for_disk(config.log_file_bytes, config.log_total_bytes, disk);
    Logs::open(config.log_dir.clone(), file, total)
}

async fn listen(addrs: &[SocketAddr]) -> Result<Vec<TcpListener>, StartError> {
    let mut listeners = Vec::new();
    for addr in addrs {
        let listener = TcpListener::bind(addr).await;
        listeners.push(listener.map_err(|source| StartError::Listen { addr: *addr, source })?);
    }
    Ok(listeners)
}

/// Sets up the bridge as it was, so that jobs need not wait for the overlay after a restart.
async fn restore_network(host: &Host) {
    let Some(network) = host.settings.now().network else { return };
    let Ok(subnet) = network.subnet.parse() else { return };
    crate::upgrade::remove_own_name_servers(host, subnet).await;
    if let Some(Ok(overlay)) = network.overlay.as_ref().map(crate::http::overlay)
        && let Err(error) = host.network.set_overlay(overlay).await
    {
        tracing::error!(%error, "cannot restore the firewall rules for other hosts");
    }
    if let Err(error) = host.network.configure(subnet, network.mtu.max(1280)).await {
        tracing::error!(%error, "cannot restore the host's network");
    }
}

/// Prepares spare resources for the next job a while after each start of one.
async fn prepare_spares(host: Arc<Host>) {
    loop {
        host.scratch.disk_taken().await;
        if let Err(error) = host.scratch.make_ready().await {
            tracing::warn!(%error, "cannot create a spare scratch disk");
        }
        if let Err(error) = host.network.make_ready().await {
            tracing::warn!(%error, "cannot start nft ahead of its use");
        }
    }
}

/// The overlay creates the tunnel device after it has configured the daemon, and may create it
/// again later.
async fn follow_tunnel(host: Arc<Host>) {
    loop {
        host.network.follow_tunnel().await;
        kit_tasks::tick(TUNNEL_CHECK_INTERVAL).await;
    }
}

async fn keep_settings(host: Arc<Host>) {
    let mut failed = false;
    loop {
        let result = host.network.keep_settings().await;
        if let (Err(error), false) = (&result, failed) {
            tracing::error!(%error, "cannot check the kernel settings, trying again");
        }
        failed = result.is_err();
        kit_tasks::tick(FIREWALL_CHECK_INTERVAL).await;
    }
}

/// A task of its own, because iptables may wait for another program's lock.
async fn keep_exceptions(host: Arc<Host>) {
    loop {
        host.network.keep_exceptions().await;
        kit_tasks::tick(FIREWALL_CHECK_INTERVAL).await;
    }
}

/// Guarded ports are open to everybody as long as another program has removed the rules.
async fn keep_firewall(host: Arc<Host>) {
    let mut failed = false;
    loop {
        kit_tasks::tick(FIREWALL_CHECK_INTERVAL).await;
        match host.network.keep_firewall().await {
            Ok(is_mended) => {
                failed = false;
                if is_mended {
                    tracing::warn!(
                        "another program had changed the host's firewall rules; they are restored"
                    );
                }
            }
            Err(error) => {
                if !failed {
                    tracing::error!(%error, "cannot check the host's firewall, trying again");
                }
                failed = true;
            }
        }
    }
}

/// Removes unused layers when the disk is nearly full, and records what was removed.
async fn collect(host: Arc<Host>) {
    loop {
        tokio::time::sleep(COLLECT_INTERVAL).await;
        let records = host.jobs.list().await;
        let of_task = host.clone();
        let work = move || {
            let layers = collect_once(&of_task, &records);
            let logs = of_task.logs.take_removed();
            Removed::add(&of_task.config.data_dir, layers, logs, of_task.clock.wall().into());
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            tracing::warn!(%error, "cannot remove unused layers");
        }
    }
}

/// The layers of all named images.
fn named_layers(
    images: &host_image::Images,
) -> Result<Vec<host_image::LayerKey>, Box<dyn std::error::Error>> {
    let mut keys = Vec::new();
    for image in images.all()? {
        for layer in image.layers()? {
            keys.push(layer.key()?);
        }
    }
    Ok(keys)
}

/// Returns the number of bytes that were removed.
fn collect_once(host: &Host, jobs: &[Arc<Record>]) -> u64 {
    let (Some(space), Ok(layers)) = (space(host.layers.dir()), host.layers.list()) else {
        return 0;
    };
    let mut in_use = match named_layers(&host.images) {
        Ok(keys) => keys,
        Err(error) => {
            tracing::warn!(%error, "cannot read the named images, so no layer is removed");
            return 0;
        }
    };
    in_use.extend(host.mounts.in_use());
    // A restart must not need the blob store.
    let current = jobs.iter().filter(|record| record.is_current());
    in_use.extend(current.flat_map(|record| runner::layer_keys(&record.active.job)));
    let (mark, now) = (Watermark::default(), std::time::SystemTime::now());
    let mut removed = 0;
    for key in host_image::layers_to_remove(layers.clone(), &in_use, space, mark, now) {
        host.mounts.unmount_idle(&key);
        match host.layers.remove(&key) {
            Ok(()) => {
                removed +=
                    layers.iter().find(|layer| layer.key == key).map_or(0, |layer| layer.size);
                tracing::info!(layer = %key, "removed an unused layer: the disk is nearly full");
            }
            Err(error) => tracing::warn!(layer = %key, %error, "cannot remove an unused layer"),
        }
    }
    removed
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_unreadable_image_list_is_not_an_empty_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("images.json");
        let images = host_image::Images::open(path.clone());
        assert!(super::named_layers(&images).unwrap().is_empty());
        std::fs::write(path, "{").unwrap();
        assert!(super::named_layers(&images).is_err());
    }
}
