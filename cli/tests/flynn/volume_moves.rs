//! `flynn volume move` with the real controller and worker, and two fake hosts.

use std::sync::{Arc, Mutex};

use axum::http::Uri;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use controller_api::{JobState, MoveStep, Volume, VolumeMove};
use fixture::{FakeHost, eventually};
use kit_http::ApiError;
use serde_json::{Value, json};

use crate::demo::{Demo, text, uuid};

/// What the hosts have done, and what the test wants them to do.
#[derive(Default)]
struct Hosts {
    /// Such as `host0 seal VOLUME`, without the repetitions of a call.
    calls: Vec<String>,
    /// The job on `host0`, which uses the volume 1.
    has_job: bool,
    /// The call that does not finish, and the one that is refused: `copy`, `final`, `seal` or `publish`.
    stalled: &'static str,
    refused: &'static str,
    is_source_draining: bool,
}

struct World {
    demo: Demo,
    hosts: Arc<Mutex<Hosts>>,
}

fn routes(id: &'static str, hosts: &Arc<Mutex<Hosts>>) -> Router {
    let [for_status, for_jobs, for_steps, for_draining] = [(); 4].map(|()| hosts.clone());
    let status = async move || {
        let draining = id == "host0" && for_status.lock().unwrap().is_source_draining;
        Json(
            json!({"id": id, "url": "http://192.0.2.1:1113", "pid": 1, "version": "dev", "draining": draining}),
        )
    };
    let jobs = async move || {
        let id = format!("host0-{}", uuid(9));
        let job = json!({"job": {"id": id, "config": {"volumes": [{"volume": uuid(1)}]}}});
        Json(if for_jobs.lock().unwrap().has_job { json!({id: job}) } else { json!({}) })
    };
    let step = async move |uri: Uri, Json(body): Json<Value>| {
        let step = uri.path().rsplit('/').next().unwrap();
        let step = if body["is_final"] == true { "final" } else { step };
        let mut hosts = for_steps.lock().unwrap();
        let call = format!("{id} {step} {}", text(&body["volume"]));
        if !hosts.calls.contains(&call) {
            hosts.calls.push(call);
        }
        if hosts.refused == step {
            return Err(ApiError::conflict("the disk is full"));
        }
        if hosts.stalled == step {
            return Err(ApiError::service_unavailable("the host is starting"));
        }
        Ok(Json(json!({"is_done": true})))
    };
    let draining = async move |Json(body): Json<Value>| {
        for_draining.lock().unwrap().is_source_draining = body["draining"] == true;
        "{}"
    };
    let health = async || Json(json!({"disk": {"total": 8_u64 << 30, "free": 4_u64 << 30}}));
    Router::new()
        .route("/host/status", get(status))
        .route("/host/health", get(health))
        .route("/host/jobs", get(jobs))
        .route("/host/draining", post(draining))
        .route("/storage/moves", get(async || "[]"))
        .route("/storage/moves/{id}/{step}", put(step))
        .route("/storage/volumes/{id}/files", get(async move || id))
}

impl World {
    /// The app has the volume 1 at `web:/data` on `host0`.
    async fn start() -> Self {
        let demo = Demo::start().await;
        demo.succeeds("-a demo volume add --per-job web:/data").await;
        let hosts = Arc::<Mutex<Hosts>>::default();
        demo.host.extend(routes("host0", &hosts));
        let target = FakeHost::start_as("host1", &demo.tasks, &demo.discoverd).await;
        target.extend(routes("host1", &hosts));
        let world = Self { demo, hosts };
        world.record(1, json!({})).await;
        world
    }

