//! What `gather` has observed of a cluster, as plain data. Rules decide by this alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The observed state of a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterReport {
    /// Every host known to any host or to discoverd, ordered by address.
    pub(crate) hosts: Vec<HostReport>,
    pub(crate) discovery: Discovery,
    pub(crate) platform: Platform,
}

/// The observed state of one host.
#[derive(Clone, Debug)]
pub(crate) struct HostReport {
    pub(crate) ip: Ipv4Addr,
    /// Its id, from itself or from discoverd.
    pub(crate) id: Option<String>,
    /// Whether discoverd lists it.
    pub(crate) registered: bool,
    pub(crate) response: Result<HostResponse, NoResponse>,
}

/// Why a host did not respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoResponse {
    /// The machine is up, but the daemon is not listening.
    NoDaemon,
    /// No valid response arrived in time.
    Unreachable(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct HostResponse {
    pub(crate) version: String,
    pub(crate) architecture: host_api::Architecture,
    pub(crate) draining: bool,
    /// Whether `bootstrap --layer0` started its discoverd.
    pub(crate) has_layer0_mark: bool,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) resources: Option<host_api::HostResources>,
    /// Its subnet for jobs, if it has one.
    pub(crate) subnet: Option<String>,
    pub(crate) jobs: Vec<JobReport>,
    /// Whether callers from other machines need the host credential; None if the request failed.
    pub(crate) requires_credential: Option<bool>,
    /// None if the request failed.
    pub(crate) machine: Option<Machine>,
    /// Conflicts of its job network with other firewalls and routes.
    pub(crate) conflicts: Vec<host_api::NetworkConflict>,
    /// None if the request failed.
    pub(crate) floating_ip: Option<host_api::FloatingIpStatus>,
    /// None if the request failed.
    pub(crate) encryption: Option<host_api::EncryptionStatus>,
    /// What passes through WireGuard to each peer.
    pub(crate) probes: Vec<host_api::PeerProbe>,
    /// The certificate that its router serves by default.
    pub(crate) cluster_certificate: Option<Validity>,
}

/// How long a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) lifetime: Duration,
    /// None if it has expired.
    pub(crate) remaining: Option<Duration>,
}

