//! Schedules and runs, with two workers and two fake hosts. Time passes by moving stored times back.

mod backups;
mod faults;
pub(crate) mod lifecycle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use controller::worker;
use controller_api::{Client, Concurrency, NewSchedule, Run, RunState};
use host_api::{ActiveJob, Job, JobStatus, LogLine, LogPage, LogQuery};
use kit_http::ApiError;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::examples::demo;
use crate::support::{DEADLINE, Server, serve};

/// What a host does with the next job that it gets.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Refuse,
    /// An internal error before the job is stored.
    LoseRequest,
    /// An internal error after the job is stored.
    LoseResponse,
    /// No response until the test releases it, and then a refusal.
    Stall,
}

/// The state of both hosts, which one server plays.
#[derive(Default)]
struct Hosts {
    jobs: Mutex<BTreeMap<String, ActiveJob>>,
    /// The ID of each job that was sent.
    requests: Mutex<Vec<String>>,
    faults: Mutex<Vec<Fault>>,
    release: Notify,
    is_down: Mutex<bool>,
    /// How many of the next searches in the logs fail.
    failing_searches: Mutex<usize>,
    members: Mutex<Vec<&'static str>>,
}

type Shared = State<Arc<Hosts>>;

async fn add_job(State(hosts): Shared, Json(job): Json<Job>) -> Result<&'static str, ApiError> {
    let id = job.id.to_string();
    hosts.requests.lock().push(id.clone());
    let fault = hosts.faults.lock().pop();
    match fault {
        Some(Fault::Refuse) => return Err(ApiError::conflict("the host is full")),
        Some(Fault::LoseRequest) => return Err(ApiError::unknown()),
        Some(Fault::Stall) => {
            hosts.release.notified().await;
            return Err(ApiError::conflict("the host is full"));
        }
        Some(Fault::LoseResponse) | None => {}
    }
    let active = serde_json::from_value(json!({"job": job, "status": 1})).unwrap();
    if hosts.jobs.lock().contains_key(&id) {
        return Err(ApiError::conflict("job already exists"));
    }
    hosts.jobs.lock().insert(id, active);
    if fault.is_some() { Err(ApiError::unknown()) } else { Ok("{}") }
}

async fn get_job(
    State(hosts): Shared,
    Path(id): Path<String>,
) -> Result<Json<ActiveJob>, ApiError> {
    if *hosts.is_down.lock() {
        return Err(ApiError::unknown());
    }
    let job = hosts.jobs.lock().get(&id).cloned();
    job.map(Json).ok_or_else(|| ApiError::object_not_found("host: unknown job"))
}

async fn stop_job(State(hosts): Shared, Path(id): Path<String>) {
    let mut jobs = hosts.jobs.lock();
    let job = jobs.get_mut(&id).unwrap();
    (job.force_stop, job.status, job.exit_status) = (true, JobStatus::Done, Some(143));
}

/// Each job has printed a long line, and then its ID and a NUL.
async fn search(
    State(hosts): Shared,
    Json(query): Json<LogQuery>,
) -> Result<Json<LogPage>, ApiError> {
    let mut failing = hosts.failing_searches.lock();
    if *failing > 0 {
        *failing -= 1;
        return Err(ApiError::unknown());
    }
    let texts = [query.filter.job.unwrap() + "\0", "é".repeat(20_000)];
    let lines = texts.map(|msg| LogLine { msg, ..LogLine::default() }).into();
    Ok(Json(LogPage { lines, ..LogPage::default() }))
}

struct Fixture {
    server: Server,
    api: Client,
    hosts: Arc<Hosts>,
    tasks: Tasks,
    app: String,
    release: String,
}

