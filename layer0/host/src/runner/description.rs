//! Translates a job of the API into the description for its supervisor. Pure: nothing is created or
//! looked up here.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use host_api::{ContainerConfig, Job, Port, Profile};
use host_container::protocol::{
    BindMount, CgroupSpec, CheckKind, ConfigMount, DEFAULT_SPOOL_BYTES, Device, DeviceKind,
    FileMount, HealthCheck, JobSpec, LayerMethod, NetworkSpec, ProbeMode, Rlimits, RouterSpec,
    ServiceSpec, UserNamespace,
};
use host_job::Limits;
use host_network::Partition;
use kit_ids::JobId;
use kit_units::Bytes;

use super::prepare::parse_partition;
use crate::config::Config;

/// The capabilities a container gets unless the job lists others. More than these are for partition
/// `system` only.
const DEFAULT_CAPABILITIES: [&str; 11] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_NET_BIND_SERVICE",
    "CAP_SYS_CHROOT",
    "CAP_SETFCAP",
];
/// What profile `build` adds. In a user namespace it allows mounts there, and nothing on the host.
const MOUNT_CAPABILITY: &str = "CAP_SYS_ADMIN";
/// Environment variables that become metadata of the job's instances in discoverd.
const INSTANCE_META: [&str; 5] =
    ["FLYNN_APP_ID", "FLYNN_APP_NAME", "FLYNN_RELEASE_ID", "FLYNN_PROCESS_TYPE", "FLYNN_JOB_ID"];
const HOSTNAME_LENGTH: usize = 64;
const FIRST_FREE_PORT: u16 = 5000;
/// Ports on which the router serves apps.
const ROUTER_PORTS: [u16; 2] = [80, 443];

/// The user ids that a job's processes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdSpace {
    /// A range of ids of their app, in a user namespace.
    Mapped,
    /// The ids of the host; for partition `system` only.
    Host,
}

/// Why a job's description is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidJob {
    #[error("host: invalid job partition {0:?}")]
    Partition(String),
    #[error("host: {0} need partition \"system\"")]
    NotSystem(&'static str),
    #[error("host: service {0:?} is reserved for the platform: choose another name")]
    PlatformService(String),
    #[error("host: profiles other than \"build\" are not supported")]
    Profile,
    #[error("host: profile \"build\" needs partition \"background\"")]
    BuildProfile,
    #[error("unknown port proto {0:?}")]
    Proto(String),
    #[error("host: unknown stop signal {0:?}")]
    StopSignal(String),
    #[error("unsupported check type")]
    Check,
    #[error("host: invalid health check path {0:?}: it must begin with \"/\", for example /health")]
    CheckPath(String),
    #[error("host: health check: {0}")]
    CheckHeader(String),
    #[error("host: {0}")]
    File(#[from] host_api::InvalidFile),
    #[error("host: invalid empty mount target")]
    MountTarget,
    #[error("host: mounts of the host's file system need partition \"system\"")]
    HostMount,
    #[error("host: a job needs a command: args is empty")]
    NoArgs,
}

/// The resources that were prepared for a job.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) job_dir: PathBuf,
    pub(super) layers: Vec<PathBuf>,
    pub(super) scratch_dir: PathBuf,
    pub(super) user_namespace: Option<UserNamespace>,
    pub(super) volumes: Vec<BindMount>,
    pub(super) bind_files: Vec<BindMount>,
    pub(super) files: Vec<FileMount>,
    pub(super) network: NetworkSpec,
    /// The job's address, unless it uses the host's network.
    pub(super) ip: Option<Ipv4Addr>,
    pub(super) limits: Limits,
    pub(super) discoverd: Option<String>,
    /// URL of the registration proxy, for jobs that may use it.
    pub(super) registration: Option<String>,
}

pub(super) fn partition_of(job: &Job) -> Result<Partition, InvalidJob> {
    parse_partition(&job.partition).ok_or_else(|| InvalidJob::Partition(job.partition.clone()))
}