/// The certificate of a route.
#[derive(Clone, Debug)]
pub(crate) struct CertificateReport {
    pub(crate) domain: String,
    /// The ID that `flynn route` accepts.
    pub(crate) route: String,
    /// Empty for a route without an app.
    pub(crate) app: String,
    /// None if it was not issued yet.
    pub(crate) validity: Option<Validity>,
    pub(crate) is_automatic: bool,
    /// Why the last request to the CA failed.
    pub(crate) problem: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Machine {
    pub(crate) data_dir: String,
    /// Free and total bytes; a total of zero is unknown.
    pub(crate) disk: (u64, u64),
    pub(crate) memory: (u64, u64),
    /// Its clock minus this machine's in milliseconds, and the possible error.
    pub(crate) clock: (i64, u64),
    /// The cluster members known to the host.
    pub(crate) members: BTreeSet<Ipv4Addr>,
}

/// One job on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobReport {
    pub(crate) id: String,
    /// Empty for a job without an app.
    pub(crate) app: String,
    pub(crate) process: String,
    /// The team that it started in; None for a system job.
    pub(crate) team: Option<String>,
    /// The ID of the group that it started in, or an empty one; None for a system job or a build.
    pub(crate) group: Option<String>,
    pub(crate) state: JobState,
    /// Whether its host restarts it.
    pub(crate) resurrect: bool,
    /// Whether its host or the scheduler replaces it when it exits.
    pub(crate) kept: bool,
    /// Whether it was stopped on request.
    pub(crate) stopped: bool,
    /// How long its process ran; zero if it never started.
    pub(crate) ran_for: Duration,
    /// The job that it replaced after a restart.
    pub(crate) predecessor: Option<String>,
    pub(crate) error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JobState {
    #[default]
    Active,
    /// Exited with status 0.
    Done { ago: Duration },
    /// Exited with another status, or never started.
    Failed { ago: Duration },
}

/// The observed state of discoverd.
#[derive(Clone, Debug, Default)]
pub(crate) struct Discovery {
    /// The servers on all hosts, and any others that they report.
    pub(crate) servers: Vec<Server>,
    /// The hosts with a subnet lease; None when discoverd did not respond.
    pub(crate) leases: Option<BTreeSet<Ipv4Addr>>,
}

/// One server of discoverd.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) ip: Ipv4Addr,
    /// None if it does not respond.
    pub(crate) response: Option<ServerResponse>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerResponse {
    /// The leader, if it knows one.
    pub(crate) leader: Option<Ipv4Addr>,
    pub(crate) voters: BTreeSet<Ipv4Addr>,
    /// Servers that only receive the log; None if the request failed.
    pub(crate) learners: Option<BTreeSet<Ipv4Addr>>,
    /// With etcd, `voters` are only some of the servers, and none of them votes.
    pub(crate) store: Option<discoverd_api::ExternalStore>,
}

/// The observed state of the platform above discoverd.
#[derive(Clone, Debug, Default)]
pub(crate) struct Platform {
    /// Instances by service; None when discoverd did not respond.
    pub(crate) services: Option<BTreeMap<String, usize>>,
    pub(crate) database: Observation,
    pub(crate) controller: Observation,
    /// The instances whose background work keeps failing: the component, the address and the failure.
    pub(crate) failing: Vec<(&'static str, String, String)>,
    /// The desired jobs; None when the controller did not respond.
    pub(crate) desired: Option<Vec<DesiredJobs>>,
    /// Jobs that wait for a host.
    pub(crate) waiting: Vec<Waiting>,
    pub(crate) routes: Vec<RouteReport>,
    /// Routes that are not served because an older one has their domain.
    pub(crate) shadowed: Vec<ShadowedRoute>,
    pub(crate) certificates: Vec<CertificateReport>,
    /// None when the controller did not respond.
    pub(crate) backups: Option<Backups>,
    pub(crate) app_databases: Vec<AppDatabase>,
    pub(crate) server_versions: Vec<ServerVersion>,
    pub(crate) shared_databases: Vec<controller_api::SharedDatabase>,
    pub(crate) exposed_databases: Vec<controller_api::ExposedDatabase>,
    pub(crate) failing_receivers: Vec<FailingReceiver>,
    pub(crate) unsafe_apps: Vec<controller_api::UnsafeApp>,
    pub(crate) is_held: bool,
    /// The encryption of secrets; None when the controller did not report it.
    pub(crate) secrets: Option<controller_api::EncryptionStatus>,
    /// The current names of renamed apps, by former name.
    pub(crate) renamed: BTreeMap<String, String>,
    /// The teams of apps, by app name.
    pub(crate) teams: BTreeMap<String, String>,
    /// The teams' database servers by name, and whether somebody has chosen the number of their replicas.
    pub(crate) team_servers: BTreeMap<String, bool>,
    /// The IDs of the apps' groups, by app name. It is empty for an app outside a group.
    pub(crate) groups: BTreeMap<String, String>,
}

/// A drain or an alert channel whose last delivery failed.
#[derive(Clone, Debug)]
pub(crate) struct FailingReceiver {
    pub(crate) kind: ReceiverKind,
    pub(crate) id: String,
    /// The app's name; None if it belongs to the cluster.
    pub(crate) app: Option<String>,
    /// The URL without its secrets.
    pub(crate) url: String,
    pub(crate) error: String,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReceiverKind {
    Drain,
    AlertChannel,
}

/// The servers of a database engine or of one resource.
#[derive(Clone, Debug)]
pub(crate) struct AppDatabase {
    /// The system app that runs them.
    pub(crate) name: String,
    /// The apps with a resource on them.
    pub(crate) users: Vec<String>,
    pub(crate) cluster: Result<controller_api::DatabaseCluster, String>,
    /// The apps and the problem of each resource that cannot be written although the servers can.
    pub(crate) restricted: Vec<(Vec<String>, String)>,
}

/// What an app with database jobs runs.
#[derive(Clone, Debug)]
pub(crate) struct ServerVersion {
    pub(crate) name: String,
    pub(crate) engine: controller_api::DatabaseEngine,
    /// Its major or full version; empty if unknown.
    pub(crate) version: String,
    /// The major versions that new servers of its engine can have.
    pub(crate) offered: Vec<String>,
    /// Whether an update has left it with an earlier image.
    pub(crate) has_old_image: bool,
}

/// The state of cluster backups and of the continuous database backup.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backups {
    pub(crate) has_complete: bool,
    /// The time since the last complete cluster backup, or since the installation if there is none.
    pub(crate) unprotected_for: Duration,
    /// Why the last cluster backup failed or is incomplete.
    pub(crate) last_error: Option<String>,
    /// The providers whose data the last backup does not include.
    pub(crate) excluded: Vec<String>,
    /// Whether the last stored backup was requested without the apps' volumes.
    pub(crate) omits_volumes: bool,
    /// Whether the cluster has a backup schedule that is not paused.
    pub(crate) is_scheduled: bool,
    /// The host whose own disk has the scheduled backups.
    pub(crate) host: Option<String>,
    /// What the last check or prune of the repository has found.
    pub(crate) repository_error: Option<String>,
    /// The apps and projects whose own last backup failed, each with its error.
    pub(crate) failed_subjects: Vec<String>,
    /// Why the last drill of a scheduled backup failed.
    pub(crate) backup_drill_error: Option<String>,
    /// The same for the continuous backup.
    pub(crate) drill_error: Option<String>,
    pub(crate) continuous_problems: Vec<String>,
    /// What is wrong with the blob store's buckets.
    pub(crate) bucket_problems: Vec<String>,
}

/// The observed state of one component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Observation {
    /// Its address is unknown.
    #[default]
    NotQueried,
    Healthy,
    /// It reports a fault, or does not respond.
    Unhealthy(String),
}

/// How many jobs of a process type should run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DesiredJobs {
    pub(crate) app: String,
    pub(crate) process: String,
    /// Whether the app is part of the platform.
    pub(crate) system: bool,
    pub(crate) count: usize,
    /// Whether the count is per host.
    pub(crate) on_every_host: bool,
    /// Whether only hosts with certain tags may run it.
    pub(crate) tagged: bool,
}

