//! Sends the startup probe to running jobs, to compare a release with the one that replaces it. Hosts send the same
//! request to each starting job.

use std::net::SocketAddr;
use std::time::Duration;

use controller_api::{App, ProcessType, Release, Service};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use host_api::{PROBE_PATH, PROBE_USER_AGENT};
use kit_pg::GenericClient;
use rollout::ProbeResult;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::{Worker, traffic};
use crate::apps::formations::checks::{MAX_HOSTS, allows_probe};
use crate::error::Result;
use crate::store::{self, rows};

/// How long jobs get to respond if the result can fail a deployment. They may be busy.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long they get if the result is at most a warning.
pub(super) const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the old jobs of a sleeping app get to start.
pub(super) const WAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many jobs of a service are probed.
const MAX_JOBS: usize = 3;
/// A job gets at least this many requests before it counts as failing, so that an occasional error decides nothing.
const ATTEMPTS: usize = 3;
/// How long, and how many bytes, the rest of a response is read. Apps log an error if their client disconnects earlier.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(20);
const MAX_DRAINED: u64 = 1 << 20;

/// A service behind an HTTP route.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) process_type: String,
    pub(super) service: String,
    /// Whether it has a health check of its own. Then it gets no request, and responds if a job is registered.
    pub(super) has_own_check: bool,
    domains: Vec<String>,
    /// The UUIDs of the jobs to probe.
    pub(super) jobs: Vec<String>,
}

/// The routed services of `release`, each with the running jobs of `jobs_of`. There are none if the app's probe is off.
pub(super) async fn targets(
    db: &impl GenericClient,
    app: &App,
    release: &Release,
    jobs_of: &Release,
) -> Result<Vec<Target>> {
    let mut services = Vec::new();
    for (name, process) in release.processes.iter().filter(|_| app.has_startup_probe()) {
        let ports = process.ports.iter().filter(|port| port.protocol() == "tcp");
        let of_type = ports.filter_map(|port| port.service.as_ref());
        services.extend(of_type.map(|service| (name, process, service)));
    }
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let names = Vec::from_iter(services.iter().map(|(.., service)| service.name.clone()));
    let domains = store::routes::domains_of(db, &names).await?;
    let id = rows::text_of(jobs_of.id.as_ref()).unwrap_or_default();
    let jobs = store::jobs::running_uuids(db, &store::apps::id(app)?, &id).await?;
    let routed = services.into_iter().filter_map(|(name, process, service)| {
        Some(Target {
            process_type: name.clone(),
            service: service.name.clone(),
            has_own_check: has_own_check(release, name, process, service),
            domains: domains.get(&service.name)?.iter().take(MAX_HOSTS).cloned().collect(),
            jobs: jobs.clone(),
        })
    });
    Ok(routed.collect())
}

fn has_own_check(release: &Release, name: &str, process: &ProcessType, service: &Service) -> bool {
    let command = release.run_settings(name).check.filter(|_| service.name == process.service);
    let has_command = match command {
        Some(command) if command.disable => false,
        Some(command) if !command.command.is_empty() => true,
        Some(_) | None => service.check.as_ref().is_some_and(|check| check.kind == "command"),
    };
    has_command || service.check.as_ref().is_some_and(|check| !allows_probe(check))
}

