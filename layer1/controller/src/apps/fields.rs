//! The fields of request bodies that only cluster admins may set.
//!
//! Each type is destructured without `..`, so a new field does not compile until it is classified here. A field that is
//! bound to `_` is open to deployers, is ignored by the controller, or is checked where its comment says.
//!
//! Clients post whole apps and releases, so a value that a cluster admin has set passes while it is unchanged. Access to
//! the host never passes: the deployer chooses the code that would get it.

use std::collections::BTreeMap;

use controller_api::{
    App, HealthCheck, NewJob, Partition, Port, ProcessType, Release, ScaleRequest, ScaleState,
    Service, Strategy, USER_META, VolumeReq,
};

use crate::error::{Error, Result};
use crate::identity::auth::Caller;

type Meta = BTreeMap<String, String>;

/// The metadata that the controller, the scheduler, hosts and builds act on.
const PLATFORM_META: [&str; 4] = ["flynn-", "flynn.", "gitreceive.", "slugbuilder."];
/// The capabilities that hosts give to every job. A process type may list fewer.
const DEFAULT_CAPABILITIES: [&str; 11] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

pub(crate) fn new_app(caller: &Caller, app: &App) -> Result<()> {
    let App {
        id,
        meta,
        strategy: chosen,
        // `services::namespace` and `apps::team` check these two.
        name: _,
        team: _,
        deploy_timeout: _,
        release: _,
        former_names: _,
        private: _,
        // It is not stored: `groups::membership` sets it.
        group: _,
        created_at: _,
        updated_at: _,
    } = app;
    let id = id.as_ref().map(|_| "choosing the ID of an app".to_owned());
    require(caller, id.or_else(|| changed_meta(meta, &Meta::new())))?;
    strategy(caller, *chosen)
}

pub(crate) fn app_update(
    caller: &Caller,
    before: &App,
    meta: Option<&Meta>,
    chosen: Option<Strategy>,
) -> Result<()> {
    let meta = meta.unwrap_or(&before.meta);
    require(caller, changed_meta(meta, &before.meta).or_else(|| changed_meta(&before.meta, meta)))?;
    strategy(caller, chosen.filter(|_| chosen != before.strategy))
}

/// With the platform's strategies, the worker reads and stops the services that the release names. So this applies to
/// deployments too.
pub(crate) fn strategy(caller: &Caller, strategy: Option<Strategy>) -> Result<()> {
    let restricted = strategy.filter(|strategy| Strategy::for_apps(strategy.as_str()).is_err());
    require(caller, restricted.map(|strategy| format!("the strategy {strategy}")))
}

/// `current` is empty if the app has no release.
pub(crate) fn release(caller: &Caller, release: &Release, current: &Release) -> Result<()> {
    if caller.is_cluster_admin() {
        return Ok(());
    }
    require(caller, restricted_in_release(release, current))?;
    for (name, process) in &release.processes {
        let before = current.processes.get(name).map_or(&[][..], |before| &before.ports);
        for port in process.ports.iter().filter(|port| !before.contains(port)) {
            check_port(name, port)?;
        }
    }
    Ok(())
}

pub fn restricted_in_release(release: &Release, current: &Release) -> Option<String> {
    let Release {
        id,
        meta,
        processes,
        // `releases::create` and `releases::rules` check these two.
        app_id: _,
        artifacts: _,
        // Hosts act on variables only in system jobs, or with effects inside the job.
        env: _,
        number: _,
        author: _,
        description: _,
        created_at: _,
    } = release;
    if id.is_some() {
        return Some("choosing the ID of a release".to_owned());
    }
    changed_meta(meta, &current.meta).or_else(|| {
        processes.iter().find_map(|(name, process)| {
            let field = restricted_in_process(process, current.processes.get(name))?;
            Some(format!("the field {field} of process type {name:?}"))
        })
    })
}

pub fn restricted_in_process(
    process: &ProcessType,
    before: Option<&ProcessType>,
) -> Option<&'static str> {
    let ProcessType {
        omni,
        resurrect,
        host_network,
        host_pid_namespace,
        mounts,
        profiles,
        linux_capabilities,
        allowed_devices,
        writeable_cgroups,
        volumes,
        // `services::namespace` checks the services of these three.
        ports: _,
        service: _,
        register: _,
        // The team's quota limits memory.
        resources: _,
        args: _,
        env: _,
        stop_timeout: _,
    } = process;
    // `volumes::requests` checks the owner.
    for volume in volumes {
        let VolumeReq {
            path: _,
            size: _,
            delete_on_stop: _,
            name: _,
            app: _,
            read_only: _,
            per_job: _,
        } = volume;
    }
    let is_default =
        |name: &String| DEFAULT_CAPABILITIES.contains(&name.strip_prefix("CAP_").unwrap_or(name));
    first_set([
        ("host_network", *host_network),
        ("host_pid_namespace", *host_pid_namespace),
        ("mounts", !mounts.is_empty()),
        ("profiles", !profiles.is_empty()),
        ("linux_capabilities", !linux_capabilities.iter().all(is_default)),
        ("allowed_devices", !allowed_devices.is_empty()),
        ("writeable_cgroups", *writeable_cgroups),
        ("omni", *omni && !before.is_some_and(|before| before.omni)),
        ("resurrect", *resurrect && !before.is_some_and(|before| before.resurrect)),
    ])
}

