//! The class of every key of the Compose Specification. A key that is not listed here is refused.

use compose_file::{Node, OtherKey, Service};

use crate::findings::Place;
use crate::{Context, names};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Class {
    /// Other modules handle it, or jobs already behave as it says.
    Translated,
    /// The app works without it. The text says what differs.
    Noted(&'static str),
    /// The reason and the next step.
    Refused(&'static str, &'static str),
    /// Classifies each entry of its value, given as `ITEM` or `KEY=VALUE`.
    ByValue(fn(&str) -> Class),
}

use Class::{ByValue, Noted, Refused, Translated};

const REMOVE: &str = "remove the key if the app runs without it";
const NO_HOST_ACCESS: Class = Refused("jobs cannot access the host or other containers", REMOVE);
const NO_DEVICES: Class = Refused("jobs have no access to devices or GPUs", REMOVE);
const NO_ADDRESS: Class =
    Refused("the cluster assigns addresses", "remove the key and use the service's name");
const UNSUPPORTED: Class = Refused("not supported", REMOVE);
const METADATA: Class =
    Noted("ignored: nothing reads it, and only `ports` and domains create routes");
const SCHEDULING: Class = Noted("ignored: the platform places, replaces and restarts jobs");
const HARDENING: Class =
    Noted("not applied: the job runs in a user namespace with the default restrictions");

/// Keys of a service, separated by spaces. An entry also covers the keys below it that have none.
pub(crate) const SERVICE_KEYS: &[(&str, Class)] = &[
    (
        "build command configs container_name cpus depends_on entrypoint env_file environment \
         expose extends healthcheck hostname image links mem_limit mem_reservation networks \
         pids_limit ports profiles restart scale secrets shm_size stop_grace_period stop_signal \
         tmpfs ulimits user volumes volumes_from working_dir deploy deploy.replicas \
         deploy.resources deploy.restart_policy ports.name volumes.bind.create_host_path",
        Translated,
    ),
    ("annotations labels label_file deploy.labels build.labels volumes.volume.labels", METADATA),
    ("attach logging", Noted("ignored: output goes to `flynn log` and the app's drains")),
    ("init", Noted("every job already has an init process")),
    ("develop", Noted("ignored: files are not watched")),
    ("stdin_open tty", Noted("the job has no terminal or input: use `flynn exec`")),
    ("cap_drop read_only", HARDENING),
    (
        "pull_policy pull_refresh_after build.pull build.no_cache build.no_cache_filter",
        Noted("ignored: an image is pulled or built when its source changes, or with --pull"),
    ),
    (
        "blkio_config cpu_count cpu_percent cpu_period cpu_quota cpu_shares cpuset \
         mem_swappiness memswap_limit oom_kill_disable oom_score_adj cgroup_parent",
        Noted("ignored: only `cpus`, `mem_limit`, `pids_limit` and `deploy.resources` set limits"),
    ),
    ("storage_opt", Noted("ignored: `x-flynn.temp_disk` sets the size of the job's disk")),
    (
        "deploy.endpoint_mode deploy.placement deploy.rollback_config deploy.restart_policy.delay \
         deploy.restart_policy.max_attempts deploy.restart_policy.window",
        SCHEDULING,
    ),
    (
        "dns_opt domainname ports.mode networks.driver_opts networks.gw_priority networks.priority",
        Noted("ignored: the platform configures the job's network"),
    ),
    (
        "volumes.bind volumes.consistency tmpfs.options",
        Noted("ignored: the platform chooses mount options"),
    ),
    (
        "build.cache_from build.cache_to build.provenance build.sbom build.shm_size \
         build.ulimits build.isolation build.platforms",
        Noted("ignored: the image is built for this cluster, with the platform's settings"),
    ),
    (
        "build.tags",
        Noted("only the project's services can use these names: the image is not pushed"),
    ),
    (
        "privileged build.privileged build.entitlements",
        Refused("jobs cannot be privileged", REMOVE),
    ),
    ("use_api_socket", Refused("the cluster has no Docker socket", REMOVE)),
    ("pid uts userns_mode external_links", NO_HOST_ACCESS),
    (
        "devices device_cgroup_rules gpus deploy.resources.reservations.devices \
         deploy.resources.reservations.generic_resources",
        NO_DEVICES,
    ),
    (
        "mac_address networks.interface_name networks.ipv4_address networks.ipv6_address \
         networks.link_local_ips networks.mac_address",
        NO_ADDRESS,
    ),
    ("dns_search", Refused("jobs have no search domains", "use complete host names")),
    ("group_add", Refused("groups cannot be added", "use `user: USER:GROUP`")),
    (
        "post_start pre_start pre_stop",
        Refused("hooks are not run", "use the entrypoint, or a service that runs once"),
    ),
    (
        "build.additional_contexts build.extra_hosts build.secrets build.ssh",
        Refused("builds do not support it", "build the image elsewhere, and use `image`"),
    ),
    ("cpu_rt_period cpu_rt_runtime credential_spec models provider", UNSUPPORTED),
    ("cap_add", ByValue(capability)),
    ("security_opt", ByValue(security_option)),
    ("sysctls", ByValue(sysctl)),
    ("dns", ByValue(name_server)),
    ("extra_hosts", ByValue(extra_host)),
    ("network_mode", ByValue(network_mode)),
    ("platform", ByValue(platform)),
    ("cgroup ipc", ByValue(|it| only(it, &["private", "shareable"], NO_HOST_ACCESS))),
    ("isolation runtime", ByValue(|it| only(it, &["default", "runc"], UNSUPPORTED))),
    ("deploy.mode", ByValue(deploy_mode)),
    ("deploy.update_config", ByValue(update_setting)),
    ("build.network", ByValue(build_network)),
];

/// Keys of top-level volumes, networks, secrets and configs that have no field in the model.
const RESOURCE_KEYS: &[(&str, Class)] = &[
    ("labels", Noted("ignored: nothing reads it")),
    ("attachable enable_ipv4 enable_ipv6 ipam", Noted("ignored: jobs use the cluster's network")),
    ("internal", Translated),
];

/// The capabilities that every job has.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// Those that files add out of habit, or for tuning and diagnostics that programs can do without.
const OPTIONAL_CAPABILITIES: &str =
    "AUDIT_WRITE IPC_LOCK MKNOD NET_RAW SYS_NICE SYS_PTRACE SYS_RESOURCE";
const PUBLIC_NAME_SERVERS: [&str; 6] =
    ["1.0.0.1", "1.1.1.1", "8.8.4.4", "8.8.8.8", "9.9.9.9", "208.67.222.222"];
const DOCKER_HOST: &str = "host.docker.internal";

fn only(value: &str, allowed: &[&str], otherwise: Class) -> Class {
    if allowed.contains(&value) { Translated } else { otherwise }
}

fn capability(name: &str) -> Class {
    let name = name.to_ascii_uppercase();
    let is_in = |list: &str| list.split(' ').any(|known| known == name.trim_start_matches("CAP_"));
    if is_in(CAPABILITIES) {
        Translated
    } else if is_in("DAC_READ_SEARCH") {
        Noted("DAC_READ_SEARCH is not added, but root can read all files with DAC_OVERRIDE")
    } else if is_in(OPTIONAL_CAPABILITIES) {
        Noted(
            "not applied: the job has only the default capabilities, so features that need more fail",
        )
    } else {
        Refused("jobs cannot get more than the default capabilities", REMOVE)
    }
}

fn update_setting(entry: &str) -> Class {
    match entry.strip_prefix("order=") {
        Some("stop-first" | "start-first") => Translated,
        Some(_) => Refused("invalid order", "use stop-first or start-first"),
        None => Noted("only `order` applies: the platform replaces jobs"),
    }
}

fn security_option(option: &str) -> Class {
    match option.split_once([':', '=']).unwrap_or((option, "true")) {
        ("no-new-privileges", "true") => Translated,
        ("apparmor" | "label", _) => Noted("ignored: jobs have no AppArmor or SELinux profile"),
        _ => Refused("the default restrictions of jobs cannot be changed", REMOVE),
    }
}

fn sysctl(entry: &str) -> Class {
    let name = entry.split('=').next().unwrap_or(entry);
    match name {
        "net.ipv4.ip_unprivileged_port_start" | "net.ipv4.ping_group_range" => {
            Noted("every user of a job can already ping and listen on any port")
        }
        _ if name == "net.core.somaxconn" || name.starts_with("net.ipv4.tcp_") => {
            Noted("ignored: the platform's settings apply")
        }
        _ => Refused("jobs cannot set kernel parameters", REMOVE),
    }
}

fn name_server(address: &str) -> Class {
    match PUBLIC_NAME_SERVERS.contains(&address) {
        true => Noted("ignored: the host's name servers resolve public names"),
        false => Refused("jobs use the host's name servers", "remove the key"),
    }
}

fn extra_host(entry: &str) -> Class {
    match entry.split([':', '=']).next() {
        Some(DOCKER_HOST) => Noted("host.docker.internal does not resolve"),
        _ => Refused("/etc/hosts cannot be extended", "use a DNS name, or the address itself"),
    }
}

fn network_mode(mode: &str) -> Class {
    match mode {
        "bridge" | "default" => Noted("ignored: the service is in the project's network"),
        _ => Refused("every job has its own network", "remove the key, and publish `ports`"),
    }
}

fn platform(platform: &str) -> Class {
    match platform.starts_with("windows") {
        true => Refused("only Linux images can run", "use a Linux image"),
        false => Noted("ignored: the image for the cluster's architecture is used"),
    }
}

fn deploy_mode(mode: &str) -> Class {
    let hint = "use `deploy.replicas`, or `x-flynn: {once: true}` for a job";
    only(mode, &["replicated"], Refused("only the mode replicated is supported", hint))
}

fn build_network(network: &str) -> Class {
    match network {
        "default" | "host" => Noted("ignored: builds have their own network, with internet access"),
        _ => UNSUPPORTED,
    }
}

/// The class of a key, or of the nearest key above it.
pub(crate) fn classify(table: &[(&str, Class)], path: &str) -> Option<Class> {
    let listed = table.iter().find(|(keys, _)| keys.split(' ').any(|key| key == path));
    let above = || classify(table, path.rsplit_once('.')?.0);
    // Nothing translates a key that the model lacks, even if it translates the key above it.
    listed.map(|(_, class)| *class).or_else(|| above().filter(|it| !matches!(it, Translated)))
}

/// The items of a list, `KEY=VALUE` for a mapping, or the value itself.
pub(crate) fn entries(node: &Node) -> Vec<String> {
    let pair = |(key, value): (&String, &Node)| format!("{key}={}", entries(value).join(","));
    match (node.as_list(), node.as_map()) {
        (Some(items), _) => items.iter().flat_map(entries).collect(),
        (_, Some(map)) => map.iter().map(pair).collect(),
        _ => node.to_text().into_iter().filter(|text| !text.is_empty()).collect(),
    }
}

fn report(class: Class, values: &[String], place: &Place<'_>) {
    match class {
        Translated => {}
        Noted(message) => place.note(message),
        Refused(message, hint) => place.refuse(message, hint),
        ByValue(classify) => values.iter().for_each(|value| report(classify(value), &[], place)),
    }
}

fn check(table: &[(&str, Class)], key: &OtherKey, place: &Place<'_>) {
    let values = entries(&key.value);
    // An empty or false value requests nothing.
    if !values.is_empty() && key.value.as_bool() != Some(false) {
        report(classify(table, &key.path).unwrap_or(UNSUPPORTED), &values, place);
    }
}

pub(crate) fn check_service(context: &Context<'_>, service: &Service, planned: &crate::Service) {
    for key in &service.other {
        check(SERVICE_KEYS, key, &context.findings.at(&service.name, &key.location, &key.path));
    }
    let labels = service.labels.keys().next().cloned();
    let fields = [
        ("labels", &labels),
        ("network_mode", &service.network_mode),
        ("platform", &service.platform),
        ("pull_policy", &service.pull_policy),
    ];
    for (key, value) in fields {
        if let (Some(value), Some(class)) = (value, classify(SERVICE_KEYS, key))
            && !value.is_empty()
        {
            report(class, std::slice::from_ref(value), &context.findings.key(service, key));
        }
    }
    if service.hostname.is_some() {
        let message = "it sets $HOSTNAME and a short name, but `hostname` prints the job's name";
        context.findings.key(service, "hostname").note(message);
    }
    let mut texts = service.environment.values().map(String::as_str).chain(planned.scripts());
    if texts.any(|text| names::mentions(text, DOCKER_HOST)) {
        let message = "host.docker.internal does not resolve, so settings that use it do not work";
        context.findings.key(service, "environment").note(message);
    }
}

pub(crate) fn check_project(context: &Context<'_>) {
    let (project, findings) = (context.project, context.findings);
    for key in project.other.iter().filter(|key| key.path != "version") {
        check(&[], key, &findings.at("", &key.location, &key.path));
    }
    let check_all = |section: &str, name: &str, keys: &[OtherKey]| {
        for key in keys {
            let path = format!("{section}.{name}.{}", key.path);
            check(RESOURCE_KEYS, key, &findings.at("", &key.location, &path));
        }
    };
    for (section, objects) in [("configs", &project.configs), ("secrets", &project.secrets)] {
        objects.iter().for_each(|(name, object)| check_all(section, name, &object.other));
    }
    for (name, volume) in &project.volumes {
        check_all("volumes", name, &volume.other);
        let place = findings.at("", &volume.location, &format!("volumes.{name}"));
        if volume.external {
            let hint = "remove `external`, and copy its files in with `flynn cp`";
            place.refuse("a project cannot use an external volume", hint);
        }
        if volume.driver.as_deref().is_some_and(|it| it != "local")
            || volume.driver_opts.values().any(|option| !option.is_empty())
        {
            let hint = "remove `driver` and `driver_opts` to store it on a host";
            place.refuse("volume drivers and their options are not supported", hint);
        }
    }
    for (name, network) in &project.networks {
        check_all("networks", name, &network.other);
        let place = findings.at("", &network.location, &format!("networks.{name}"));
        if network.driver.as_deref().is_some_and(|it| !["bridge", "overlay"].contains(&it)) {
            place.refuse("network drivers are not supported", "remove `driver`, and use `ports`");
        } else if network.external {
            place.note("only the services of this project resolve by their names");
        } else if !network.driver_opts.is_empty() {
            place.note("`driver_opts` is ignored: jobs use the cluster's network");
        }
    }
    let shares_network = |a: &Service, b: &Service| {
        a.networks.is_empty() || b.networks.is_empty() || {
            a.networks.keys().any(|network| b.networks.contains_key(network))
        }
    };
    let services = || project.services.values();
    if let Some(separated) = services().find(|a| services().any(|b| !shares_network(a, b))) {
        let place = findings.at("", separated.locate("networks"), "networks");
        place.note("networks do not isolate services: all can connect to each other");
    }
}