/// The result of each target, unless discoverd is unavailable or does not know its service. The caller should hold no database connection.
pub(super) async fn run(
    worker: &Worker,
    targets: Vec<Target>,
    timeout: Duration,
) -> Vec<(Target, ProbeResult)> {
    let deadline = Instant::now() + timeout;
    let probes = targets.into_iter().map(|target| async move {
        let result = probe_service(worker, &target, deadline).await?;
        Some((target, result))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// A target's entry in the results of [`run`].
pub(super) fn result_of(target: &Target, results: &[(Target, ProbeResult)]) -> Option<ProbeResult> {
    results.iter().find(|(probed, _)| probed.service == target.service).map(|(_, result)| *result)
}

/// The warning about a process type that does not pass the probe.
pub(super) fn warning(process_type: &str, result: ProbeResult) -> String {
    let hint = match result {
        ProbeResult::Status(_) => "check `flynn log`",
        ProbeResult::TimedOut | ProbeResult::Unreachable | ProbeResult::NotHttp => {
            "check `flynn log`, or run `flynn deployment probe off` if it is not an HTTP server"
        }
    };
    format!("{process_type} {result} (GET {PROBE_PATH}), so its visitors may get errors: {hint}")
}

/// The addresses of the target's registered jobs.
async fn addresses(worker: &Worker, target: &Target, deadline: Instant) -> Option<Vec<SocketAddr>> {
    let discoverd = worker.0.config.discoverd.as_ref()?;
    let instances =
        timeout_at(deadline, discoverd.find_instances(&target.service)).await.ok()?.ok()??;
    let own = instances.iter().filter(|instance| traffic::is_of_jobs(instance, &target.jobs));
    Some(own.filter_map(|instance| instance.addr.parse().ok()).take(MAX_JOBS).collect())
}

async fn probe_service(worker: &Worker, target: &Target, deadline: Instant) -> Option<ProbeResult> {
    let mut addrs = addresses(worker, target, deadline).await?;
    if addrs.is_empty() && !target.jobs.is_empty() {
        // A job that has just come up may not have reached the local discoverd yet.
        traffic::wait_for_routers(worker).await;
        addrs = addresses(worker, target, deadline).await?;
    }
    if addrs.is_empty() {
        return Some(ProbeResult::Unreachable);
    }
    if target.has_own_check {
        return Some(ProbeResult::Status(200));
    }
    let mut probes = FuturesUnordered::new();
    for addr in addrs {
        probes.push(probe_job(addr, &target.domains, deadline));
    }
    let mut best = None;
    while let Some(result) = probes.next().await {
        if result.is_responding() {
            return Some(result);
        }
        best = Some(best.map_or(result, |best| result.min(best)));
    }
    best
}

/// Tries each domain, because an app may know only some of them.
async fn probe_job(addr: SocketAddr, domains: &[String], deadline: Instant) -> ProbeResult {
    let own = [addr.to_string()];
    let hosts = if domains.is_empty() { &own } else { domains };
    let mut best = ProbeResult::NotHttp;
    for host in hosts.iter().cycle().take(hosts.len().max(ATTEMPTS)) {
        let result = timeout_at(deadline, request(addr, host)).await;
        best = best.min(result.unwrap_or(ProbeResult::TimedOut));
        if best.is_responding() || Instant::now() >= deadline {
            break;
        }
    }
    best
}

/// Only the status line is parsed, so that the result does not depend on a client's limits for headers.
async fn request(addr: SocketAddr, host: &str) -> ProbeResult {
    let Ok(mut stream) = TcpStream::connect(addr).await else { return ProbeResult::Unreachable };
    let text = format!(
        "GET {PROBE_PATH} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {PROBE_USER_AGENT}\r\nAccept: */*\r\n\
         X-Forwarded-For: {ip}\r\nX-Real-IP: {ip}\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Port: 443\r\n\
         Connection: close\r\n\r\n",
        ip = addr.ip()
    );
    let mut line = [0; "HTTP/1.1 200".len()];
    if stream.write_all(text.as_bytes()).await.is_err()
        || stream.read_exact(&mut line).await.is_err()
    {
        return ProbeResult::NotHttp;
    }
    let Some(status) = parse_status(&line) else { return ProbeResult::NotHttp };
    let mut rest = stream.take(MAX_DRAINED);
    drop(
        tokio::time::timeout(DRAIN_TIMEOUT, tokio::io::copy(&mut rest, &mut tokio::io::sink()))
            .await,
    );
    ProbeResult::Status(status)
}

fn parse_status(line: &[u8]) -> Option<u16> {
    let (version, status) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    matches!(version, "HTTP/1.0" | "HTTP/1.1").then(|| status.parse().ok())?
}