/// The daemon sends HTTPS checks itself, so path and host must not name another server.
pub fn check_port(process: &str, port: &Port) -> Result<()> {
    let Port { port: _, proto: _, service } = port;
    let Some(Service { name: _, create: _, check: Some(check) }) = service else { return Ok(()) };
    let HealthCheck {
        path,
        host,
        kind: _,
        interval: _,
        threshold: _,
        kill_down: _,
        start_timeout: _,
        expect_text: _,
        status: _,
        // It runs inside the job.
        command: _,
        timeout: _,
        standalone: _,
        start_interval: _,
        headers: _,
        startup_only: _,
        default_hosts,
        probe,
    } = check;
    let is_token = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    let problem = if !is_token(path) || !(path.is_empty() || path.starts_with('/')) {
        format!("path {path:?}: expected a URL path without spaces, for example /up")
    } else if !is_token(host) || host.contains(['/', '@']) {
        format!("host {host:?}: expected a host name, for example shop.example.com")
    } else if !default_hosts.is_empty() {
        "default_hosts: only the controller sets it, use host instead".to_owned()
    } else if probe.is_some() {
        "probe: only the controller sets it".to_owned()
    } else if let Err(error) = check.validate_headers() {
        format!("list of headers: {error}")
    } else {
        return Ok(());
    };
    let what = format!("of type {process:?} have a health check with an invalid {problem}");
    Err(Error::field("processes", what))
}

/// `release` is the one that the job runs.
pub(crate) fn job(caller: &Caller, job: &NewJob, release: &Release) -> Result<()> {
    require(caller, restricted_in_job(job, release))
}

pub fn restricted_in_job(job: &NewJob, release: &Release) -> Option<String> {
    let NewJob {
        meta,
        partition,
        profiles,
        mounts_from,
        // `jobs::run` checks these three.
        release: _,
        release_env: _,
        artifacts: _,
        resources: _,
        args: _,
        env: _,
        tty: _,
        tty_columns: _,
        tty_lines: _,
        disable_log: _,
        data: _,
        user: _,
        // The job gets none of the type's restricted fields.
        process_type: _,
        time_limit: _,
    } = job;
    if let Some(partition) = partition.filter(|partition| *partition != Partition::User) {
        return Some(format!("the partition {partition}"));
    }
    let has_mounts = release.processes.get(mounts_from).is_some_and(|from| !from.mounts.is_empty());
    let field = first_set([("profiles", !profiles.is_empty()), ("mounts_from", has_mounts)]);
    field.map(|field| format!("the field {field}")).or_else(|| changed_meta(meta, &Meta::new()))
}

/// Only the scheduler reports the result of a request.
pub(crate) fn scale_request(caller: &Caller, request: &ScaleRequest) -> Result<()> {
    let ScaleRequest {
        state,
        new_processes: _,
        // Tags only narrow the hosts that a job could run on anyway.
        new_tags: _,
        id: _,
        app: _,
        release: _,
        old_processes: _,
        old_tags: _,
        created_at: _,
        updated_at: _,
    } = request;
    let is_result = *state != Some(ScaleState::Pending);
    require(caller, is_result.then(|| "reporting the result of a scale request".to_owned()))
}

/// Names the first of the platform's keys whose value is not the one in `before`.
fn changed_meta(meta: &Meta, before: &Meta) -> Option<String> {
    let is_platform = |key: &str| {
        !USER_META.contains(&key) && PLATFORM_META.iter().any(|start| key.starts_with(start))
    };
    let changed =
        meta.iter().find(|(key, value)| is_platform(key) && before.get(*key) != Some(value));
    changed.map(|(key, _)| format!("changing the metadata key {key:?}"))
}

fn first_set<const N: usize>(fields: [(&'static str, bool); N]) -> Option<&'static str> {
    fields.into_iter().find_map(|(field, is_set)| is_set.then_some(field))
}

fn require(caller: &Caller, restricted: Option<String>) -> Result<()> {
    restricted.map_or(Ok(()), |what| caller.require_cluster_admin(&what))
}
