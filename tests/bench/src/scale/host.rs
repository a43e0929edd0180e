//! A fake host: the part of the host API that schedulers and log aggregators use. Its jobs have no process. They run
//! at once, send heartbeats to discoverd like real ones, and the fake host responds to their requests.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use controller_api::{META_APP, META_TYPE};
use discoverd_api::{Heartbeat, Instance, ServiceConfig};
use host_api::{
    ActiveJob, ChangedJobs, Event, EventKind, HostUsage, Job, JobJournal, JobStatus, JobUsage,
    Timestamp,
};
use http::HeaderMap;
use kit_clock::{Clock as _, SystemClock};
use kit_http::{ApiError, Json, sse};
use kit_ids::JobId;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

/// The tag of all fake hosts.
pub(super) const TAG: (&str, &str) = ("fake", "true");

struct FakeHost {
    id: String,
    port: u16,
    discoverd: discoverd_api::Client,
    tasks: Tasks,
    jobs: Mutex<BTreeMap<JobId, Arc<ActiveJob>>>,
    journal: Mutex<JobJournal<ActiveJob>>,
    heartbeats: Mutex<BTreeMap<JobId, Heartbeat>>,
    /// Only the last event is kept: schedulers use events just to start a round.
    events: watch::Sender<Option<Event>>,
}

type Host = State<Arc<FakeHost>>;

/// Starts a host on a free port and registers it with the address of the real host.
pub(super) async fn start(
    id: String,
    ip: Ipv4Addr,
    discoverd: &discoverd_api::Client,
    tasks: &Tasks,
) -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    let port = listener.local_addr()?.port();
    let instance = Instance::new("tcp", &format!("{ip}:{port}")).with_meta("id", &id);
    let instance = instance.with_meta(&format!("tag:{}", TAG.0), TAG.1);
    let host = FakeHost {
        id,
        port,
        discoverd: discoverd.clone(),
        tasks: tasks.clone(),
        jobs: Mutex::default(),
        journal: Mutex::new(JobJournal::new(port.into())),
        heartbeats: Mutex::default(),
        events: watch::Sender::new(None),
    };
    let router = Router::new()
        .route("/", get(async || "OK"))
        .route("/host/status", get(status))
        .route("/storage/providers/default/volumes", post(async |volume: Json<Value>| volume))
        .route("/host/usage", get(usage))
        .route("/host/scheduler-heartbeat", put(async || Json(json!({}))))
        .route("/host/changed-jobs", get(changed))
        .route("/host/jobs", get(list))
        .route("/host/jobs/{id}", get(show).put(add).delete(stop))
        .route("/host/jobs/{id}/discoverd-deregister", put(deregister));
    kit_http::serve(tasks, listener, kit_http::finish(router.with_state(Arc::new(host))))?;
    discoverd.announce(tasks, "flynn-host", ServiceConfig::default(), instance).registered().await;
    Ok(())
}

async fn status(State(host): Host) -> Json<Value> {
    Json(json!({"id": host.id, "pid": 0, "url": "", "version": "fake"}))
}

async fn usage(State(host): Host) -> Json<HostUsage> {
    let usage = |active: &Arc<ActiveJob>| {
        Some(JobUsage {
            id: active.job.id.clone(),
            app: active.job.meta(META_APP)?.parse().ok()?,
            process_type: active.job.meta(META_TYPE)?.to_owned(),
            name: String::new(),
            services: service(&active.job).into_iter().collect(),
            age_seconds: 1,
            running: !active.status.has_ended(),
            restarted: false,
            cpu_micros: 1,
            memory_bytes: 1,
            memory_limit_bytes: 1,
            oom_kills: 0,
        })
    };
    let jobs = host.jobs.lock().values().filter_map(usage).collect();
    Json(HostUsage { jobs, ..HostUsage::default() })
}

async fn list(State(host): Host, headers: HeaderMap) -> Response {
    if !kit_http::wants_sse(&headers) {
        let jobs = host.jobs.lock();
        return Json(BTreeMap::from_iter(jobs.iter().map(|(id, job)| (id, &**job))))
            .into_response();
    }
    sse::response(futures_util::stream::unfold(host.events.subscribe(), async |mut events| {
        events.changed().await.ok()?;
        let event = sse::Event::json(&*events.borrow_and_update());
        Some((event, events))
    }))
}

async fn changed(
    State(host): Host,
    Query(query): Query<BTreeMap<String, String>>,
) -> Json<ChangedJobs> {
    let since = query.get("since").map_or("", String::as_str);
    let mut journal = host.journal.lock();
    let listed = host.jobs.lock().values().cloned().collect();
    Json(journal.changes(listed, |job| job, since))
}

async fn show(State(host): Host, Path(id): Path<JobId>) -> Result<Json<ActiveJob>, ApiError> {
    let job = host.jobs.lock().get(&id).map(|job| ActiveJob::clone(job));
    job.map(Json).ok_or_else(|| ApiError::object_not_found("no such job"))
}

async fn add(State(host): Host, Json(job): Json<Job>) -> Json<Value> {
    // Some of the platform's components run on every host. Here they stay `starting` and unregistered, so that nothing
    // connects to them. Without a creation time they cause no extra scheduling rounds.
    let is_app = job.partition != "system";
    let (id, mut jobs) = (job.id.clone(), host.jobs.lock());
    if jobs.contains_key(&id) {
        return Json(json!({}));
    }
    if let Some(service) = service(&job).filter(|_| is_app) {
        let ip = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + jobs.len() as u32);
        let instance = Instance::new("tcp", &format!("{ip}:{}", host.port));
        let instance = instance.with_meta("FLYNN_JOB_ID", id.as_str());
        let heartbeat =
            host.discoverd.announce(&host.tasks, &service, ServiceConfig::default(), instance);
        host.heartbeats.lock().insert(id.clone(), heartbeat);
    }
    let active = ActiveJob {
        job,
        host_id: host.id.clone(),
        internal_ip: None,
        pid: None,
        force_stop: false,
        restart_at: None,
        successor: None,
        status: if is_app { JobStatus::Running } else { JobStatus::Starting },
        created_at: if is_app { now() } else { Timestamp::default() },
        started_at: now(),
        ended_at: Timestamp::default(),
        exit_status: None,
        error: None,
    };
    jobs.insert(id.clone(), Arc::new(active));
    host.events.send_replace(Some(Event { event: EventKind::Start, job_id: id, job: None }));
    Json(json!({}))
}

async fn deregister(State(host): Host, Path(id): Path<JobId>) {
    let heartbeat = host.heartbeats.lock().remove(&id);
    if let Some(heartbeat) = heartbeat {
        heartbeat.close().await;
    }
}

async fn stop(State(host): Host, Path(id): Path<JobId>) {
    if let Some(active) = host.jobs.lock().get_mut(&id).map(Arc::make_mut) {
        (active.status, active.force_stop) = (JobStatus::Done, true);
        (active.ended_at, active.exit_status) = (now(), Some(0));
    }
    host.events.send_replace(Some(Event { event: EventKind::Stop, job_id: id, job: None }));
}

fn service(job: &Job) -> Option<String> {
    Some(job.config.ports.first()?.service.as_ref()?.name.clone())
}

fn now() -> Timestamp {
    SystemClock::start().wall().into()
}