    fn set(&self, change: impl FnOnce(&mut Hosts)) {
        change(&mut self.hosts.lock().unwrap());
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut self.hosts.lock().unwrap().calls)
    }

    /// Records a volume as the scheduler does.
    async fn record(&self, number: u32, members: Value) {
        let mut volume = json!({
            "id": uuid(number), "host_id": "host0", "type": "data", "state": "created", "app": self.demo.id,
            "release": self.demo.first, "job_type": "web", "path": "/data",
        });
        volume.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        self.demo.put("/volumes/x", &volume.to_string()).await.ok();
    }

    async fn record_job(&self, number: u32, host: &str, volume: &str, state: &str) {
        let job = json!({
            "id": format!("{host}-{}", uuid(number)), "uuid": uuid(number), "host_id": host, "app": self.demo.id,
            "release": self.demo.first, "type": "web", "state": state, "volumes": [volume],
        });
        self.demo.put("/apps/demo/jobs/x", &job.to_string()).await.ok();
    }

    /// Starts a move while a job runs, and lets the job exit once it is to be stopped.
    async fn move_with_job(&self) {
        self.record_job(9, "host0", &uuid(1), "up").await;
        self.set(|hosts| hosts.has_job = true);
        self.demo.succeeds("-a demo volume move --no-wait web:/data").await;
        let is_stopping = async || {
            let jobs = self.demo.api().jobs("demo").await.unwrap();
            jobs.iter().any(|job| job.state == Some(JobState::Stopping))
        };
        eventually("the job is stopping", is_stopping).await;
        let calls = [format!("host1 copy {}", uuid(1)), format!("host0 seal {}", uuid(1))];
        assert_eq!(self.calls(), calls, "nothing is verified while the job runs");
        self.record_job(9, "host0", &uuid(1), "down").await;
        self.set(|hosts| hosts.has_job = false);
    }

    async fn until(&self, step: MoveStep) -> VolumeMove {
        let newest = async || self.demo.api().volume_moves("demo").await.unwrap().remove(0);
        eventually(&format!("the move is at {step}"), async || newest().await.step == step).await;
        newest().await
    }

    /// The volumes that jobs can get, as `LABEL HOST`.
    async fn live(&self) -> Vec<String> {
        let volumes = self.demo.api().persistent_volumes("demo").await.unwrap();
        let show = |it: &Volume| {
            assert_eq!((&it.move_target, &it.sealed_for), (&None, &None));
            format!("{} {}", it.label(), it.host_id.as_ref().unwrap())
        };
        let mut live: Vec<String> = volumes.iter().map(show).collect();
        live.sort();
        live
    }
}

#[tokio::test]
async fn a_move_survives_its_worker_and_keeps_the_source() {
    let world = World::start().await;
    let (demo, source) = (&world.demo, uuid(1));
    world.set(|hosts| hosts.stalled = "final");
    world.move_with_job().await;
    let copy = world.until(MoveStep::Sync).await.volumes.remove(0).copy.to_string();
    demo.fails("-a demo volume move web:/data/", "is already moving to host1").await;
    demo.kill_worker().await;
    world.set(|hosts| hosts.stalled = "");
    demo.start_worker().await;
    world.until(MoveStep::Start).await;
    assert_eq!(world.calls().last(), Some(&format!("host1 publish {copy}")));
    demo.fails("-a demo volume move --cancel web:/data", "already use the files on host1").await;
    world.record_job(10, "host1", &copy, "up").await;
    assert_eq!(world.until(MoveStep::Done).await.note, None);
    assert_eq!(world.live().await, ["web:/data host1"]);
    let events = demo.api().events(&controller_api::EventFilter::of_app("demo"), None).await;
    let events = serde_json::to_string(&events.unwrap()).unwrap();
    assert!(events.contains("Moved web:/data from host0 to host1"), "{events}");

    // A backup that listed the source before the switch gets the files of the copy.
    assert_eq!(demo.get(&format!("/apps/demo/volumes/{source}/files")).await.body, "host1");
    let moved = demo.api().persistent_volumes("demo").await.unwrap().remove(0);
    assert_eq!(moved.origin(), Some(source.as_str()));

    assert_eq!(demo.json("-a demo volume removed --json").await[0]["id"], source.as_str());
    let refusal = demo.api().restore_volumes("demo", "web", "/data").await.unwrap_err();
    assert!(refusal.to_string().contains("it was moved to host1"), "{refusal}");
    demo.succeeds("-a demo volume remove -y web:/data").await;
    demo.succeeds(&format!("-a demo volume restore --from {source} web:/data")).await;
    assert_eq!(world.calls(), [format!("host0 publish {source}")]);
    assert_eq!(world.live().await, ["web:/data host0"]);
}

