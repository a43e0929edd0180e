//! One host's daemon: its status, machine and jobs.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use ::bootstrap::META_LAYER0;
use chrono::{DateTime, Utc};
use controller_api::{META_APP_NAME, META_FORMATION, META_TYPE};
use host_api::{
    ActiveJob, DEFAULT_TEAM, EncryptionStatus, HostClient, JobStatus, META_PREDECESSOR, PeerProbe,
    Space,
};
use kit_diagnostics::with_causes;
use kit_http::{Client, ClientError};

use super::{certificates, ip_in, short_timeout_client};
use crate::doctor::report::{HostResponse, JobReport, JobState, Machine, NoResponse};
use crate::run::detached::META_IMAGE;

/// The app whose jobs carry the public ports and the cluster certificate.
const ROUTER: &str = "router";
/// A host waits 3 s for a peer that does not reply.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);

/// A host's response, or why there is none.
pub(super) type HostResult = Result<RespondingHost, NoResponse>;

/// A host's response. It is not `Debug`, because it holds a secret.
pub(super) struct RespondingHost {
    pub(super) id: String,
    pub(super) response: HostResponse,
    /// The key for the controller, if a job of the controller is on this host.
    pub(super) controller_key: Option<String>,
}

impl RespondingHost {
    /// The cluster members known to the host.
    pub(super) fn members(&self) -> Vec<Ipv4Addr> {
        let machine = self.response.machine.iter();
        machine.flat_map(|machine| machine.members.iter().copied()).collect()
    }
}

/// The addresses of a daemon and of the members known to it.
pub(super) async fn hosts_of_daemon(url: &str) -> Vec<Ipv4Addr> {
    let Ok(client) = short_timeout_client(url).map(HostClient::from_client) else {
        return Vec::new();
    };
    let (status, health) = tokio::join!(client.status(), client.health());
    let own = status.ok().and_then(|status| ip_in(&status.url));
    own.into_iter().chain(health.into_iter().flat_map(|health| health.members)).collect()
}

/// Queries a host for its status, health and jobs.
pub(super) async fn query(ip: Ipv4Addr, port: u16) -> HostResult {
    let url = format!("http://{ip}:{port}");
    let client = short_timeout_client(&url).map(HostClient::from_client);
    let client = client.map_err(|error| NoResponse::Unreachable(error.to_string()))?;
    let (status, machine, jobs, credential, floating_ip, (encryption, probes)) = tokio::join!(
        client.status(),
        machine(&client),
        client.jobs(),
        client.credential(),
        client.floating_ip(),
        Box::pin(encryption(&client, &url))
    );
    let status = status.map_err(|error| no_response(&error))?;
    let (machine, now) = machine.unzip();
    let now = now.unwrap_or_else(Utc::now);
    let jobs: Vec<ActiveJob> = jobs.map(|jobs| jobs.into_values().collect()).unwrap_or_default();
    let controller_key = ::bootstrap::controller_key(&jobs);
    let router =
        jobs.iter().find(|it| it.job.meta(META_APP_NAME) == Some(ROUTER) && !it.status.has_ended());
    let setting = |name: &str| router?.job.config.env.get(name);
    let ports = ["DEFAULT_HTTP_PORT", "DEFAULT_HTTPS_PORT"].into_iter();
    let ports: Vec<u16> = ports.filter_map(|name| setting(name)?.parse().ok()).collect();
    let conflicts = client.network_conflicts(None, &ports).await.unwrap_or_default();
    let cluster_certificate = setting("TLSCERT").and_then(|pem| certificates::validity(pem));
    let is_marked = |it: &ActiveJob| !it.force_stop && it.job.meta(META_LAYER0).is_some();
    let has_layer0_mark = jobs.iter().any(is_marked);
    let jobs = jobs.iter().map(|job| job_report(job, now)).collect();
    let response = HostResponse {
        version: status.version,
        architecture: status.architecture,
        draining: status.draining,
        has_layer0_mark,
        tags: status.tags,
        resources: status.resources,
        subnet: status.network.map(|network| network.subnet).filter(|subnet| !subnet.is_empty()),
        jobs,
        requires_credential: credential.ok().map(|credential| credential.required),
        machine,
        conflicts,
        floating_ip: floating_ip.ok(),
        encryption,
        probes,
        cluster_certificate,
    };
    Ok(RespondingHost { id: status.id.to_string(), response, controller_key })
}

/// The host's WireGuard status, and the probes of its peers.
async fn encryption(client: &HostClient, url: &str) -> (Option<EncryptionStatus>, Vec<PeerProbe>) {
    let status = client.encryption().await.ok();
    if status.as_ref().is_none_or(|status| status.peers.is_empty()) {
        return (status, Vec::new());
    }
    let Ok(http) = Client::builder(url).request_timeout(PROBE_TIMEOUT).build() else {
        return (status, Vec::new());
    };
    (status, HostClient::from_client(http).probe_peers().await.unwrap_or_default())
}

fn no_response(error: &ClientError) -> NoResponse {
    let is_refusal = |cause: &(dyn std::error::Error + 'static)| {
        let cause = cause.downcast_ref::<io::Error>();
        cause.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    };
    if kit_diagnostics::causes(error).any(is_refusal) {
        return NoResponse::NoDaemon;
    }
    NoResponse::Unreachable(with_causes(error))
}

/// The machine's state and its current time.
async fn machine(client: &HostClient) -> Option<(Machine, DateTime<Utc>)> {
    let asked = Utc::now();
    let health = client.health().await.ok()?;
    let responded = Utc::now();
    let trip = (responded - asked).num_milliseconds().max(0);
    let ahead = (health.now.0 - asked).num_milliseconds().saturating_sub(trip / 2);
    let pair = |space: Space| (space.free, space.total);
    let machine = Machine {
        data_dir: health.data_dir,
        disk: pair(health.disk),
        memory: pair(health.memory),
        clock: (ahead, trip.unsigned_abs() / 2),
        members: health.members.into_iter().collect(),
    };
    Some((machine, health.now.0))
}

fn job_report(active: &ActiveJob, now: DateTime<Utc>) -> JobReport {
    let meta = |name| active.job.meta(name).unwrap_or_default().to_owned();
    let ago = (now - active.ended_at.0).to_std().unwrap_or_default();
    let state = match active.status {
        JobStatus::Starting | JobStatus::Running => JobState::Active,
        JobStatus::Done => JobState::Done { ago },
        JobStatus::Crashed | JobStatus::Failed => JobState::Failed { ago },
    };
    let until = if state == JobState::Active { now } else { active.ended_at.0 };
    let ran = until - active.started_at.0;
    let never_ran = active.started_at.is_zero();
    let ran_for = if never_ran { Duration::ZERO } else { ran.to_std().unwrap_or_default() };
    let team = active.job.team().unwrap_or(DEFAULT_TEAM);
    JobReport {
        id: active.job.id.to_string(),
        app: meta(META_APP_NAME),
        process: active.job.meta(META_IMAGE).map_or_else(|| meta(META_TYPE), str::to_owned),
        team: (active.job.partition != "system").then(|| team.to_owned()),
        group: (active.job.partition == "user")
            .then(|| active.job.group().map(|id| id.to_string()).unwrap_or_default()),
        state,
        resurrect: active.job.resurrect,
        kept: active.job.resurrect || active.job.meta(META_FORMATION) == Some("true"),
        stopped: active.force_stop,
        ran_for,
        predecessor: active.job.meta(META_PREDECESSOR).map(str::to_owned),
        error: active.error.clone(),
    }
}
