//! The scheduler's process: leadership, the events that start a round, and the status page.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use controller_api::{Client, EventFilter, EventType, EventsFrom};
use discoverd_api::{Servers, ServiceConfig};
use kit_backoff::Backoff;
use kit_clock::{Clock as _, Mono, SystemClock};
use kit_http::{ClientError, Status};
use kit_ids::HostId;
use kit_rounds::Rounds;
use kit_tasks::{Running, Tasks};
use parking_lot::Mutex;
use placement::{FormationKey, Plan, Policy};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use crate::cluster::{Cluster as _, HostInfo, Unavailable};
use crate::live::{Live, SERVICE};
use crate::round::Scheduler;

/// Scaled formations queued for the next round. A full queue loses none that has or wants jobs.
const MAX_WAITING: usize = 256;
/// Longest pause between rounds. After 15 s without a check of the hosts, the time until one is lost restarts.
const IDLE_PAUSE: Duration = Duration::from_secs(10);
/// Pause between rounds while jobs start.
const STARTING_PAUSE: Duration = Duration::from_millis(250);
/// Pause between rounds while a host does not answer and is not lost yet.
const UNRESPONSIVE_PAUSE: Duration = Duration::from_secs(2);
/// Pause between two looks of a standby scheduler at the cluster.
const STANDBY_PAUSE: Duration = Duration::from_secs(4);
/// Events within this time start one round.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// What the status page says the scheduler cannot do.
const TASK: &str = "schedule jobs";

/// Settings of a scheduler.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address of the status page.
    pub listen: SocketAddr,
    /// The address it is registered with. It leads when the service's leader has this address.
    pub address: String,
    pub controller_url: String,
    pub controller_key: String,
    /// The addresses of discoverd.
    pub discoverd: Servers,
    /// How long a host may be unresponsive before its jobs are started on other hosts.
    pub lost_after: Duration,
    /// How long a host may be down before its database server is replaced by a new copy; 5 minutes if absent.
    pub stand_in_after: Option<Duration>,
    /// The version shown on the status page.
    pub version: String,
}

/// Why a scheduler could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The port is in use.
    #[error("cannot listen on {addr}")]
    Listen {
        /// The address to listen on.
        addr: SocketAddr,
        source: std::io::Error,
    },
    /// The controller's URL or key is invalid.
    #[error("cannot use the controller {url}")]
    Controller {
        url: String,
        /// What is wrong with it.
        source: Box<ClientError>,
    },
    /// The addresses of discoverd are invalid.
    #[error("cannot use discoverd")]
    Discoverd(#[source] Box<discoverd_api::DiscoverdError>),
}

/// The content of the status page.
#[derive(Clone, Debug, Default)]
struct Report {
    leads: bool,
    last_error: Option<String>,
    unplaced: Vec<String>,
    rounds: Rounds,
}

type Shared<T> = Arc<Mutex<T>>;

/// Starts a scheduler. It listens at once; controller and discoverd may become available later.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let node = tasks.child("scheduler");
    let discoverd = discoverd_api::Client::new(&config.discoverd)
        .map_err(|error| StartError::Discoverd(Box::new(error)))?;
    let controller = controller_client(&config, &discoverd)?;
    let listener = tokio::net::TcpListener::bind(config.listen)
        .await
        .map_err(|source| StartError::Listen { addr: config.listen, source })?;
    let report = Shared::<Report>::default();
    let running = kit_http::serve(&node, listener, status_page(&config.version, report.clone()))
        .map_err(|source| StartError::Listen { addr: config.listen, source })?;

    let live = Arc::new(Live::new(controller, discoverd.clone(), node.clone()));
    let wake = Arc::new(Notify::new());
    let (changed, changes) = mpsc::channel(MAX_WAITING);
    let (leads, leading) = watch::channel(false);
    node.spawn_until_stop(
        "leadership",
        follow_leader(discoverd.clone(), config.address.clone(), leads, wake.clone()),
    );
    node.spawn_until_stop(
        "formations",
        follow_formations(live.controller.clone(), changed, wake.clone()),
    );
    node.spawn_until_stop("hosts", follow_hosts(live.clone(), wake.clone()));
    let stand_in_after = config.stand_in_after.unwrap_or(Policy::default().stand_in_after);
    let policy = Policy { lost_after: config.lost_after, stand_in_after, ..Policy::default() };
    let scheduler = Scheduler::new(live, policy);
    let own_tasks = node.clone();
    node.spawn("rounds", async move {
        let registration = discoverd.announce(
            &own_tasks,
            SERVICE,
            ServiceConfig::default(),
            discoverd_api::Instance::new("tcp", &config.address),
        );
        tokio::select! {
            () = own_tasks.stopping() => {}
            () = rounds(scheduler, changes, leading, wake, report) => {}
        }
        // Deregistering lets another scheduler lead at once, not only when the lease expires.
        registration.close().await;
    });
    Ok(Running { addrs: running.addrs, tasks: node })
}