#[tokio::test]
async fn a_source_is_not_restored_beside_a_later_copy() {
    let world = World::start().await;
    let demo = &world.demo;
    demo.succeeds("-a demo volume move --to host1 web:/data").await;
    demo.succeeds("-a demo volume move --to host0 web:/data").await;
    demo.sql("DELETE FROM volumes WHERE host_id = 'host1'").await;
    let refusal = demo.api().restore_volumes("demo", "web", "/data").await.unwrap_err();
    assert!(refusal.to_string().contains("it was moved to host0"), "{refusal}");
    assert_eq!(world.live().await, ["web:/data host0"]);
}

#[tokio::test]
async fn a_return_to_the_source_keeps_the_other_volumes_and_excludes_the_copy() {
    let world = World::start().await;
    let (demo, source) = (&world.demo, uuid(1));
    world.record(2, json!({})).await;
    demo.succeeds(&format!("-a demo volume move {source}")).await;
    let copy = world.until(MoveStep::Done).await.volumes.remove(0).copy.to_string();
    demo.succeeds("-a demo volume remove -y web:/data").await;
    demo.succeeds(&format!("-a demo volume restore --from {source} web:/data")).await;
    assert_eq!(world.live().await, ["web:/data host0", "web:/data host0"]);

    let refusal = demo.api().restore_volumes("demo", "web", "/data").await.unwrap_err();
    assert!(refusal.to_string().contains("another copy of it is in use on host0"), "{refusal}");
    demo.succeeds("-a demo volume remove -y web:/data").await;
    demo.succeeds(&format!("-a demo volume restore --from {copy} web:/data")).await;
    assert_eq!(world.live().await, ["web:/data host0", "web:/data host1"]);
}

#[tokio::test]
async fn a_failed_or_cancelled_move_returns_to_the_source() {
    let world = World::start().await;
    let (demo, unseal) = (&world.demo, format!("host0 publish {}", uuid(1)));
    world.set(|hosts| (hosts.refused, hosts.is_source_draining) = ("final", true));
    world.move_with_job().await;
    let failed = world.until(MoveStep::Failed).await;
    assert_eq!(failed.error.as_deref(), Some("host host1: the disk is full"));
    assert!(failed.note.unwrap().contains("host0 is no longer draining"));
    assert_eq!(world.calls().last(), Some(&unseal));
    let all = demo.api().volumes().await.unwrap();
    let doomed = all.into_iter().filter(|it| it.app_deleted).filter_map(|it| it.id);
    assert_eq!(Vec::from_iter(doomed), [failed.volumes[0].copy.clone()]);

    // A deployment waits while the jobs are stopped.
    world.set(|hosts| (hosts.refused, hosts.stalled) = ("", "final"));
    demo.succeeds("-a demo volume move --no-wait web:/data").await;
    world.until(MoveStep::Sync).await;
    let deploy = async {
        demo.succeeds("-a demo scale --no-wait worker=1").await;
        demo.succeeds("-a demo env set A=1").await;
        world.until(MoveStep::Cancelled).await;
    };
    let cancel = async {
        let is_waiting = async || {
            let all = demo.api().deployments("demo").await.unwrap();
            all.iter().any(|it| it.finished_at.is_none())
        };
        eventually("a deployment is waiting", is_waiting).await;
        demo.succeeds("-a demo volume move --cancel web:/data").await
    };
    let ((), cancelled) = tokio::join!(deploy, cancel);
    assert_eq!(cancelled.out, "Cancelled the move of web:/data. The files stay on host0.\n");
    assert_eq!(world.calls().last(), Some(&unseal));

    // The job would get an empty volume at the new path.
    world.set(|hosts| hosts.stalled = "copy");
    demo.succeeds("-a demo volume move --no-wait web:/data").await;
    world.record(2, json!({"path": "/logs"})).await;
    let error = world.until(MoveStep::Failed).await.error.unwrap();
    assert!(error.starts_with("a volume was added or removed"), "{error}");
    assert_eq!(world.live().await, ["web:/data host0", "web:/logs host0"]);
}