/// Checks the description before anything is prepared, and returns whose user ids the job gets.
pub(super) fn id_space_of(job: &Job) -> Result<IdSpace, InvalidJob> {
    let partition = partition_of(job)?;
    let config = &job.config;
    if config.args.is_empty() {
        return Err(InvalidJob::NoArgs);
    }
    match job.profiles.as_slice() {
        [] => {}
        [Profile::Build] if partition == Partition::Background => {}
        [Profile::Build] => return Err(InvalidJob::BuildProfile),
        _ => return Err(InvalidJob::Profile),
    }
    check_ports(&config.ports)?;
    config.services().filter_map(|service| service.check.as_ref()).try_for_each(validate_check)?;
    config.files.iter().try_for_each(host_api::JobFile::validate)?;
    let mut services = config.services();
    if partition != Partition::System
        && let Some(service) = services.find(|it| crate::host::is_reserved_service(job, &it.name))
    {
        return Err(InvalidJob::PlatformService(service.name.clone()));
    }
    stop_signal(config)?;
    if config.mounts.iter().any(|mount| mount.device.is_empty() && mount.target.is_empty()) {
        return Err(InvalidJob::MountTarget);
    }
    let wants = [
        ("host network jobs", config.host_network),
        ("jobs that see the host's processes", config.host_pid_namespace),
        (
            "jobs with devices",
            !config.allowed_devices.is_empty() || !config.auto_created_devices.is_empty(),
        ),
        ("jobs with writeable cgroups", config.writeable_cgroups),
        ("jobs with more capabilities", has_more_capabilities(job)),
    ];
    let special = wants.into_iter().find(|(_, wanted)| *wanted).map(|(what, _)| what);
    match (special, partition) {
        (Some(_), Partition::System) => Ok(IdSpace::Host),
        (Some(what), Partition::User | Partition::Background) => Err(InvalidJob::NotSystem(what)),
        (None, Partition::User | Partition::Background) if !config.mounts.is_empty() => {
            Err(InvalidJob::HostMount)
        }
        (None, Partition::User | Partition::Background | Partition::System) => Ok(IdSpace::Mapped),
    }
}

/// Fills in what the API shows from then on: ports and their variables, the address, the partition.
pub(super) fn fill_in(job: &mut Job, ip: Option<Ipv4Addr>) {
    if job.partition.is_empty() {
        job.partition = Partition::User.as_str().to_owned();
    }
    let keeps_port = job.meta(host_api::META_KEEP_PORT).is_some();
    for (index, port) in job.config.ports.iter_mut().enumerate() {
        if port.port == 0 {
            port.port = FIRST_FREE_PORT.saturating_add(u16::try_from(index).unwrap_or(u16::MAX));
        }
        if port.proto.is_empty() {
            port.proto = "tcp".to_owned();
        }
        let number = port.port.to_string();
        if index == 0 && !keeps_port {
            job.config.env.insert("PORT".to_owned(), number.clone());
        }
        job.config.env.insert(format!("PORT_{index}"), number);
    }
    // Many programs take their public address from this variable. A job that its host restarts has its former address there.
    let keeps_ip = job.partition == Partition::User.as_str()
        && !job.resurrect
        && job.config.env.contains_key("EXTERNAL_IP");
    if let Some(ip) = ip.filter(|_| !keeps_ip) {
        job.config.env.insert("EXTERNAL_IP".to_owned(), ip.to_string());
    }
}

/// The job's name inside its container.
pub(super) fn hostname(job: &JobId) -> String {
    job.unique_part().chars().take(HOSTNAME_LENGTH).collect()
}

/// The job's /etc/hosts. Its own name stands for its address, never for loopback, so that a program
/// which listens on its own name can be reached.
pub(super) fn hosts(job: &JobId, ip: Option<Ipv4Addr>) -> String {
    let hostname = hostname(job);
    match ip {
        Some(ip) => format!("127.0.0.1 localhost\n{ip} {hostname}\n"),
        None => format!("127.0.0.1 localhost {hostname}\n"),
    }
}