/// Without retries: the next round repeats failed calls.
fn controller_client(
    config: &Config,
    discoverd: &discoverd_api::Client,
) -> Result<Client, StartError> {
    let resolver = Arc::new(discoverd_api::DiscoverdResolver::new(discoverd.clone()));
    let http = kit_http::Client::builder(&config.controller_url)
        .key(&config.controller_key)
        .resolver(resolver)
        .fast_keepalive()
        .build();
    let bad = |source| StartError::Controller {
        url: config.controller_url.clone(),
        source: Box::new(source),
    };
    Ok(Client::from_http(http.map_err(bad)?))
}

fn status_page(version: &str, report: Shared<Report>) -> axum::Router {
    kit_http::status_router(version, move || {
        let report = report.lock().clone();
        async move {
            let detail = serde_json::json!({
                "leads": report.leads, "error": report.last_error, "unplaced": report.unplaced,
            });
            report.rounds.apply(Status::healthy().with_detail(detail), Instant::now().into())
        }
    })
}

async fn follow_leader(
    discoverd: discoverd_api::Client,
    own: String,
    leads: watch::Sender<bool>,
    wake: Arc<Notify>,
) {
    let mut leaders = discoverd.leaders(SERVICE);
    loop {
        // While no leader is known, the last one goes on: the fencing token keeps two leaders from both
        // acting.
        if let Some(leader) = leaders.next().await {
            let is_own = leader.addr == own;
            if leads.send_replace(is_own) != is_own {
                tracing::info!(leads = is_own, leader = %leader.addr, "leadership changed");
            }
            wake.notify_one();
        }
    }
}

/// A scale request starts a round and adds its formation to it. So does each step of a restart or of a
/// volume's move.
async fn follow_formations(
    controller: Client,
    changed: mpsc::Sender<FormationKey>,
    wake: Arc<Notify>,
) {
    let types =
        [EventType::ScaleRequest, EventType::Scale, EventType::Deployment, EventType::Volume];
    let filter = EventFilter::default().types(&types);
    let (mut from, mut pause) = (EventsFrom::Now, backoff());
    loop {
        if let Ok(mut stream) = controller.stream_events(&filter, from).await {
            pause.reset();
            wake.notify_one();
            while let Some(Ok(event)) = stream.next_event().await {
                let reported: controller_api::ScaleRequest = event.data_as().unwrap_or_default();
                if let (Some(app), Some(release)) = (event.app.clone(), reported.release) {
                    let _ = changed.try_send(FormationKey { app, release });
                }
                wake.notify_one();
            }
            from = stream.resume_from();
        }
        tokio::time::sleep(pause.next_delay()).await;
    }
}

/// Job events of all hosts start rounds, and so does a host that registers, leaves or changes.
async fn follow_hosts(live: Arc<Live>, wake: Arc<Notify>) {
    let mut watch = live.discoverd.watch("flynn-host");
    let node = live.tasks.child("host-events");
    let mut followed = std::collections::BTreeSet::<(HostId, String)>::new();
    loop {
        watch.next().await;
        wake.notify_one();
        for info in live.hosts().await.unwrap_or_default() {
            if followed.insert((info.id.clone(), info.url.clone())) {
                node.spawn_until_stop("host", follow_host(live.clone(), info, wake.clone()));
            }
        }
    }
}

async fn follow_host(live: Arc<Live>, info: HostInfo, wake: Arc<Notify>) {
    let mut pause = backoff();
    loop {
        if let Ok(client) = live.host(&info)
            && let Ok(mut events) = client.events(None).await
        {
            pause.reset();
            wake.notify_one();
            while let Some(Ok(_)) = events.next_event().await {
                wake.notify_one();
            }
        }
        wake.notify_one();
        tokio::time::sleep(pause.next_delay()).await;
    }
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), IDLE_PAUSE, rand::random())
}