#[tokio::test]
async fn volumes_that_a_job_uses_together_move_together() {
    let world = World::start().await;
    let demo = &world.demo;
    world.record(2, json!({})).await;
    demo.fails("-a demo volume move web:/data", "several volumes web:/data").await;
    let moved = demo.succeeds(&format!("-a demo volume move {}", uuid(2))).await;
    assert_eq!(moved.out, "Moved web:/data from host0 to host1.\n");
    assert_eq!(world.live().await, ["web:/data host0", "web:/data host1"]);

    demo.succeeds("-a demo volume add --name media worker:/media").await;
    world.record(3, json!({"name": "media", "job_type": "", "path": ""})).await;
    world.record(4, json!({"job_type": "worker", "path": "/cache", "size": 1 << 20})).await;
    demo.succeeds("-a demo volume move --to host1 media").await;
    let live = ["media host1", "web:/data host0", "web:/data host1", "worker:/cache host1"];
    assert_eq!(world.live().await, live);
    assert_eq!(demo.json("-a demo volume moves --json").await[0]["step"], "done");
}

#[tokio::test]
async fn an_unsuitable_target_is_refused() {
    let world = World::start().await;
    let demo = &world.demo;
    demo.fails("-a demo volume move --to host0 web:/data", "it is already on host0").await;
    demo.fails("-a demo volume move --to host7 web:/data", "host7 is unknown or down").await;
    demo.fails("-a demo volume move web:/other", "has no volume web:/other").await;
    demo.sql("UPDATE volumes SET size = 5::bigint << 30").await;
    demo.fails("-a demo volume move web:/data", "of disk space available").await;
    demo.sql(r#"UPDATE apps SET tags = '{"web": {"disk": "ssd"}}'"#).await;
    demo.fails("-a demo volume move web:/data", "host1 does not have the tag disk=ssd").await;
    assert_eq!(world.calls(), [""; 0]);
}

#[tokio::test]
async fn only_a_single_database_server_moves() {
    let world = World::start().await;
    let (demo, command) = (&world.demo, format!("-a db volume move {}", uuid(2)));
    let volumes = json!([{"path": "/data", "per_job": true}]);
    let server = json!({"args": ["/bin/db"], "resurrect": true, "volumes": volumes});
    let app = demo.app_with("db", json!({"processes": {"db": server}}), json!({"db": 2})).await;
    for (number, host) in [(2, "host0"), (3, "host2")] {
        world.record(number, json!({"app": app, "job_type": "db", "host_id": host})).await;
    }
    demo.fails(&command, "its jobs start with an empty volume").await;
    demo.sql("UPDATE apps SET strategy = 'sirenia' WHERE name = 'db'").await;
    demo.fails(&command, "the database is replicated").await;
    demo.sql(r#"UPDATE formations SET processes = '{"db": 1}' WHERE processes ? 'db'"#).await;
    demo.fails(&command, "the database has other volumes").await;
    demo.succeeds(&format!("-a db volume decommission {}", uuid(3))).await;
    assert_eq!(demo.succeeds(&command).await.out, "Moved db:/data from host0 to host1.\n");
}

#[tokio::test]
async fn a_move_is_started_and_cancelled_by_a_short_id() {
    let world = World::start().await;
    world.set(|hosts| hosts.stalled = "copy");
    world.demo.succeeds("-a demo volume move -d 0f000000").await;
    world.demo.succeeds("-a demo volume move -d --cancel 0f000000").await;
}
