//! Prepares what a job needs before its program starts: layers, scratch disk, volumes, user ids,
//! network, and its supervisor.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use host_api::{Job, Mountspec, Profile};
use host_container::protocol::{
    BindMount, CopyConsent, FileMount, JobSpec, NetworkSpec, UserNamespace,
};
use host_image::{Layer, LayerError, Mounted};
use host_network::{JobNetwork, JobRequest, NetworkError, Partition};
use kit_ids::JobId;
use rustix::process::{Pid, PidfdFlags};
use tokio::io::unix::AsyncFd;
use tokio::sync::OwnedSemaphorePermit;

use super::description::{self, IdSpace, InvalidJob};
use crate::host::{Host, app_of, confinement, is_database};
use crate::supervisor::Supervisor;
use crate::{build_caches, registration_proxy};

/// Where container tools keep images.
const IMAGE_STORAGE: &str = "/var/lib/containers";

/// Why a job could not be prepared.
#[derive(Debug, thiserror::Error)]
pub(super) enum PrepareError {
    #[error(transparent)]
    InvalidJob(#[from] InvalidJob),
    #[error("the job is gone")]
    Gone,
    #[error("job {job} required volume {volume}, but that volume does not exist")]
    NoVolume { job: JobId, volume: String },
    #[error(transparent)]
    Store(#[from] crate::store::StoreError),
    #[error(transparent)]
    Layer(#[from] LayerError),
    #[error(transparent)]
    Retired(#[from] crate::retired_images::RetireError),
    #[error(transparent)]
    Fetch(#[from] host_image::FetchError),
    #[error(transparent)]
    Mount(#[from] host_image::MountError),
    #[error("cannot create the scratch disk")]
    Scratch(#[from] crate::scratch::ScratchError),
    #[error(transparent)]
    Range(#[from] crate::uid_ranges::RangeError),
    #[error("cannot create the network")]
    Network(#[from] NetworkError),
    #[error("cannot {action}")]
    Io { action: &'static str, source: std::io::Error },
}

impl PrepareError {
    /// Whether the job failed before anything was prepared for it.
    pub(super) fn made_nothing(&self) -> bool {
        matches!(self, Self::InvalidJob(_))
    }

    /// The error with its causes in one line.
    pub(super) fn reason(&self) -> String {
        kit_diagnostics::with_causes(self)
    }
}

/// Prepares everything the supervisor needs. It can be cancelled at any point, because clean-up
/// finds all resources by the job's id.
pub(super) async fn prepare(
    host: &Arc<Host>,
    id: &JobId,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<(JobSpec, Option<OwnedSemaphorePermit>), PrepareError> {
    let record = host.jobs.get(id).await?.ok_or(PrepareError::Gone)?;
    let mut job = record.active.job;
    let place = description::id_space_of(&job)?;
    let permit = wait_until_configured(host, &job, permit).await;
    crate::retired_images::replace(host, &mut job).await?;
    if !record.lineage.temporary_volumes.is_empty() {
        super::restart::renew_volumes(host, &job, &record.lineage.temporary_volumes).await;
    }
    super::memory::size_build(&mut job, host.config.capacity().memory);
    let limits = host.limits(&job);
    let cache = build_caches::locate(host, &job).await;
    // The steps run in parallel. All are awaited even if one fails, so that none continues during
    // the clean-up.
    let (layers, volumes, scratch_dir, user_namespace, network) = tokio::join!(
        mount_layers(host, &job),
        volumes(host, &job),
        host.scratch.make_from(id, limits.scratch, cache),
        user_namespace(host, &job, place),
        network(host, &job),
    );
    let (layers, mut volumes, scratch_dir) = (layers?, volumes?, scratch_dir?);
    if job.profiles.contains(&Profile::Build) {
        volumes.push(image_storage(&scratch_dir)?);
    }
    let (user_namespace, network) = (user_namespace?, network?);
    let external_ip = network.as_ref().map(|network| network.ip);
    description::fill_in(&mut job, external_ip);
    let stored = job.clone();
    host.jobs
        .update(id, move |active| {
            // The policy may have changed meanwhile.
            active.job = Job { restart: active.job.restart, ..stored };
            active.internal_ip = external_ip.map(Into::into);
        })
        .await?;
    if connects_at_once(&job) {
        crate::remote_owners::exchange(host).await;
    }
    let job_dir = host.job_dir(id);
    let bind_files = write_files(host, &job, external_ip, &job_dir)?;
    let files = write_configuration_files(&job, &scratch_dir, copy_consent(host, &job)).await?;
    let network =
        network.map_or(NetworkSpec::Host, |network| NetworkSpec::Namespace(network.netns));
    let made = description::Prepared {
        job_dir,
        layers,
        scratch_dir,
        user_namespace,
        volumes,
        bind_files,
        files,
        network,
        ip: external_ip,
        limits,
        discoverd: host.settings.now().discoverd.map(|discoverd| discoverd.url),
        registration: registration_bridge(host, &job).map(registration_proxy::url),
    };
    let mut spec = description::describe(&host.config, &job, made)?;
    if let Some(ip) = external_ip {
        super::short_names::register(&job, ip, &mut spec);
    }
    Ok((spec, permit))
}

/// Whether a job is likely to connect to a job on another host as soon as it starts: to its group, its peers or its
/// database.
fn connects_at_once(job: &Job) -> bool {
    let names_alias = |value: &String| value.split('.').any(host_api::is_database_alias);
    let names_server = |value: &String| value.contains('-') && host_api::is_platform_service(value);
    job.group().is_some()
        || job.config.env.values().any(|value| names_alias(value) || names_server(value))
}

/// The description of a running job, without its mounts and network, for a command that joins it.
pub(crate) async fn describe_running(host: &Host, job: &Job) -> Result<JobSpec, String> {
    let described = async {
        let made = description::Prepared {
            job_dir: PathBuf::new(),
            layers: Vec::new(),
            scratch_dir: PathBuf::new(),
            user_namespace: user_namespace(host, job, description::id_space_of(job)?).await?,
            volumes: Vec::new(),
            bind_files: Vec::new(),
            files: Vec::new(),
            network: NetworkSpec::Host,
            ip: None,
            limits: host.limits(job),
            discoverd: host.settings.now().discoverd.map(|discoverd| discoverd.url),
            registration: registration_bridge(host, job).map(registration_proxy::url),
        };
        Ok::<_, PrepareError>(description::describe(&host.config, job, made)?)
    };
    described.await.map_err(|error| error.reason())
}

/// Waits until the network and discoverd are configured, as far as the job needs them. The permit
/// is released meanwhile.
async fn wait_until_configured(
    host: &Host,
    job: &Job,
    permit: Option<OwnedSemaphorePermit>,
) -> Option<OwnedSemaphorePermit> {
    let needs_network = !job.config.host_network;
    let needs_discoverd = !job.config.env.contains_key("DISCOVERD");
    let mut settings = host.settings.watch();
    let is_there = |settings: &crate::settings::HostSettings| {
        (!needs_network || settings.network.is_some())
            && (!needs_discoverd || settings.discoverd.is_some())
    };
    if is_there(&settings.borrow()) {
        return permit;
    }
    let had_turn = permit.is_some();
    drop(permit);
    // The settings exist as long as the host, so the wait cannot fail.
    drop(settings.wait_for(is_there).await);
    if !had_turn {
        return None;
    }
    host.making.clone().acquire_owned().await.ok()
}

/// Mounts the job's layers until its clean-up, and returns their paths.
async fn mount_layers(host: &Host, job: &Job) -> Result<Vec<PathBuf>, PrepareError> {
    let layers = layers(host, &job.mountspecs).await?;
    let paths = layers.iter().map(|layer| layer.path().to_owned()).collect();
    host.hold(&job.id, layers);
    Ok(paths)
}

async fn layers(host: &Host, specs: &[Mountspec]) -> Result<Vec<Mounted>, PrepareError> {
    let peers = host.peers.borrow().clone();
    let mut layers: Vec<Mounted> = Vec::new();
    for spec in specs {
        let layer = layer_of(spec)?;
        let key = host.fetcher.ensure(&layer, &peers).await?;
        let mounts = host.mounts.clone();
        let mounted = tokio::task::spawn_blocking(move || mounts.acquire(&key)).await;
        let lost = |error| PrepareError::Io {
            action: "mount a layer",
            source: std::io::Error::other(error),
        };
        let mounted = mounted.map_err(lost)??;
        // The kernel refuses an overlay that contains a layer twice. The upper one hides the lower.
        layers.retain(|layer| layer.path() != mounted.path());
        layers.push(mounted);
    }
    Ok(layers)
}

fn layer_of(spec: &Mountspec) -> Result<Layer, PrepareError> {
    let size = u64::try_from(spec.size).unwrap_or(0);
    if size == 0 {
        return Err(LayerError::NoSize(spec.id.clone()).into());
    }
    Ok(Layer { id: spec.id.clone(), url: spec.url.clone(), size, hashes: spec.hashes.clone() })
}

async fn volumes(host: &Host, job: &Job) -> Result<Vec<BindMount>, PrepareError> {
    let mut mounts = Vec::new();
    let mut bindings: Vec<_> = job.config.volumes.iter().collect();
    // A volume inside another one is mounted after it.
    bindings.sort_by_key(|binding| Path::new(&binding.target).components().count());
    for binding in bindings {
        let missing =
            || PrepareError::NoVolume { job: job.id.clone(), volume: binding.volume.clone() };
        let user = (job.config.uid.unwrap_or(0), job.config.gid.unwrap_or(0));
        // The owner of a shared volume is set only at its first use, by the supervisor.
        let user = if binding.shared { (0, 0) } else { user };
        let is_in_use = has_other_user(host, job, &binding.volume);
        if let Err(error) = host.volumes.finish_resize(&binding.volume, is_in_use).await {
            let error = kit_diagnostics::with_causes(&error);
            tracing::warn!(volume = binding.volume, error, "cannot finish resizing the volume");
        }
        let found = host.volumes.path_for(&binding.volume, user).await;
        let failed = |source| PrepareError::Io { action: "give the job its volume", source };
        let source = found.map_err(failed)?.ok_or_else(missing)?;
        mounts.push(BindMount {
            source,
            target: binding.target.clone(),
            writeable: binding.writeable && !host.volumes.is_read_only(&binding.volume),
        });
    }
    Ok(mounts)
}

async fn has_other_user(host: &Host, job: &Job, volume: &str) -> bool {
    host.jobs.list().await.iter().map(|record| &record.active).any(|other| {
        other.job.id != job.id
            && !other.status.has_ended()
            && other.job.config.volumes.iter().any(|binding| binding.volume == volume)
    })
}

/// A folder of the job's scratch disk for the layers of images: an overlay cannot have its upper layer on
/// the job's root, which is an overlay itself.
fn image_storage(scratch_dir: &Path) -> Result<BindMount, PrepareError> {
    use std::os::unix::fs::DirBuilderExt as _;
    let source = scratch_dir.join(build_caches::IMAGES);
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&source);
    made.map_err(|source| PrepareError::Io { action: "create the storage for images", source })?;
    Ok(BindMount { source, target: IMAGE_STORAGE.to_owned(), writeable: true })
}

async fn user_namespace(
    host: &Host,
    job: &Job,
    place: IdSpace,
) -> Result<Option<UserNamespace>, PrepareError> {
    Ok(match place {
        IdSpace::Mapped => Some(host.uid_ranges.of(&owner(job)).await?),
        IdSpace::Host => None,
    })
}

async fn network(host: &Host, job: &Job) -> Result<Option<JobNetwork>, PrepareError> {
    if job.config.host_network {
        return Ok(None);
    }
    let partition = description::partition_of(job)?;
    let mut request = JobRequest::new(job.id.clone(), partition);
    request.database = is_database(job);
    request.server = job.database_server();
    request.confinement = confinement(job);
    request.team = job.team().map(str::to_owned);
    request.app_group = job.group();
    if let Some(app) = app_of(job) {
        request = request.of_app(app);
    }
    if let Some(bridge) = registration_bridge(host, job) {
        request = request.allowing(bridge, registration_proxy::PORT);
    }
    if partition == Partition::System {
        request = background_ports(host, job).into_iter().fold(request, JobRequest::serving_builds);
    }
    Ok(Some(host.network.attach_job(request).await?))
}

/// The ports of a system job that builds may reach: those of the services in `background_services`.
fn background_ports(host: &Host, job: &Job) -> Vec<u16> {
    let services = &host.config.background_services;
    let ports = job.config.ports.iter();
    let open = ports.filter(|port| {
        port.service.as_ref().is_some_and(|service| services.contains(&service.name))
    });
    open.map(|port| port.port).collect()
}

/// The bridge's address, for a job that uses discoverd through the proxy there.
fn registration_bridge(host: &Host, job: &Job) -> Option<Ipv4Addr> {
    let bridge = registration_proxy::bridge(&host.settings.now());
    bridge.filter(|_| registration_proxy::is_client(job))
}

/// The owner of a range of user ids: the app, or a job that has none.
pub(super) fn owner(job: &Job) -> String {
    app_of(job).map_or_else(|| job.id.to_string(), |app| app.to_string())
}

/// Writes the files that are mounted into every job: /etc/hosts and /etc/resolv.conf.
fn write_files(
    host: &Host,
    job: &Job,
    ip: Option<Ipv4Addr>,
    job_dir: &Path,
) -> Result<Vec<BindMount>, PrepareError> {
    use std::os::unix::fs::DirBuilderExt as _;
    let failed = |source| PrepareError::Io { action: "write the job's files", source };
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(job_dir).map_err(failed)?;
    let files = [
        ("resolv.conf", "/etc/resolv.conf", resolv_conf(host, job)),
        ("hosts", "/etc/hosts", description::hosts(&job.id, ip)),
    ];
    let mut mounts = Vec::new();
    for (name, target, text) in files {
        let source = job_dir.join(name);
        std::fs::write(&source, text).map_err(failed)?;
        mounts.push(BindMount { source, target: target.to_owned(), writeable: false });
    }
    Ok(mounts)
}

/// They are on the scratch disk, which limits the growth of writable ones and is removed with the job.
async fn write_configuration_files(
    job: &Job,
    scratch_dir: &Path,
    consent: Option<CopyConsent>,
) -> Result<Vec<FileMount>, PrepareError> {
    let failed = |source| PrepareError::Io { action: "write the configuration files", source };
    let (directory, mut mounts) = (scratch_dir.join("files"), Vec::new());
    if !job.config.files.is_empty() {
        let mut builder = tokio::fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory).await.map_err(failed)?;
    }
    for (index, file) in job.config.files.iter().enumerate() {
        let source = directory.join(index.to_string());
        if file.is_directory {
            tokio::fs::create_dir_all(&source).await.map_err(failed)?;
        } else {
            tokio::fs::write(&source, &file.content).await.map_err(failed)?;
        }
        let bind = BindMount { source, target: file.path.clone(), writeable: file.writable };
        let host_api::JobFile { uid, gid, is_directory, is_copy, was_mounted, .. } = *file;
        mounts.push(FileMount {
            bind,
            mode: file.effective_mode(),
            uid,
            gid,
            is_directory,
            is_copy,
            was_mounted,
            layer: file.layer_path(),
            consent: consent.clone(),
        });
    }
    Ok(mounts)
}

/// None once it has expired.
fn copy_consent(host: &Host, job: &Job) -> Option<CopyConsent> {
    let json = job.metadata.get(host_api::CopyConsent::META)?;
    let host_api::CopyConsent { id, expires_at, overwrite, delete } =
        serde_json::from_str(json).ok()?;
    let now = host_api::Timestamp::from(host.clock.wall()).0.timestamp();
    (expires_at > now).then_some(CopyConsent { id, overwrite, delete })
}

/// The job's resolv.conf: discoverd's DNS on the bridge if there is a discoverd, else the host's
/// own name servers.
fn resolv_conf(host: &Host, job: &Job) -> String {
    let settings = host.settings.now();
    let bridge = settings.network.as_ref().and_then(|network| network.subnet.split('/').next());
    // Also when its DNS is not up yet: resolvers of jobs try again.
    let has_dns = settings.discoverd.as_ref().is_some_and(|discoverd| !discoverd.url.is_empty());
    if let Some(bridge) = bridge.filter(|_| has_dns) {
        return format!("nameserver {bridge}\n");
    }
    let resolvers = settings.network.map(|network| network.resolvers).unwrap_or_default();
    if resolvers.is_empty() {
        return std::fs::read_to_string("/etc/resolv.conf").unwrap_or_else(|error| {
            tracing::warn!(job = %job.id, %error, "cannot read the host's name servers: the job gets none");
            String::new()
        });
    }
    resolvers.iter().map(|resolver| format!("nameserver {resolver}\n")).collect()
}

/// Starts the supervisor; `None` when it has ended already.
pub(super) fn launch(host: &Arc<Host>, spec: &JobSpec) -> Result<Option<Supervisor>, PrepareError> {
    let failed = |source| PrepareError::Io { action: "start the supervisor", source };
    if let Some(child) = host.launcher.launch(spec).map_err(failed)? {
        // Supervisors outlive the daemon, which must not wait for them.
        host.tasks.spawn_until_stop("reap", reap(child));
    }
    // The socket exists before the supervisor, so connecting fails only if the supervisor has
    // ended.
    Ok(Supervisor::connect(&spec.job_dir).ok())
}

/// Reaps a supervisor when it ends.
async fn reap(mut child: std::process::Child) {
    let pidfd = rustix::process::pidfd_open(Pid::from_child(&child), PidfdFlags::empty());
    match pidfd.map_err(std::io::Error::from).and_then(watched) {
        Ok(pidfd) => drop(pidfd.readable().await),
        Err(error) => tracing::warn!(%error, "cannot watch for a supervisor's exit"),
    }
    if let Err(error) = child.try_wait() {
        tracing::warn!(%error, "cannot reap a supervisor");
    }
}

#[expect(
    deprecated,
    reason = "the other constructor is unsafe; an owned descriptor stays open as long as this"
)]
pub(crate) fn watched(
    pidfd: std::os::fd::OwnedFd,
) -> std::io::Result<AsyncFd<std::os::fd::OwnedFd>> {
    AsyncFd::new(pidfd)
}

/// Parses the partition of a job; `user` when it names none.
pub(crate) fn parse_partition(text: &str) -> Option<Partition> {
    if text.is_empty() { Some(Partition::User) } else { text.parse().ok() }
}