async fn rounds(
    mut scheduler: Scheduler<Live>,
    mut changes: mpsc::Receiver<FormationKey>,
    mut leading: watch::Receiver<bool>,
    wake: Arc<Notify>,
    report: Shared<Report>,
) {
    let clock = SystemClock::start();
    let mut pause = backoff();
    loop {
        let leads = *leading.borrow_and_update();
        if std::mem::replace(&mut report.lock().leads, leads) && !leads {
            scheduler.end_leadership();
            report.lock().rounds.succeeded(TASK);
        }
        if !leads {
            tokio::select! {
                () = stand_by(&mut scheduler, &clock) => {}
                () = leadership_changes(&mut leading, true) => {}
            }
            continue;
        }
        while let Ok(key) = changes.try_recv() {
            scheduler.watch(key);
        }
        let round = tokio::select! {
            round = scheduler.round(clock.mono(), clock.wall()) => round,
            // A scheduler that loses the leadership stops at once. The next leader finishes the recorded
            // orders.
            () = leadership_changes(&mut leading, false) => continue,
        };
        let wait = match round {
            Ok(plan) => {
                pause.reset();
                note(&report, &plan);
                let wait = until_next(&plan, clock.mono());
                let restart = scheduler.cache.next_restart;
                let wait = restart.map_or(wait, |at| wait.min(clock.mono().until(at)));
                // There are no events for jobs that register in a service and for hosts that stop answering.
                let wait =
                    if scheduler.has_starting_jobs() { wait.min(STARTING_PAUSE) } else { wait };
                if scheduler.has_unresponsive_hosts() { wait.min(UNRESPONSIVE_PAUSE) } else { wait }
            }
            Err(error) => {
                note_failure(&report, &error, Instant::now());
                let wait = pause.next_delay();
                if scheduler.has_unresponsive_hosts() { wait.min(UNRESPONSIVE_PAUSE) } else { wait }
            }
        };
        let _ = tokio::time::timeout(wait, wake.notified()).await;
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Logs an error once, however often it repeats.
fn note_failure(report: &Shared<Report>, error: &Unavailable, now: Instant) {
    let mut report = report.lock();
    let text = error.to_string();
    if report.last_error.as_ref() != Some(&text) {
        tracing::warn!(%error, "scheduling round failed, retrying");
    }
    report.rounds.failed(TASK, &text, now.into());
    report.last_error = Some(text);
}

/// Follows the cluster while another scheduler leads.
async fn stand_by(scheduler: &mut Scheduler<Live>, clock: &SystemClock) {
    loop {
        scheduler.observe_hosts(clock.mono()).await;
        if let Err(error) = scheduler.read_for_standby(clock.mono()).await {
            tracing::debug!(%error, "cannot read from the controller, retrying");
        }
        tokio::time::sleep(STANDBY_PAUSE).await;
    }
}

/// Waits until this scheduler leads, or until it does not.
async fn leadership_changes(leading: &mut watch::Receiver<bool>, to: bool) {
    if leading.wait_for(|leads| *leads == to).await.is_err() {
        // The sender is gone because the process ends.
        std::future::pending::<()>().await;
    }
}

fn note(report: &Shared<Report>, plan: &Plan) {
    let unplaced = plan
        .unplaced
        .iter()
        .map(|it| format!("{} {} of {}: {}", it.count, it.process, it.formation.app, it.reason));
    let protected = plan
        .protected
        .iter()
        .map(|jobs| format!("{} of {}: {jobs}", jobs.process, jobs.formation.app));
    let mut report = report.lock();
    report.last_error = None;
    report.rounds.succeeded(TASK);
    report.unplaced = unplaced.chain(protected).collect();
}

/// Short after a change or when something is due, else the idle pause with jitter.
fn until_next(plan: &Plan, now: Mono) -> Duration {
    if !plan.steps.is_empty() {
        return Duration::from_millis(500);
    }
    let idle = IDLE_PAUSE.mul_f64(rand::random_range(0.9..1.0));
    plan.next_due().map_or(idle, |due| now.until(due).min(idle))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_is_unhealthy_while_its_rounds_keep_failing() {
        let (report, tasks) = (Shared::<Report>::default(), Tasks::root("test"));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let running =
            kit_http::serve(&tasks, listener, status_page("dev", report.clone())).unwrap();
        let client = kit_http::Client::new(&format!("http://{}", running.addr())).unwrap();
        let status = async || {
            let response = client.send_raw(kit_http::Request::get(kit_http::STATUS_PATH)).await;
            response.unwrap().json::<kit_http::StatusBody>().await.unwrap().data
        };
        let error = crate::round::no_answer();
        note_failure(&report, &error, Instant::now());
        assert_eq!(status().await.status, kit_http::Health::Healthy);
        note_failure(&report, &error, Instant::now() + kit_rounds::FAILING_AFTER);
        let failing = status().await;
        assert_eq!(failing.status, kit_http::Health::Unhealthy);
        assert_eq!(kit_rounds::failure(&failing), Some(&*format!("cannot schedule jobs: {error}")));
        note(&report, &Plan::default());
        assert_eq!(status().await.status, kit_http::Health::Healthy);
        tasks.stop();
    }

    #[tokio::test]
    async fn it_starts_while_other_components_are_unavailable() {
        // A port that was free a moment ago and on which nothing listens.
        let away =
            tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let config = Config {
            listen: "127.0.0.1:0".parse().unwrap(),
            address: "127.0.0.1:1".to_owned(),
            controller_url: format!("http://{away}"),
            controller_key: "key".to_owned(),
            discoverd: Servers::parse(&format!("http://{away}")),
            lost_after: Duration::from_secs(60),
            stand_in_after: None,
            version: "dev".to_owned(),
        };
        let tasks = Tasks::root("test");
        let running = start(config, &tasks).await.unwrap();
        let client = kit_http::Client::new(&format!("http://{}", running.addr())).unwrap();
        let status: kit_http::StatusBody = client.get_json(kit_http::STATUS_PATH).await.unwrap();
        assert_eq!(status.data.status, kit_http::Health::Healthy);
        assert_eq!(status.data.detail.unwrap()["leads"], false);
        running.stop(Duration::from_secs(30)).await;
    }
}