async fn until<T>(what: &str, mut find: impl AsyncFnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            match find().await {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(DEADLINE, found).await.expect(what)
}

/// A schedule that does not become due by itself.
fn rare(command: &str) -> NewSchedule {
    let (schedule, command) = ("0 0 29 2 *".to_owned(), command.to_owned());
    NewSchedule { schedule, command, ..NewSchedule::default() }
}

impl Fixture {
    async fn start() -> Self {
        let (tasks, hosts) = (Tasks::root("schedules"), Arc::new(Hosts::default()));
        *hosts.members.lock() = vec!["host0", "host1"];
        let router = Router::new()
            .route("/host/jobs/{id}", get(get_job).put(add_job).delete(stop_job))
            .route("/host/logs/search", post(search))
            .with_state(hosts.clone());
        let addr = serve(&tasks, router).await.to_string();
        let id = discoverd_api::instance_id("http", &addr);
        let instances = ["host0", "host1"].map(
            |name| json!({"id": id, "addr": addr, "proto": "http", "meta": {"id": name}, "index": 1}),
        );
        let members = async |State(hosts): Shared| {
            let members: Value =
                hosts.members.lock().iter().map(|name| (*name, json!({}))).collect();
            Json(json!({"index": 1, "data": {"hosts": members}}))
        };
        let discoverd = Router::new()
            .route("/services/flynn-host/instances", get(async move || Json(instances)))
            .route("/services/controller-scheduler/meta", get(members))
            .with_state(hosts.clone());
        let servers = discoverd_api::Servers::parse(&serve(&tasks, discoverd).await.to_string());
        let discoverd = discoverd_api::Client::new(&servers).ok();
        let server = Server::start_with(|config| config.discoverd.clone_from(&discoverd)).await;
        let (app, release) = demo(&server).await;
        server.put("/apps/demo/release", &json!({"id": release}).to_string()).await.field("id");
        server.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
        let receiver = serve(&tasks, Router::new().fallback(async || ())).await;
        let channel =
            json!({"type": "webhook", "url": format!("http://{receiver}/"), "from": "", "to": []});
        let insert = format!(
            "INSERT INTO alert_channels (app_id, destination) VALUES ('{app}', '{channel}')"
        );
        server.sql(&insert).await;
        for _ in 0..2 {
            let (discoverd, alert_interval) = (discoverd.clone(), Duration::from_millis(300));
            let config =
                worker::Config { discoverd, alert_interval, ..crate::platform::config(&server) };
            worker::start(config, &tasks).await.unwrap();
        }
        Self { api: server.api(), server, hosts, tasks, app, release }
    }

    async fn add(&self, schedule: &NewSchedule) -> String {
        self.api.create_schedule("demo", schedule).await.unwrap().id
    }

    /// Makes the schedule daily at the time that was `minutes` ago, with `days` earlier due times unrecorded. Returns the
    /// newest run.
    async fn make_due(&self, id: &str, minutes: u32, days: u32) -> String {
        let before = self.runs(id).await.len();
        let sql = format!(
            "UPDATE schedules SET next_at = at - interval '{days} days', \
               settings = settings || jsonb_build_object('schedule', to_char(at AT TIME ZONE 'UTC', 'MI HH24 * * *')) \
             FROM (SELECT date_trunc('minute', created_at) - interval '{minutes} minutes' AS at FROM apps) AS due \
             WHERE id = '{id}'"
        );
        self.server.sql(&sql).await;
        let newest = async || {
            let runs = self.runs(id).await;
            (runs.len() > before).then(|| runs[0].id.clone())
        };
        until("the due time is recorded", newest).await
    }

    async fn runs(&self, schedule: &str) -> Vec<Run> {
        self.api.runs("demo", Some(schedule)).await.unwrap()
    }

    async fn until_run(&self, id: &str, what: &str, condition: impl Fn(&Run) -> bool) -> Run {
        until(what, async || Some(self.api.run("demo", id).await.unwrap()).filter(&condition)).await
    }

    /// Waits until a host has the job of the run's current attempt, and a worker has seen it there.
    async fn started(&self, id: &str) -> Job {
        let is_running = |run: &Run| run.state == RunState::Running && run.started_at.is_some();
        let job = self.until_run(id, "the run starts", is_running).await.job.unwrap();
        self.hosts.jobs.lock()[job.as_str()].job.clone()
    }

    fn exit(&self, job: &Job, status: i32) {
        let mut jobs = self.hosts.jobs.lock();
        let active = jobs.get_mut(job.id.as_str()).unwrap();
        active.status = if status == 0 { JobStatus::Done } else { JobStatus::Crashed };
        active.exit_status = Some(status);
    }

    /// The final state and its reason.
    async fn finished(&self, id: &str) -> String {
        let run = self.until_run(id, "the run finishes", |run| run.state.is_finished()).await;
        format!("{} {}", run.state, run.error.unwrap_or_default()).trim_end().to_owned()
    }

    async fn skip_retry_delay(&self, id: &str, attempt: u32) {
        self.until_run(id, "a retry is queued", |run| run.attempt == attempt).await;
        // A new claim makes the check that is in progress void.
        let set = "not_before = now(), check_at = now(), claim = claim + 1";
        self.server
            .sql(&format!("UPDATE runs SET {set} WHERE id = '{id}' AND state = 'pending'"))
            .await;
    }

    async fn until_alerts(&self, want: &[&str]) -> Value {
        let matches = async || {
            let alerts = self.server.get("/apps/demo/alerts").await.json();
            let mut kinds: Vec<_> =
                alerts.as_array()?.iter().map(|it| it["kind"].clone()).collect();
            kinds.sort_by_key(Value::to_string);
            (kinds == want).then_some(alerts)
        };
        until(&format!("the alerts are {want:?}"), matches).await
    }

    async fn count(&self, rows: &str) -> i64 {
        let client = self.server.database.pool().client().await.unwrap();
        client.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await.unwrap().get(0)
    }

    async fn stop(self) {
        self.tasks.shutdown(Duration::ZERO).await;
        self.server.stop().await;
    }
}

#[tokio::test]
async fn due_times_run_once_and_failures_are_reported() {
    let test = Fixture::start().await;
    let id =
        test.add(&NewSchedule { retries: 1, time_limit: Some(90), ..rare("report --all") }).await;
    let first = test.make_due(&id, 9, 2).await;
    let job = test.started(&first).await;
    assert_eq!(job.config.args, ["report", "--all"]);
    assert_eq!(job.time_limit(), Some(Duration::from_secs(90)));
    let runs = test.runs(&id).await;
    let states: Vec<_> = runs.iter().map(|run| run.state).collect();
    assert_eq!(states, [RunState::Running, RunState::Missed, RunState::Missed]);
    let env = ["K", "FLYNN_RUN_DUE_AT"].map(|name| job.config.env[name].clone());
    assert_eq!(env, ["release".to_owned(), runs[0].due_at.unwrap().to_string()]);
    let alerts = test.until_alerts(&["schedule-missed"]).await;
    assert_eq!(
        alerts[0]["cause"],
        "the worker or its database was unavailable; missed runs in its history: 2"
    );

    let second = test.make_due(&id, 8, 0).await;
    assert_eq!(
        test.finished(&second).await,
        format!("skipped run {} has not finished", &first[..8])
    );
    assert!(test.api.run_schedule("demo", &id).await.unwrap_err().is_conflict());

    test.exit(&job, 3);
    test.skip_retry_delay(&first, 2).await;
    let retry = test.started(&first).await;
    assert_eq!(retry.config.env["FLYNN_RUN_ATTEMPT"], "2");
    test.exit(&retry, 4);
    assert_eq!(test.finished(&first).await, "failed exited with status 4");
    let output = test.api.run_output("demo", &first[..8]).await.unwrap();
    assert!(
        output.starts_with("[earlier output was cut") && output.len() < 17_000,
        "{output:.100}"
    );
    assert!(output.ends_with(&format!("éé\n{}\u{fffd}\n", retry.id)));
    test.until_alerts(&["schedule-failed", "schedule-missed"]).await;

    // The schedule is set back to a due time that has run.
    let reset = "UPDATE schedules SET next_at = (SELECT max(due_at) FROM runs)";
    test.server.sql(reset).await;
    let manual = test.api.run_schedule("demo", &id[..8]).await.unwrap().id;
    test.exit(&test.started(&manual).await, 0);
    assert_eq!(test.finished(&manual).await, "succeeded");
    test.server.sql("UPDATE runs SET finished_at = finished_at - interval '5 minutes'").await;
    test.until_alerts(&[]).await;
    assert_eq!((test.runs(&id).await.len(), test.hosts.requests.lock().len()), (5, 3));
    test.stop().await;
}

#[tokio::test]
async fn runs_overlap_or_replace_each_other_only_on_request() {
    let test = Fixture::start().await;
    let with = |command, policy| NewSchedule { concurrency_policy: Some(policy), ..rare(command) };
    let allow = test.add(&with("worker", Concurrency::Allow)).await;
    let replace = test.add(&with("b", Concurrency::Replace)).await;
    let mut runs = Vec::new();
    for minutes in [9, 8] {
        let due =
            tokio::join!(test.make_due(&allow, minutes, 0), test.make_due(&replace, minutes, 0));
        tokio::join!(test.started(&due.0), test.started(&due.1));
        runs.push(due);
    }
    assert!(test.runs(&allow).await.iter().all(|run| run.state == RunState::Running));
    assert_eq!(test.finished(&runs[0].1).await, "canceled replaced by a later run");
    let running = test.hosts.jobs.lock().values().filter(|job| !job.status.has_ended()).count();
    assert_eq!(running, 3);

    test.api.cancel_run("demo", &runs[0].0).await.unwrap();
    assert_eq!(test.finished(&runs[0].0).await, "canceled canceled on request");
    assert!(test.api.cancel_run("demo", &runs[0].0).await.unwrap_err().is_conflict());

    // The job of a removed schedule finishes, and stays in the app's history.
    test.api.delete_schedule("demo", &replace).await.unwrap();
    test.exit(&test.started(&runs[1].1).await, 0);
    assert_eq!(test.finished(&runs[1].1).await, "succeeded");

    let one_off =
        json!({"release": "v1", "args": ["migrate"], "env": {"A": "secret"}, "retries": 1});
    let run = test.server.post("/apps/demo/runs", &one_off.to_string()).await.field("id");
    test.exit(&test.started(&run).await, 1);
    test.skip_retry_delay(&run, 2).await;
    let job = test.started(&run).await;
    assert_eq!((job.config.args[0].as_str(), job.config.env["A"].as_str()), ("migrate", "secret"));
    test.exit(&job, 0);
    assert_eq!(test.finished(&run).await, "succeeded");
    test.server.turn_encryption_off().await;
    assert_eq!(test.count("runs WHERE request::text LIKE '%secret%'").await, 0);

    // Earlier versions stored a request's `entrypoint` and `cmd`.
    let run = test.server.post("/apps/demo/runs", &one_off.to_string()).await.field("id");
    let job = test.started(&run).await;
    let old_form = r#"(request - 'args') || '{"entrypoint": ["rake"], "cmd": ["seed"]}'"#;
    test.server.sql(&format!("UPDATE runs SET request = {old_form} WHERE id = '{run}'")).await;
    test.exit(&job, 1);
    test.skip_retry_delay(&run, 2).await;
    assert_eq!(test.started(&run).await.config.args, ["rake", "seed"]);
    test.stop().await;
}
