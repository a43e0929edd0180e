//! The restarts that a daemon finds at its start: whether they are still wanted, and in which order they happen.
//!
//! While no daemon ran, a scheduler may have replaced this host's jobs or failed to deliver a stop, whether or not the
//! machine has booted. It revokes the host's restart token before it does either.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use discoverd_api::{Client, DiscoverdError, Servers, ServiceMeta};
use host_api::{JobStatus, META_PREDECESSOR, RestartToken};
use host_job::{BootDecision, TokenCheck, decide_boot};
use kit_backoff::Backoff;
use kit_clock::{Mono, Wall};
use kit_http::ErrorCode;
use kit_ids::JobId;
use tokio::sync::{Mutex, OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::config::Config;
use crate::host::Host;
use crate::jobs::Record;
use crate::members;
use crate::store::{SETTINGS, Store, StoreError};

const TOKEN_KEY: &str = "restart-token";
/// How long one group of jobs waits for the group before it to start.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);
const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(200);
const QUORUM_RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

/// What the host has heard from a scheduler, and its decisions after the daemon's start.
#[derive(Debug)]
pub(crate) struct Restarts {
    /// A later token says nothing about the time in which no daemon ran.
    token_at_start: Option<RestartToken>,
    stored_token: Mutex<Option<RestartToken>>,
    pub(super) last_heartbeat: parking_lot::Mutex<Mono>,
    /// The jobs with `resurrect` that the daemon found exited.
    order: std::sync::OnceLock<Order>,
    platform_started: OnceCell<()>,
    decision: OnceCell<BootDecision>,
    /// Separate from the API's permits, so that a scheduler can add jobs meanwhile.
    preparing: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Order {
    platform: BTreeSet<JobId>,
    servers: BTreeSet<JobId>,
}

impl Restarts {
    pub(crate) fn open(store: &Store, config: &Config, now: Mono) -> Result<Self, StoreError> {
        let token = store.get::<Option<RestartToken>>(SETTINGS, TOKEN_KEY)?.flatten();
        Ok(Self {
            token_at_start: token.clone(),
            stored_token: Mutex::new(token),
            last_heartbeat: parking_lot::Mutex::new(now),
            order: std::sync::OnceLock::new(),
            platform_started: OnceCell::new(),
            decision: OnceCell::new(),
            preparing: Arc::new(Semaphore::new(config.max_job_concurrency.max(1))),
        })
    }

    /// Takes the jobs that need a successor because of `resurrect`.
    pub(super) fn set_order<'a>(&self, exited: impl Iterator<Item = &'a Record>) {
        let mut order = Order::default();
        for job in exited.map(|record| &record.active.job) {
            if job.partition == "system" {
                order.platform.insert(job.id.clone());
            } else if job.database_server().is_some() {
                order.servers.insert(job.id.clone());
            }
        }
        self.order.get_or_init(|| order);
    }

    fn order(&self) -> &Order {
        self.order.get_or_init(Order::default)
    }
}

/// Notes a scheduler's heartbeat, and stores its token if that has changed.
pub(crate) async fn heartbeat(host: &Host, token: Option<RestartToken>) -> Result<(), StoreError> {
    *host.restarts.last_heartbeat.lock() = host.clock.mono();
    let mut stored = host.restarts.stored_token.lock().await;
    if *stored != token {
        host.store.put(SETTINGS, TOKEN_KEY, &token).await?;
        *stored = token;
    }
    Ok(())
}

/// Whether the machine has booted since the job was added.
pub(super) fn predates_boot(record: &Record) -> bool {
    let uptime = Duration::from_secs(u64::try_from(rustix::system::sysinfo().uptime).unwrap_or(0));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    record.active.created_at.wall() < Some(Wall::from_epoch(now.saturating_sub(uptime)))
}

/// Delays a team's database server that the daemon found exited until the platform has started.
pub(super) async fn server_turn(host: &Host, job: &JobId) {
    if host.restarts.order().servers.contains(job) {
        platform_started(host).await;
    }
}

/// Whether jobs with a policy that the daemon found exited are restarted. If so, it returns when their turn has come.
pub(super) async fn may_restart(host: &Host) -> bool {
    let decided = host.restarts.decision.get_or_init(async || {
        platform_started(host).await;
        let (decision, ()) =
            tokio::join!(decide(host), successors_started(host, &host.restarts.order().servers));
        tracing::info!(
            ?decision,
            "decided about the restarts of jobs that exited without a daemon"
        );
        decision
    });
    *decided.await == BootDecision::Restart
}

/// Limits how many of these jobs are prepared at the same time.
pub(super) async fn permit(host: &Host) -> Option<OwnedSemaphorePermit> {
    host.restarts.preparing.clone().acquire_owned().await.ok()
}

async fn platform_started(host: &Host) {
    let platform = &host.restarts.order().platform;
    let started = async || {
        successors_started(host, platform).await;
        // Many programs exit if they cannot resolve their database's name.
        if let Some(Ok(client)) = discoverd(host).filter(|_| !platform.is_empty()) {
            let responds = async {
                while client.raft_leader().await.is_err() {
                    tokio::time::sleep(QUORUM_RETRY_DELAY).await;
                }
            };
            drop(tokio::time::timeout(ORDER_TIMEOUT, responds).await);
        }
    };
    host.restarts.platform_started.get_or_init(started).await;
}

fn discoverd(host: &Host) -> Option<Result<Client, DiscoverdError>> {
    let url = host.settings.now().discoverd.map(|it| it.url).filter(|url| !url.is_empty())?;
    Some(Client::new(&Servers::parse(&url)))
}

/// Waits until the successors of these jobs have started or failed, but not for their health: they may never get there.
async fn successors_started(host: &Host, jobs: &BTreeSet<JobId>) {
    let mut changes = host.jobs.changes();
    let all_started = async {
        loop {
            let records = host.jobs.list().await;
            let started = records.iter().filter(|it| it.active.status != JobStatus::Starting);
            let replaced: BTreeSet<&str> =
                started.filter_map(|it| it.active.job.meta(META_PREDECESSOR)).collect();
            let is_done = jobs.iter().all(|job| replaced.contains(job.as_str()));
            if is_done || changes.changed().await.is_err() {
                return;
            }
        }
    };
    if tokio::time::timeout(ORDER_TIMEOUT, all_started).await.is_err() {
        tracing::warn!(
            "some jobs of the platform or database servers have not started, continuing"
        );
    }
}

async fn decide(host: &Host) -> BootDecision {
    let own = host.restarts.token_at_start.as_ref();
    let mut token = if own.is_some() { TokenCheck::Unknown } else { TokenCheck::Missing };
    let mut pause = Backoff::new(QUORUM_RETRY_DELAY, QUORUM_RETRY_DELAY_MAX, rand::random());
    loop {
        let is_only_member = members::with_subnets(host).is_empty();
        let is_draining = host.settings.now().draining;
        let decision = decide_boot(host_job::Boot { is_only_member, is_draining, token });
        let Some(own) = own.filter(|_| decision == BootDecision::Wait) else { return decision };
        match check_token(host, own).await {
            Ok(check) => token = check,
            Err(error) if pause.attempts() == 0 => {
                tracing::warn!(%error, "restarts of jobs wait for a quorum of discoverd");
            }
            Err(_) => {}
        }
        if token == TokenCheck::Unknown {
            tokio::time::sleep(pause.next_delay()).await;
        }
    }
}

async fn check_token(host: &Host, token: &RestartToken) -> Result<TokenCheck, DiscoverdError> {
    let Some(client) = discoverd(host).transpose()? else { return Ok(TokenCheck::Unknown) };
    // A new leader may still be applying its log. It refuses this write only after a quorum has committed it, and after
    // it has applied all earlier ones.
    let barrier = ServiceMeta { index: u64::MAX, ..ServiceMeta::default() };
    if let Err(error) = client.set_meta(&token.service, &barrier).await
        && error.code() != Some(ErrorCode::PreconditionFailed)
        && !error.is_not_found()
    {
        return Err(error);
    }
    let meta = client.meta_from_leader(&token.service).await?;
    let data = meta.and_then(|it| serde_json::from_str::<serde_json::Value>(it.data.as_str()).ok());
    let value = data.as_ref().and_then(|data| data.pointer(&token.key)?.as_str());
    Ok(if value == Some(&token.value) { TokenCheck::Valid } else { TokenCheck::Revoked })
}
