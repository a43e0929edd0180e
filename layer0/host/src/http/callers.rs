//! Access control of the API. The firewall blocks apps and unknown machines; the API refuses them
//! as well, in case another program removed the firewall's rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use host_api::{ActiveJob, AllowedCallers, DEFAULT_TEAM, Job, JobOwner};
use host_network::Partition;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kit_auth::{Credentials, Keys};
use kit_http::{ApiError, Json};

use crate::host::{Host, is_database};
use crate::{members, registration_proxy, remote_owners};

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// This host itself, or one of its system jobs.
    Own,
    Remote,
}

/// Refuses apps, builds, database servers, and callers from other machines without the host credential.
/// Until a bootstrap or a join, the host's peers may call without it, because they must agree on one first.
pub(super) async fn check(
    State(host): State<Arc<Host>>,
    mut request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let ip = peer.map(|ConnectInfo(peer)| peer.ip().to_canonical());
    // A manifest is no secret and has a digest as its name. Controllers fetch it like any artifact's URI.
    let is_public =
        request.method() == http::Method::GET && request.uri().path().starts_with("/host/images/");
    let caller = match ip {
        Some(ip) => caller_at(&host, ip, request.headers(), is_public).await,
        None => Ok(Caller::Own),
    };
    match caller {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(refusal) => refusal.into_response(),
    }
}

/// Refuses peers without the credential even before the bootstrap. It runs after [`check`].
pub(super) async fn require_credential(
    State(host): State<Arc<Host>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    if caller == Caller::Own || has_credential(&host, request.headers()) {
        return next.run(request).await;
    }
    host.member_lacks_credential.notify_one();
    ApiError::unauthorized("this call needs the host credential").into_response()
}

async fn caller_at(
    host: &Host,
    ip: IpAddr,
    headers: &HeaderMap,
    is_public: bool,
) -> Result<Caller, ApiError> {
    match job_at(host, ip).await {
        Some(job) if is_database(&job) => {
            Err(ApiError::unauthorized("database servers may not use a host's API"))
        }
        Some(job) if job.partition.parse() == Ok(Partition::System) => Ok(Caller::Own),
        Some(_) => Err(ApiError::unauthorized("jobs of apps may not use a host's API")),
        None if is_own_address(host, ip) => Ok(Caller::Own),
        None if is_public => Ok(Caller::Remote),
        None => check_remote(host, ip, headers).map(|()| Caller::Remote),
    }
}

/// Whether an address belongs to this machine. The kernel drops packets from outside with such a
/// source address.
fn is_own_address(host: &Host, ip: IpAddr) -> bool {
    ip == Ipv4Addr::LOCALHOST
        || ip == host.config.external_ip
        || host.config.listen.iter().any(|listen| listen.ip() == ip)
        || registration_proxy::bridge(&host.settings.now()).is_some_and(|bridge| ip == bridge)
}

/// Whom components of this host may serve on guarded ports.
pub(super) async fn allowed(
    State(host): State<Arc<Host>>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<AllowedCallers>, ApiError> {
    if caller == Caller::Remote {
        return Err(ApiError::unauthorized("only for this host's own components"));
    }
    let mut hosts = members::with_subnets(&host);
    hosts.insert(host.config.external_ip);
    let (mut jobs, mut teams, mut names) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
    // One list gives all three, because discoverd concludes from a known team that it also knows the job's names.
    for record in host.jobs.list().await {
        let ActiveJob { job, internal_ip, status, .. } = &record.active;
        let Some(ip) = internal_ip.filter(|_| !status.has_ended()) else { continue };
        if job.partition.parse() == Ok(Partition::System) {
            jobs.insert(ip);
        } else {
            teams.insert(ip, job.team().unwrap_or(DEFAULT_TEAM).to_owned());
            if let Some(mut own) = job.names() {
                own.has_stable_addresses = own.group.is_some() && !job.config.host_network;
                names.insert(ip, own);
            }
        }
    }
    Ok(Json(AllowedCallers { hosts, jobs, teams, names }))
}

/// The owners of this host's jobs, by address, for the firewalls of other hosts.
pub(super) async fn owners(State(host): State<Arc<Host>>) -> Json<BTreeMap<IpAddr, JobOwner>> {
    Json(host.owners().await)
}

/// Requests the owners of the host at `ip` now, because it starts a job.
pub(super) async fn refresh_owners(State(host): State<Arc<Host>>, Path(ip): Path<Ipv4Addr>) {
    remote_owners::refresh(&host, &[ip].into()).await;
}

/// The running job with this address.
async fn job_at(host: &Host, ip: IpAddr) -> Option<Job> {
    let records = host.jobs.list().await;
    let mut jobs = records.iter().map(|record| &record.active);
    let found = jobs.find(|active| active.internal_ip == Some(ip) && !active.status.has_ended());
    found.map(|active| active.job.clone())
}

pub(super) fn check_remote(host: &Host, ip: IpAddr, headers: &HeaderMap) -> Result<(), ApiError> {
    if has_credential(host, headers) {
        return Ok(());
    }
    if members::is_member(host, ip) {
        if !host.settings.now().credential.is_some_and(|credential| credential.required) {
            return Ok(());
        }
        host.member_lacks_credential.notify_one();
    }
    let text = "calls from other machines need the host credential: use flynn-host on a host of \
                the cluster";
    Err(ApiError::unauthorized(text))
}

pub(super) fn has_credential(host: &Host, headers: &HeaderMap) -> bool {
    let keys = host.settings.now().credential.map(|credential| credential.accepted().join(","));
    let keys = Keys::parse(&keys.unwrap_or_default());
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    header.and_then(Credentials::parse).is_some_and(|credentials| keys.accept(&credentials))
}
