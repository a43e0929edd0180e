//! Installs, starts, restarts and stops `mongod`.

use std::os::unix::fs::{PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use appliance_api::driver::api_url;
use appliance_driver::memory;
use appliance_provider::tool;
use kit_backoff::Backoff;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::control::Restart;
use super::{META_ID, Member, REPLICA_SET, control, guard, meta, name_service, oplog};
use crate::extjson::text;
use crate::packages::{TUNABLES, available_update, check_cpu, installed_version};

/// The shortest and the longest delay before a restart.
const RESTART_DELAY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// After this much uptime, the delay is the shortest again.
const STABLE: Duration = Duration::from_secs(60);
/// Less than the controller waits for `POST /stop`.
const STOP_TIMEOUT: Duration = Duration::from_secs(170);
const DATA: &str = "db";
const DISCARDED: &str = "db.discarded";
const MIB: u64 = 1 << 20;
/// The id of the one informational log line that is kept. Others, such as slow queries, contain the data of apps.
const STATE_TRANSITION: u64 = 21358;
const PARAMETERS: [&str; 6] = [
    "enableLocalhostAuthBypass=false",
    // By default, a stopping server refuses clients for 15 s before it exits.
    "shutdownTimeoutMillisForSignaledShutdown=1000",
    // It would take up to 250 MB of the volume.
    "diagnosticDataCollectionEnabled=false",
    // By default, one `$where` may allocate over 1 GB.
    "jsHeapLimitMB=128",
    // A member does not confirm the new primary's writes while it waits for the old one, whose host may have failed
    // without closing the connection. By default it waits 6 s, and then 7 s for a second attempt.
    "oplogNetworkTimeoutBufferSeconds=2",
    "oplogFetcherSteadyStateMaxFetcherRestarts=0",
];

/// Keeps the server running until the member is stopped, and then stops it.
pub(super) async fn supervise(member: &Member) {
    let mut delay = Backoff::new(RESTART_DELAY.0, RESTART_DELAY.1, std::process::id().into());
    while !member.server.is_stopping() {
        let started = Instant::now();
        let problem = run(member).await.err().map(|error| format!("{error:#}"));
        if let Some(problem) = &problem {
            tracing::warn!(error = %problem, "the database server failed");
        }
        member.report_not_running(problem);
        if started.elapsed() > STABLE {
            delay.reset();
        }
        drop(tokio::time::timeout(delay.next_delay(), member.server.stopping()).await);
    }
}

/// Runs the server once. Succeeds if the member was stopped.
async fn run(member: &Member) -> anyhow::Result<()> {
    let mut child = tokio::select! {
        () = member.server.stopping() => return Ok(()),
        child = spawn(member) => child?,
    };
    let output = child.stdout.take().context("the server has no output")?;
    let manage = async {
        let result = tokio::select! {
            status = child.wait() => return Ok(Some(status?)),
            () = member.server.stopping() => Ok(None),
            error = control::run(member) => Err(error),
            () = guard::run(member) => Ok(None),
            () = oplog::follow_volume(member) => Ok(None),
        };
        stop(&mut child).await;
        if matches!(result, Err(Restart::TooStale)) {
            discard_data(&member.config.volume).context("cannot delete the stale data")?;
        }
        anyhow::Ok(result?)
    };
    let (exited, last_error) = tokio::join!(manage, forward_log(output));
    match (exited?, last_error) {
        (None, _) => Ok(()),
        (Some(status), None) => bail!("mongod exited ({status})"),
        (Some(status), Some(error)) => bail!("mongod exited ({status}): {error}"),
    }
}

async fn spawn(member: &Member) -> anyhow::Result<Child> {
    check_cpu()?;
    let program = install(member).await?;
    let mut command = command(member, &program).context("cannot prepare the volume")?;
    claim_name(member).await.context("cannot register the member's name")?;
    command.spawn().context("cannot start mongod")
}

/// The server stays on the volume, so that a restart downloads nothing. A job tries once to replace it with a later
/// release of its major version, and keeps it if that is unavailable.
async fn install(member: &Member) -> anyhow::Result<PathBuf> {
    let program = member.store.directory.join("mongod");
    if member.version.get().is_some() {
        return Ok(program);
    }
    if !program.exists() {
        download(member, &program).await?;
    }
    let mut version = installed_version(&program).await?;
    if let Some(newer) = available_update(&version) {
        match download(member, &program).await {
            Ok(()) => version = newer,
            Err(error) => tracing::warn!("cannot update MongoDB {version} to {newer}: {error:#}"),
        }
    }
    member.version.get_or_init(|| version);
    Ok(program)
}

async fn download(member: &Member, program: &Path) -> anyhow::Result<()> {
    member.registry.subscribe().wait_for(|registry| registry.is_complete).await?;
    let mut jobs: Vec<_> = member.registry.borrow().instances.iter().filter_map(api_url).collect();
    jobs.extend(member.config.provider.clone());
    member.store.install_server(program, &jobs).await
}

/// Makes the member's name resolve to this job alone. `mongod` looks for itself in the set only when it starts.
async fn claim_name(member: &Member) -> anyhow::Result<()> {
    let (discoverd, service) = (&member.discoverd, member.config.service.as_str());
    member.heartbeat.registered().await;
    // A job that was killed stays registered until its lease expires.
    for earlier in discoverd.instances(service).await? {
        if meta(&earlier, META_ID) == member.id() && earlier.id != member.instance.id {
            discoverd.remove_instance(service, &earlier.id).await?;
            if let Some(names) = name_service(member.name()) {
                discoverd.remove_instance(names, &earlier.id).await?;
            }
        }
    }
    let mut addresses = tokio::net::lookup_host(member.name()).await?;
    ensure!(addresses.any(|address| address == member.config.address), "it has another address");
    Ok(())
}

fn command(member: &Member, program: &Path) -> io::Result<Command> {
    let (config, account) = (&member.config, member.config.account);
    let (data, key) = (config.volume.join(DATA), config.volume.join("key"));
    kit_atomic_file::unless_missing(fs::remove_dir_all(config.volume.join(DISCARDED)))?;
    fs::create_dir_all(&data)?;
    chown(&data, Some(account.uid), Some(account.gid))?;
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700))?;
    // Rewriting the file would fail on a full disk.
    if !fs::read_to_string(&key).is_ok_and(|stored| stored == config.password.0) {
        kit_atomic_file::replace_with(&key, 0o400, |file| {
            fchown(&*file, Some(account.uid), Some(account.gid))?;
            io::Write::write_all(file, config.password.0.as_bytes())
        })?;
    }
    let mut command = tool::command(program);
    command.uid(account.uid).gid(account.gid).stdout(Stdio::piped());
    command.env(TUNABLES.0, TUNABLES.1);
    command.arg("--dbpath").arg(data).arg("--keyFile").arg(key);
    command.args(["--replSet", REPLICA_SET, "--port", &config.address.port().to_string()]);
    command.args(["--bind_ip_all", "--nounixsocket", "--quiet"]);
    command.args(["--oplogSize", &oplog::size_in_mib(member)?.to_string()]);
    command.args(["--maxConns", &config.max_connections.to_string()]);
    let cache = cache_size(memory::budget().0) as f64 / (1024 * MIB) as f64;
    command.args(["--wiredTigerCacheSizeGB", &format!("{cache:.2}")]);
    command.args(PARAMETERS.iter().flat_map(|parameter| ["--setParameter", parameter]));
    Ok(command)
}