/// The description of a job for its supervisor.
pub(super) fn describe(config: &Config, job: &Job, made: Prepared) -> Result<JobSpec, InvalidJob> {
    let partition = partition_of(job)?;
    let discoverd =
        discoverd_of(partition, made.discoverd.as_deref(), made.registration.as_deref());
    let mut env = environment(config, job, discoverd);
    if partition == Partition::System && !crate::host::is_database(job) {
        let host = || host_api_url(config);
        env.entry(host_api::HOST_API_VARIABLE.to_owned()).or_insert_with(host);
    }
    let user = user(&job.config, partition);
    if !user.is_empty() && !job.config.env.contains_key("HOME") {
        // The image's accounts say where that is.
        env.remove("HOME");
    }
    let portless = Port { port: 0, proto: "tcp".to_owned(), service: job.config.service.clone() };
    let ip = made.ip.map(|ip| ip.to_string());
    let ip = ip.as_ref().or(env.get("EXTERNAL_IP"));
    let mut services = services(&[job.config.ports.as_slice(), &[portless]].concat(), ip)?;
    // The further ports of an app must not get traffic before it is ready.
    if partition_of(job)? == Partition::User && services.iter().any(|it| it.check.is_some()) {
        services.iter_mut().for_each(|it| it.waits_for_checks = it.check.is_none());
    }
    let wire = &job.config;
    let limits = made.limits;
    let instance_meta = INSTANCE_META.iter().filter_map(|key| {
        let value = env.get(*key)?;
        Some(((*key).to_owned(), value.clone()))
    });
    let team = crate::host::instance_team(job);
    let team = team.map(|team| (host_api::INSTANCE_TEAM.to_owned(), team.to_owned()));
    Ok(JobSpec {
        job_id: job.id.clone(),
        job_dir: made.job_dir,
        layers: made.layers,
        scratch_dir: made.scratch_dir,
        user_namespace: made.user_namespace,
        user,
        uid: wire.uid.unwrap_or(0),
        gid: wire.gid.unwrap_or(0),
        args: wire.args.clone(),
        instance_meta: instance_meta.chain(team).collect(),
        env: env.into_iter().collect(),
        working_dir: wire.working_dir.clone(),
        hostname: hostname(&job.id),
        tty: wire.tty,
        open_stdin: wire.stdin,
        resume_at_once: false,
        mounts: wire.mounts.iter().map(mount).collect(),
        volumes: made.volumes,
        shared_volumes: (job.config.volumes.iter())
            .filter(|binding| binding.shared)
            .map(|binding| binding.target.clone())
            .collect(),
        bind_files: made.bind_files,
        files: made.files,
        network: made.network,
        cgroup: CgroupSpec {
            prefix: config.cgroup_prefix.clone(),
            partition: partition.as_str().to_owned(),
            name: job.id.to_string(),
            memory: limits.memory,
            swap: Bytes(0),
            cpu_shares: host_job::shares(limits.cpu),
            cpu_quota: None,
            pids: limits.processes,
            is_confined: job.is_confined(),
        },
        rlimits: Rlimits { max_fd: Some(limits.files), max_procs: None },
        capabilities: capabilities(job),
        devices: devices(job),
        masked_paths: Vec::new(),
        readonly_paths: (wire.read_only_paths.iter())
            .filter(|path| {
                !wire
                    .volumes
                    .iter()
                    .any(|volume| std::path::Path::new(path).starts_with(&volume.target))
            })
            .cloned()
            .collect(),
        writeable_cgroups: wire.writeable_cgroups,
        host_pid_namespace: wire.host_pid_namespace,
        services,
        router: router(config, job),
        discoverd: made.discoverd,
        spool_bytes: DEFAULT_SPOOL_BYTES,
        limit_log_rate: partition != Partition::System && !crate::host::is_direct(job),
        waits_for_readers: crate::host::is_direct(job),
        layer_method: LayerMethod::Auto,
    })
}

