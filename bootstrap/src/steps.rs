//! The steps as data. The `actions` module implements them.

use std::collections::BTreeMap;

use controller_api::{Port, ProcessType, Resources, Strategy, VolumeReq};

use crate::backup::{RESTORE, RESTORE_RESOURCES};
use crate::reservations::{SMALL, with_request};
use crate::values::Value;

#[derive(Clone, Debug)]
pub struct Step {
    /// Its name, for `--steps` and for later steps that use its result.
    pub id: &'static str,
    pub action: Action,
}

/// What a step can do.
#[derive(Clone, Debug)]
pub enum Action {
    /// These variables must be set.
    RequireEnv(Vec<&'static str>),
    /// These TCP ports must be free on every host.
    ResourceCheck(Vec<Value>),
    /// Runs an app's jobs without a controller.
    RunApp(Box<AppSpec>),
    /// Loads a backup's databases into the new server.
    Restore,
    /// Recreates a backup's resources through their providers.
    RestoreResources,
    /// Waits until all hosts have a subnet and are registered in discoverd.
    WaitHosts,
    GenRandom(RandomSpec),
    GenTlsCert(CertificateSpec),
    Wait(WaitSpec),
    /// Registers an app that an earlier step started.
    AddApp(&'static str),
    /// Deploys an app through the controller.
    DeployApp(Box<AppSpec>),
    /// Sets the counts of an app of an earlier step.
    ScaleApp {
        app: &'static str,
        /// Counts by process type.
        counts: Vec<(&'static str, Count)>,
    },
    /// Registers a resource provider with the controller.
    AddProvider {
        name: &'static str,
        url: &'static str,
    },
    /// Routes a domain to a service.
    AddRoute(RouteSpec),
    /// Routes a TCP port to gitreceive's SSH server, unless that port or that server has a route.
    AddSshRoute,
    /// Registers an image for the jobs of user apps.
    CreateArtifact {
        image: &'static str,
    },
}

impl Action {
    /// The action's name in the output.
    pub fn name(&self) -> &'static str {
        match self {
            Self::RequireEnv(_) => "require-env",
            Self::ResourceCheck(_) => "resource-check",
            Self::Restore => "restore-postgres",
            Self::RestoreResources => "restore-resources",
            Self::RunApp(_) => "run-app",
            Self::WaitHosts => "wait-hosts",
            Self::GenRandom(_) => "gen-random",
            Self::GenTlsCert(_) => "gen-tls-cert",
            Self::Wait(_) => "wait",
            Self::AddApp(_) => "add-app",
            Self::DeployApp(_) => "deploy-app",
            Self::ScaleApp { .. } => "scale-app",
            Self::AddProvider { .. } => "add-provider",
            Self::AddRoute(_) | Self::AddSshRoute => "add-route",
            Self::CreateArtifact { .. } => "create-artifact",
        }
    }
}

/// An app of the platform and its jobs.
#[derive(Clone, Debug)]
pub struct AppSpec {
    pub name: &'static str,
    /// The image its processes run in.
    pub image: &'static str,
    /// Metadata in addition to the system app marker.
    pub meta: BTreeMap<String, String>,
    /// How it is deployed later.
    pub strategy: Strategy,
    /// Seconds a step of such a deployment may take; 0 is the default.
    pub deploy_timeout: i32,
    /// Environment of all processes.
    pub env: Vec<(&'static str, Value)>,
    /// The app inherits the bootstrap's environment variables with this prefix.
    pub env_prefix: Option<&'static str>,
    pub processes: Vec<ProcessSpec>,
    /// Resources to provision; their variables are added to the environment.
    pub resources: Vec<ResourceSpec>,
    /// The provider that the app serves, which is registered with it.
    pub provider: Option<ResourceSpec>,
}

/// A process type and how many jobs of it are run.
#[derive(Clone, Debug)]
pub struct ProcessSpec {
    pub name: &'static str,
    pub count: Count,
    /// Environment on top of the app's.
    pub env: Vec<(&'static str, Value)>,
    pub process: ProcessType,
}

/// How many jobs of a process type are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// One on every host.
    EveryHost,
    /// A fixed total for the cluster.
    Jobs {
        /// On a single host.
        singleton: u32,
        cluster: u32,
    },
}

impl Count {
    /// The formation's count, which is 1 for omni process types.
    pub(crate) fn per_formation(self, is_singleton: bool) -> u32 {
        match self {
            Self::EveryHost => 1,
            Self::Jobs { singleton, .. } if is_singleton => singleton,
            Self::Jobs { cluster, .. } => cluster,
        }
    }
}

/// A route of the platform.
#[derive(Clone, Debug)]
pub struct RouteSpec {
    /// The step of its app.
    pub app: &'static str,
    pub service: &'static str,
    pub domain: Value,
    /// Whether its backends are drained before they stop.
    pub drain_backends: bool,
    /// Whether an app that has the domain already keeps it.
    pub is_optional: bool,
}

/// A provider of resources.
#[derive(Clone, Debug)]
pub struct ResourceSpec {
    pub name: &'static str,
    /// The provider's URL, which may have a `.discoverd` name.
    pub url: &'static str,
}

#[derive(Clone, Debug)]
pub struct RandomSpec {
    /// How many random bytes.
    pub length: usize,
    pub encoding: Encoding,
    /// Used instead when it is not empty.
    pub given: Value,
}

/// The text encoding of random bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Hex,
    /// The standard alphabet, with padding.
    Base64,
    /// URL alphabet, not padded.
    Base64Safe,
    /// A random UUID, whatever the length.
    Uuid,
}

/// A certificate: the given one if all three parts are set, otherwise issued by a new CA.
#[derive(Clone, Debug)]
pub struct CertificateSpec {
    /// The domain names to certify.
    pub hosts: Vec<Value>,
    pub ca_cert: Value,
    pub cert: Value,
    pub key: Value,
}

/// A readiness check to wait for.
#[derive(Clone, Debug)]
pub struct WaitSpec {
    pub target: WaitTarget,
}

#[derive(Clone, Debug)]
pub enum WaitTarget {
    /// A connection to `host:port`.
    Tcp(Value),
    Http {
        url: Value,
        /// The Host header, where it is not the URL's.
        host: Option<Value>,
        status: u16,
    },
}

/// All steps of this version, in order.
pub fn all() -> Vec<Step> {
    let mut steps = layer0();
    steps.extend(crate::platform::steps());
    steps
}

/// The steps of a restore. The blob store starts before the scheduler, which starts user apps immediately.
pub(crate) fn from_backup() -> Vec<Step> {
    let mut steps = all();
    steps.retain(|step| step.id != "blobstore");
    insert(&mut steps, "controller-key", [Step { id: RESTORE, action: Action::Restore }]);
    let blobstore = Box::new(crate::platform::blobstore());
    let run = Step { id: "blobstore", action: Action::RunApp(blobstore) };
    let register = Step { id: "blobstore-inception", action: Action::AddApp("blobstore") };
    insert(&mut steps, "scheduler", [run, register]);
    steps.push(Step { id: RESTORE_RESOURCES, action: Action::RestoreResources });
    steps
}

/// Inserts steps before the one with this name.
fn insert<const N: usize>(steps: &mut Vec<Step>, before: &str, new: [Step; N]) {
    let at = steps.iter().position(|step| step.id == before).unwrap_or(steps.len());
    steps.splice(at..at, new);
}

/// Starts service discovery and the overlay network.
pub(crate) fn layer0() -> Vec<Step> {
    vec![
        Step { id: "require-env", action: Action::RequireEnv(vec!["CLUSTER_DOMAIN"]) },
        Step { id: "resource-check", action: Action::ResourceCheck(platform_ports()) },
        Step { id: "discoverd", action: Action::RunApp(Box::new(discoverd())) },
        Step { id: "flannel", action: Action::RunApp(Box::new(flannel())) },
        Step { id: "wait-hosts", action: Action::WaitHosts },
    ]
}

/// What must be free on every host: the router's ports as they are configured, and those of layer 0.
fn platform_ports() -> Vec<Value> {
    [vec![http_port(), https_port()], layer0_ports()].concat()
}

pub(crate) fn layer0_ports() -> Vec<Value> {
    vec![Value::text("5002"), Value::text("1111")]
}

pub(crate) fn http_port() -> Value {
    Value::EnvOr("HTTP_PORT", "80")
}

/// The router's TLS port.
pub(crate) fn https_port() -> Value {
    Value::EnvOr("HTTPS_PORT", "443")
}

fn discoverd() -> AppSpec {
    AppSpec {
        meta: critical(),
        strategy: Strategy::DiscoverdMeta,
        deploy_timeout: 300,
        env_prefix: Some(discoverd_api::STORE_VARIABLE),
        env: vec![
            ("DISCOVERD", Value::text("none")),
            ("DISCOVERD_PEERS", Value::Peers(1111)),
            // DNS is served on the bridge, which the overlay creates.
            ("DISCOVERD_WAIT_NET_DNS", Value::text("true")),
            ("CLUSTER_DOMAIN", Value::Env("CLUSTER_DOMAIN")),
            ("DEBUG", Value::Env("DEBUG")),
        ],
        processes: vec![ProcessSpec {
            name: "app",
            count: Count::EveryHost,
            env: Vec::new(),
            process: ProcessType {
                args: args(&["/bin/flynn-core", "discoverd"]),
                ports: vec![tcp(1111), tcp(53)],
                volumes: vec![data_volume()],
                service: "discoverd".to_owned(),
                linux_capabilities: args(&["CAP_NET_BIND_SERVICE"]),
                ..host_process()
            },
        }],
        ..app("discoverd", "core")
    }
}

/// The overlay network, which clients know as flannel.
fn flannel() -> AppSpec {
    AppSpec {
        // Two overlay daemons cannot share a port, and packets are forwarded without one.
        strategy: Strategy::OneDownOneUp,
        env: vec![
            ("DISCOVERD", Value::text("none")),
            ("BACKEND", Value::Env("FLANNEL_BACKEND")),
            ("NETWORK", Value::Env(crate::NETWORK_VARIABLE)),
        ],
        processes: vec![ProcessSpec {
            name: "app",
            count: Count::EveryHost,
            env: Vec::new(),
            process: ProcessType {
                args: args(&["/bin/flynn-core", "overlay"]),
                ports: vec![tcp(5002)],
                // The lease is remembered here for a boot without quorum.
                volumes: vec![data_volume()],
                linux_capabilities: args(&["CAP_NET_ADMIN"]),
                ..host_process()
            },
        }],
        ..app("flannel", "core")
    }
}

/// An app whose process types and environment are still to be filled in.
pub(crate) fn app(name: &'static str, image: &'static str) -> AppSpec {
    AppSpec {
        name,
        image,
        meta: BTreeMap::new(),
        strategy: Strategy::AllAtOnce,
        deploy_timeout: 0,
        env: Vec::new(),
        env_prefix: None,
        processes: Vec::new(),
        resources: Vec::new(),
        provider: None,
    }
}

/// A process that uses the host's network and is restarted by the host.
pub(crate) fn host_process() -> ProcessType {
    let resources = with_request(Resources::default(), SMALL);
    ProcessType {
        omni: true,
        host_network: true,
        resurrect: true,
        resources,
        ..ProcessType::default()
    }
}

pub(crate) fn critical() -> BTreeMap<String, String> {
    [(controller_api::META_SYSTEM_CRITICAL.to_owned(), "true".to_owned())].into()
}

pub(crate) fn tcp(port: u16) -> Port {
    Port { port, proto: "tcp".to_owned(), service: None }
}

pub(crate) fn data_volume() -> VolumeReq {
    VolumeReq { path: "/data".to_owned(), ..VolumeReq::default() }
}

/// A volume that is deleted with its job.
pub(crate) fn temporary_volume() -> VolumeReq {
    VolumeReq { delete_on_stop: true, ..data_volume() }
}

pub(crate) fn args(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_0_comes_first_and_names_are_not_used_twice() {
        let all = all();
        let names: Vec<_> = all.iter().map(|step| (step.action.name(), step.id)).collect();
        assert_eq!(
            names[..5],
            [
                ("require-env", "require-env"),
                ("resource-check", "resource-check"),
                ("run-app", "discoverd"),
                ("run-app", "flannel"),
                ("wait-hosts", "wait-hosts"),
            ]
        );
        let distinct: std::collections::BTreeSet<_> = all.iter().map(|step| step.id).collect();
        assert_eq!(distinct.len(), all.len());
    }

    #[test]
    fn a_backup_is_restored_before_anything_uses_the_database() {
        let steps = from_backup();
        let at = |id: &str| steps.iter().position(|step| step.id == id).unwrap();
        let order = [
            "postgres-api-wait",
            "restore",
            "controller",
            "blobstore",
            "blobstore-inception",
            "scheduler",
            "router",
            "mariadb",
            "restore-resources",
        ];
        assert!(order.iter().is_sorted_by_key(|id| at(id)), "{steps:#?}");
        assert_eq!(steps.len(), all().len() + 3);
    }
}