/// Renames the data, so that a crash cannot leave half of it. The next start deletes it.
fn discard_data(volume: &Path) -> io::Result<()> {
    fs::rename(volume.join(DATA), volume.join(DISCARDED))
}

/// MongoDB's own rule, which it would apply to the whole machine.
fn cache_size(budget: u64) -> u64 {
    (budget.saturating_sub(1024 * MIB) / 2).max(256 * MIB)
}

/// A primary hands over to another member when it gets SIGTERM.
async fn stop(child: &mut Child) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        // This fails only if the server has exited.
        let _exited = kill_process(pid, Signal::TERM);
    }
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        drop(child.kill().await);
    }
}

/// Logs the notable lines of the server, and returns the first fatal message, or else the last error.
async fn forward_log(output: ChildStdout) -> Option<String> {
    let (mut lines, mut fatal, mut error) = (BufReader::new(output).split(b'\n'), None, None);
    while let Ok(Some(line)) = lines.next_segment().await {
        let entry: Value = serde_json::from_slice(&line).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        let message = || format!("{} {:.300}", text(&entry["msg"]), entry["attr"].to_string());
        match text(&entry["s"]) {
            "I" if entry["id"] != STATE_TRANSITION => continue,
            "F" if fatal.is_none() => fatal = Some(message()),
            "E" => error = Some(message()),
            _ => {}
        }
        tracing::info!("{line}");
    }
    fatal.or(error)
}