/// The user to look up in the image. One that an app's image does not name is root, whose home it says, too.
fn user(config: &ContainerConfig, partition: Partition) -> String {
    let is_open = config.uid.is_none() && !config.env.contains_key("HOME");
    if config.user.is_empty() && is_open && partition == Partition::User {
        return "0".to_owned();
    }
    config.user.clone()
}

/// The router, for connections to names of apps that resolve to this machine. Ports that the job
/// itself listens on are left out.
fn router(config: &Config, job: &Job) -> Option<RouterSpec> {
    let own = |port: &u16| job.config.ports.iter().any(|declared| declared.port == *port);
    let ports: Vec<u16> = ROUTER_PORTS.into_iter().filter(|port| !own(port)).collect();
    let has_network = !job.config.host_network;
    (has_network && !ports.is_empty()).then_some(RouterSpec { ip: config.external_ip, ports })
}

/// The environment, by increasing precedence: defaults, values of the daemon, the job's own, and
/// those that a job cannot change.
fn environment(config: &Config, job: &Job, discoverd: Option<&str>) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    let mut set = |key: &str, value: &str| {
        env.insert(key.to_owned(), value.to_owned());
    };
    set("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    set("TERM", "xterm");
    set("HOME", "/");
    set("EXTERNAL_IP", &config.external_ip.to_string());
    set("LISTEN_IP", "");
    if let Some(urls) = discoverd {
        set("DISCOVERD", urls);
    }
    // Servers listen on this address; /etc/hosts has the one that others reach the job at.
    set("HOSTNAME", &hostname(&job.id));
    for (key, value) in &job.config.env {
        set(key, value);
    }
    set("container", "");
    env
}

/// Where system jobs reach the API of their own host.
fn host_api_url(config: &Config) -> String {
    let port = config.listen.first().map_or(host_api::PORT, std::net::SocketAddr::port);
    format!("http://{}:{port}", config.external_ip)
}

/// System jobs use discoverd itself, user jobs at most the registration proxy.
fn discoverd_of<'a>(
    partition: Partition,
    discoverd: Option<&'a str>,
    registration: Option<&'a str>,
) -> Option<&'a str> {
    match partition {
        Partition::System => discoverd,
        Partition::User | Partition::Background => registration,
    }
}

/// The signal that asks the job's program to end.
pub(super) fn stop_signal(config: &ContainerConfig) -> Result<i32, InvalidJob> {
    if config.stop_signal.is_empty() {
        return Ok(libc::SIGTERM);
    }
    let signal = config.stop_signal.parse::<kit_oci::Signal>();
    Ok(signal.map_err(|_| InvalidJob::StopSignal(config.stop_signal.clone()))?.number().into())
}

fn check_ports(ports: &[Port]) -> Result<(), InvalidJob> {
    for port in ports {
        if !matches!(port.proto.as_str(), "" | "tcp" | "udp") {
            return Err(InvalidJob::Proto(port.proto.clone()));
        }
    }
    Ok(())
}

fn validate_check(check: &host_api::HealthCheck) -> Result<(), InvalidJob> {
    let kind = check_kind(&check.kind)?;
    if kind == CheckKind::Command && check.command.is_empty() {
        return Err(InvalidJob::Check);
    }
    if kind == CheckKind::Https && !check.path.is_empty() && !check.path.starts_with('/') {
        return Err(InvalidJob::CheckPath(check.path.clone()));
    }
    check.validate_headers().map_err(InvalidJob::CheckHeader)
}

fn check_kind(kind: &str) -> Result<CheckKind, InvalidJob> {
    match kind {
        "" | "tcp" => Ok(CheckKind::Tcp),
        "http" => Ok(CheckKind::Http),
        "https" => Ok(CheckKind::Https),
        "command" => Ok(CheckKind::Command),
        _ => Err(InvalidJob::Check),
    }
}