/// A job that waits for a host, or for its restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waiting {
    pub(crate) app: String,
    pub(crate) process: String,
    pub(crate) reason: String,
    pub(crate) is_backing_off: bool,
}

/// A route whose domain belongs to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShadowedRoute {
    /// The ID that `flynn route` accepts.
    pub(crate) id: String,
    pub(crate) domain: String,
    /// Empty for a route without an app.
    pub(crate) app: String,
    /// The app whose route is served; None if there is none any more.
    pub(crate) owner: Option<String>,
}

/// A route of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouteReport {
    pub(crate) domain: String,
    /// Empty for a route without an app.
    pub(crate) app: String,
    /// Instances of its service; None when discoverd did not respond.
    pub(crate) backends: Option<usize>,
    /// Jobs that should serve it; None if the app has no process type that could.
    pub(crate) desired: Option<usize>,
    /// The addresses of the domain, none if it does not exist; None when the look-up failed.
    pub(crate) addresses: Option<Vec<IpAddr>>,
}

impl HostReport {
    /// Its id, or its address if the id is unknown.
    pub(crate) fn name(&self) -> String {
        self.id.clone().unwrap_or_else(|| self.ip.to_string())
    }
}

impl ClusterReport {
    /// The reachable hosts and their responses.
    pub(crate) fn responding(&self) -> impl Iterator<Item = (&HostReport, &HostResponse)> {
        self.hosts.iter().filter_map(|host| Some((host, host.response.as_ref().ok()?)))
    }

    /// The hosts that report their WireGuard status.
    pub(crate) fn encryption(
        &self,
    ) -> impl Iterator<Item = (&HostReport, &host_api::EncryptionStatus)> {
        self.responding().filter_map(|(host, it)| Some((host, it.encryption.as_ref()?)))
    }

    pub(crate) fn host_at(&self, ip: Ipv4Addr) -> Option<&HostReport> {
        self.hosts.iter().find(|host| host.ip == ip)
    }

    /// The name of the host at an address, or the address itself.
    pub(crate) fn name_of(&self, ip: Ipv4Addr) -> String {
        self.host_at(ip).map_or_else(|| ip.to_string(), HostReport::name)
    }

    /// `host1, host2`.
    pub(crate) fn names_of<'a>(&self, ips: impl IntoIterator<Item = &'a Ipv4Addr>) -> String {
        let names: Vec<_> = ips.into_iter().map(|ip| self.name_of(*ip)).collect();
        names.join(", ")
    }

    /// The app's active job on a host, or the one that exited last.
    pub(crate) fn job_of(&self, ip: Ipv4Addr, app: &str) -> Option<&JobReport> {
        let jobs = &self.host_at(ip)?.response.as_ref().ok()?.jobs;
        let of_app = || jobs.iter().filter(|job| job.app == app);
        let active = of_app().find(|job| job.state == JobState::Active);
        active.or_else(|| of_app().min_by_key(|job| job.state.ended_ago()))
    }

    /// Whether the cluster is meant to run without the platform.
    pub(crate) fn is_layer0(&self) -> bool {
        let is_platform = |job: &JobReport| ["postgres", "controller"].contains(&job.app.as_str());
        self.responding().any(|(_, response)| response.has_layer0_mark)
            && !self.responding().any(|(_, response)| response.jobs.iter().any(is_platform))
    }

    /// The next step if a host has no job of discoverd or of the overlay.
    pub(crate) fn next_without_job(&self, app: &str) -> String {
        if self.is_layer0() {
            return "flynn-host bootstrap --layer0".to_owned();
        }
        format!("flynn -a {app} ps")
    }

    /// The hosts with an active job of the app.
    pub(crate) fn hosts_running(&self, app: &str) -> Vec<String> {
        let runs = |response: &HostResponse| {
            response.jobs.iter().any(|job| job.app == app && job.state == JobState::Active)
        };
        self.responding()
            .filter(|(_, response)| runs(response))
            .map(|(host, _)| host.name())
            .collect()
    }
}

impl JobState {
    /// How long ago it exited.
    pub(crate) fn ended_ago(self) -> Option<Duration> {
        match self {
            Self::Active => None,
            Self::Done { ago } | Self::Failed { ago } => Some(ago),
        }
    }
}

impl Discovery {
    /// The reachable servers and their responses.
    pub(crate) fn responding(&self) -> impl Iterator<Item = (Ipv4Addr, &ServerResponse)> {
        self.servers.iter().filter_map(|server| Some((server.ip, server.response.as_ref()?)))
    }

    pub(crate) fn responds(&self, ip: Ipv4Addr) -> bool {
        self.responding().any(|(at, _)| at == ip)
    }

    /// The best-informed server: the leader, else one that knows the leader, else one that has the log.
    pub(crate) fn best(&self) -> Option<(Ipv4Addr, &ServerResponse)> {
        self.responding().max_by_key(|(ip, response)| {
            (response.leader == Some(*ip), response.leader.is_some(), !response.voters.is_empty())
        })
    }
}