fn services(ports: &[Port], ip: Option<&String>) -> Result<Vec<ServiceSpec>, InvalidJob> {
    let ip = ip.map(String::as_str).unwrap_or_default();
    let mut services = Vec::new();
    for port in ports {
        let Some(service) = port.service.as_ref().filter(|service| !service.name.is_empty()) else {
            continue;
        };
        services.push(ServiceSpec {
            name: service.name.clone(),
            create: service.create,
            proto: port.proto.clone(),
            addr: format!("{ip}:{}", port.port),
            check: service.check.as_ref().map(health_check).transpose()?,
            waits_for_checks: false,
        });
    }
    Ok(services)
}

fn health_check(wire: &host_api::HealthCheck) -> Result<HealthCheck, InvalidJob> {
    let mut check = HealthCheck::new(check_kind(&wire.kind)?);
    if wire.interval.0 > 0 {
        check.interval = wire.interval.duration();
    }
    if wire.threshold > 0 {
        check.threshold = wire.threshold;
    }
    if wire.start_timeout.0 > 0 {
        check.start_timeout = wire.start_timeout.duration();
    }
    if !wire.path.is_empty() {
        check.path.clone_from(&wire.path);
    }
    if wire.status > 0 {
        check.expect_status = wire.status;
    }
    if wire.timeout.0 > 0 {
        check.timeout = wire.timeout.duration();
    }
    check.command.clone_from(&wire.command);
    check.standalone = wire.standalone && check.kind == CheckKind::Command;
    check.start_interval = Some(wire.start_interval.duration()).filter(|time| !time.is_zero());
    check.kill_down = wire.kill_down;
    check.host.clone_from(&wire.host);
    check.default_hosts.clone_from(&wire.default_hosts);
    check.headers.clone_from(&wire.headers);
    check.startup_only = wire.startup_only;
    check.expect_text.clone_from(&wire.expect_text);
    if let Some(mode) = wire.probe.filter(|_| check.kind == CheckKind::Tcp) {
        check.probe = Some(match mode {
            host_api::ProbeMode::Optional => ProbeMode::Optional,
            host_api::ProbeMode::Required => ProbeMode::Required,
        });
        check.path = host_api::PROBE_PATH.to_owned();
        check.headers = [("User-Agent".to_owned(), host_api::PROBE_USER_AGENT.to_owned())].into();
    }
    Ok(check)
}

fn has_more_capabilities(job: &Job) -> bool {
    let listed = job.config.linux_capabilities.iter().flatten();
    listed.map(|name| full_name(name)).any(|name| !DEFAULT_CAPABILITIES.contains(&name.as_str()))
}

/// The API accepts both `NET_ADMIN` and `CAP_NET_ADMIN`.
fn full_name(name: &str) -> String {
    if name.starts_with("CAP_") { name.to_owned() } else { format!("CAP_{name}") }
}

/// The capabilities that the job lists, else the defaults; a job with the host's user ids has none
/// by default.
fn capabilities(job: &Job) -> Vec<String> {
    let mut names = listed_capabilities(job);
    if job.profiles.contains(&Profile::Build) {
        names.push(MOUNT_CAPABILITY.to_owned());
    }
    names
}

fn listed_capabilities(job: &Job) -> Vec<String> {
    match &job.config.linux_capabilities {
        Some(listed) => listed.iter().map(|name| full_name(name)).collect(),
        None => match id_space_of(job) {
            Ok(IdSpace::Host) => Vec::new(),
            Ok(IdSpace::Mapped) | Err(_) => DEFAULT_CAPABILITIES.map(str::to_owned).to_vec(),
        },
    }
}

fn mount(wire: &host_api::Mount) -> ConfigMount {
    ConfigMount {
        location: wire.location.clone(),
        target: wire.target.clone(),
        writeable: wire.writeable,
        device: wire.device.clone(),
        data: wire.data.clone(),
        flags: wire.flags,
    }
}

/// Device nodes are created only for `auto_created_devices`.
fn devices(job: &Job) -> Vec<Device> {
    let allowed = job.config.allowed_devices.iter().filter(|device| device.allow).map(|device| {
        let mut device = self::device(device);
        device.path = String::new();
        device
    });
    allowed.chain(job.config.auto_created_devices.iter().map(device)).collect()
}

fn device(wire: &host_api::Device) -> Device {
    Device {
        path: wire.path.clone(),
        kind: if wire.kind == u32::from(b'b') { DeviceKind::Block } else { DeviceKind::Char },
        major: u32::try_from(wire.major).ok(),
        minor: u32::try_from(wire.minor).ok(),
        access: wire.permissions.clone(),
        file_mode: wire.file_mode,
        uid: wire.uid,
        gid: wire.gid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use host_api::Service;

    fn job(config: ContainerConfig, partition: &str) -> Job {
        let mut job = Job::new("host1-web.1".parse().unwrap());
        job.config = ContainerConfig { args: vec!["true".into()], ..config };
        job.partition = partition.to_owned();
        job
    }

    #[test]
    fn only_system_jobs_may_leave_the_user_namespace() {
        let host_network = || ContainerConfig { host_network: true, ..Default::default() };
        let caps = |names: &[&str]| ContainerConfig {
            linux_capabilities: Some(names.iter().map(|name| (*name).to_owned()).collect()),
            ..Default::default()
        };
        for (config, partition, want) in [
            (ContainerConfig::default(), "", Ok(IdSpace::Mapped)),
            (ContainerConfig::default(), "system", Ok(IdSpace::Mapped)),
            (host_network(), "system", Ok(IdSpace::Host)),
            (host_network(), "", Err(InvalidJob::NotSystem("host network jobs"))),
            (caps(&["NET_BIND_SERVICE", "CAP_CHOWN"]), "user", Ok(IdSpace::Mapped)),
            (
                caps(&["CAP_NET_ADMIN"]),
                "user",
                Err(InvalidJob::NotSystem("jobs with more capabilities")),
            ),
            (caps(&["CAP_NET_ADMIN"]), "system", Ok(IdSpace::Host)),
            (ContainerConfig::default(), "odd", Err(InvalidJob::Partition("odd".into()))),
        ] {
            assert_eq!(id_space_of(&job(config, partition)), want, "{partition}");
        }
        assert_eq!(
            id_space_of(&job(ContainerConfig::default(), "nonexistent")).unwrap_err().to_string(),
            "host: invalid job partition \"nonexistent\""
        );
    }

    #[test]
    fn only_system_jobs_may_have_services_of_the_platform() {
        let service = Service { name: "logaggregator".into(), create: false, check: None };
        let ports = vec![Port { port: 80, proto: "tcp".into(), service: Some(service) }];
        let config = ContainerConfig { ports, ..Default::default() };
        assert_eq!(id_space_of(&job(config.clone(), "system")), Ok(IdSpace::Mapped));
        for partition in ["", "user", "background"] {
            let refused = InvalidJob::PlatformService("logaggregator".into());
            assert_eq!(id_space_of(&job(config.clone(), partition)), Err(refused));
        }
    }

    #[test]
    fn an_app_keeps_a_service_that_is_named_like_a_later_engine() {
        let service = Service { name: "redis".into(), create: false, check: None };
        let ports = vec![Port { port: 6379, proto: "tcp".into(), service: Some(service) }];
        let mut job = job(ContainerConfig { ports, ..Default::default() }, "user");
        assert!(id_space_of(&job).is_ok());
        job.metadata.insert("flynn-controller.team".to_owned(), "shop".to_owned());
        assert_eq!(id_space_of(&job), Err(InvalidJob::PlatformService("redis".into())));
    }

    #[test]
    fn only_builds_may_mount_in_their_user_namespace() {
        let with = |profiles: &[Profile], partition| {
            let mut job = job(ContainerConfig::default(), partition);
            job.profiles = profiles.to_vec();
            job
        };
        let build = with(&[Profile::Build], "background");
        assert_eq!(id_space_of(&build), Ok(IdSpace::Mapped));
        assert_eq!(capabilities(&build).len(), DEFAULT_CAPABILITIES.len() + 1);
        assert_eq!(capabilities(&with(&[], "background")).len(), DEFAULT_CAPABILITIES.len());
        for partition in ["", "user", "system"] {
            let refused = id_space_of(&with(&[Profile::Build], partition));
            assert_eq!(refused, Err(InvalidJob::BuildProfile), "{partition:?}");
        }
        for profiles in [&[Profile::Kvm][..], &[Profile::Build, Profile::Loop]] {
            assert_eq!(id_space_of(&with(profiles, "background")), Err(InvalidJob::Profile));
        }
    }

    #[test]
    fn signals_and_users_are_those_of_the_image() {
        let signal = |text: &str| {
            let config = ContainerConfig { stop_signal: text.to_owned(), ..Default::default() };
            id_space_of(&job(config.clone(), "")).and_then(|_| stop_signal(&config))
        };
        assert_eq!((signal(""), signal("SIGQUIT")), (Ok(15), Ok(3)));
        assert_eq!(signal("SIGNAL"), Err(InvalidJob::StopSignal("SIGNAL".into())));
        let named = ContainerConfig { user: "web".into(), ..Default::default() };
        let home = BTreeMap::from([("HOME".to_owned(), "/app".to_owned())]);
        let at_home = ContainerConfig { env: home, ..Default::default() };
        let numbered = ContainerConfig { uid: Some(0), ..Default::default() };
        for (config, want) in
            [(named, "web"), (ContainerConfig::default(), "0"), (at_home, ""), (numbered, "")]
        {
            assert_eq!(user(&config, Partition::User), want);
        }
        assert_eq!(user(&ContainerConfig::default(), Partition::System), "");
    }

    #[test]
    fn a_jobs_host_name_contains_its_address() {
        let job = "host1-web.1".parse().unwrap();
        let ip = Some(Ipv4Addr::new(100, 100, 1, 2));
        assert_eq!(hosts(&job, ip), "127.0.0.1 localhost\n100.100.1.2 web.1\n");
        assert_eq!(hosts(&job, None), "127.0.0.1 localhost web.1\n");
    }

    #[test]
    fn ports_are_numbered_and_shown_in_the_environment() {
        let service = Service { name: "app-web".into(), create: true, check: None };
        let ports = vec![
            Port { port: 0, proto: "tcp".into(), service: Some(service) },
            Port { port: 53, proto: "udp".into(), service: None },
        ];
        let env = BTreeMap::from([("PORT".into(), "1".into()), ("HOME".into(), "/app".into())]);
        let mut job = job(ContainerConfig { ports, env, ..Default::default() }, "");
        fill_in(&mut job, Some(Ipv4Addr::new(100, 100, 1, 2)));
        assert_eq!(job.partition, "user");
        for (key, want) in [("PORT", "5000"), ("PORT_1", "53"), ("EXTERNAL_IP", "100.100.1.2")] {
            assert_eq!(job.config.env[key], want);
        }
        let config = Config::new("host1".parse().unwrap(), Ipv4Addr::LOCALHOST, "/data".into());
        let env = environment(&config, &job, discoverd_of(Partition::User, Some("http://x"), None));
        assert_eq!((env["HOME"].as_str(), env["HOSTNAME"].as_str()), ("/app", "web.1"));
        assert!(!env.contains_key("DISCOVERD"), "not for jobs of people");
        job.config.env.insert("HOSTNAME".into(), "0.0.0.0".into());
        let own = environment(&config, &job, None);
        assert_eq!(own["HOSTNAME"], "0.0.0.0", "the app's own value wins");
        let services = services(&job.config.ports, env.get("EXTERNAL_IP")).unwrap();
        assert_eq!(services[0].addr, "100.100.1.2:5000");
        // The variable is set now, as it is in the job of an app that sets it.
        fill_in(&mut job, Some(Ipv4Addr::new(100, 100, 1, 3)));
        assert_eq!(job.config.env["EXTERNAL_IP"], "100.100.1.2");
        job.resurrect = true;
        fill_in(&mut job, Some(Ipv4Addr::new(100, 100, 1, 3)));
        assert_eq!(job.config.env["EXTERNAL_IP"], "100.100.1.3");
    }
}
