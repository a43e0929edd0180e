//! One-off jobs, the scheduler's records, and consoles whose user loses access, against a stand-in of a host.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::{Path, Request};
use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::{CopyDirection, NewCopy, NewExec, NewJob};
use host_api::UPGRADE_PROTOCOL;
use host_api::frame::Greeting;
use http::Method;
use kit_http::accept_upgrade;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{
    MISSING, SECRET, World, assert_hidden, assert_needs_cluster_admin, assert_ok, system_app,
};
use crate::support::DEADLINE;

#[derive(Clone, Default)]
struct Host {
    jobs: Arc<Mutex<BTreeMap<String, Value>>>,
    /// `stop` for each stopped job, and `closed` for each connection that the controller has closed.
    events: watch::Sender<Vec<&'static str>>,
}

impl Host {
    fn router(&self, tasks: &Tasks) -> Router {
        let (jobs, added, stopped) = (self.jobs.clone(), self.jobs.clone(), self.events.clone());
        let find =
            async move |Path(id): Path<String>| Json(json!({"job": jobs.lock().unwrap()[&id]}));
        let add = async move |Path(id): Path<String>, Json(job): Json<Value>| {
            added.lock().unwrap().insert(id, job);
            "{}"
        };
        let stop = async move || stopped.send_modify(|events| events.push("stop"));
        let (tasks, events) = (tasks.clone(), self.events.clone());
        let connect = async move |mut request: Request| {
            let (response, upgrading) = accept_upgrade(&mut request, UPGRADE_PROTOCOL);
            axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap();
            let events = events.clone();
            tasks.spawn_until_stop("connection", async move {
                let mut connection = upgrading.connection().await.unwrap();
                connection.write_all(&[Greeting::Attached.byte()]).await.unwrap();
                drop(connection.read_to_end(&mut Vec::new()).await);
                events.send_modify(|events| events.push("closed"));
            });
            response
        };
        Router::new()
            .route("/host/jobs/{id}", get(find).put(add).delete(stop))
            .route("/host/jobs/{id}/exec", post(connect.clone()))
            .route("/attach", post(connect))
            .route("/storage/volumes/{id}/files", get(async || "files"))
    }
}

#[tokio::test]
async fn jobs_are_confined_to_their_app() {
    let (tasks, host) = (Tasks::root("host"), Host::default());
    let world = World::with_host(host.router(&tasks)).await;
    partitions_profiles_and_the_platforms_metadata_are_refused(&world).await;
    other_apps_releases_cannot_be_run(&world).await;
    records_are_the_schedulers_and_other_apps_jobs_are_hidden(&world).await;
    assert!(host.jobs.lock().unwrap().is_empty() && host.events.borrow().is_empty());
    consoles_get_the_databases_image_without_its_variables(&world, &host).await;
    commands_and_volume_files_are_audited(&world).await;
    connections_end_with_the_grant(&world, &host).await;
    world.stop().await;
    tasks.shutdown(DEADLINE).await;
}

async fn partitions_profiles_and_the_platforms_metadata_are_refused(world: &World) {
    let mounting = json!({"web": {"mounts": [{"target": "/"}]}});
    let release =
        json!({"app_id": world.shop.id, "artifacts": [world.shop.artifact], "processes": mounting});
    let release = world.server.post("/releases", &release.to_string()).await.field("id");
    for mut job in [
        json!({"partition": "system"}),
        json!({"partition": "background"}),
        json!({"profiles": ["build"]}),
        json!({"mounts_from": "web"}),
        json!({"meta": {"flynn-host.predecessor": world.blog.job}}),
        json!({"meta": {"flynn-controller.type": "web"}}),
        json!({"meta": {"gitreceive.job": "1"}}),
    ] {
        job["release"] = json!(release);
        assert_needs_cluster_admin(&world.owner.post("/apps/shop/jobs", &job.to_string()).await);
    }
}

async fn other_apps_releases_cannot_be_run(world: &World) {
    let body = r#"{"release":"ID","release_env":true}"#;
    let blobstore = system_app(&world.server, "blobstore").await;
    for other in [&world.blog, &world.controller, &blobstore] {
        assert_hidden(&world.owner, (Method::POST, "/apps/shop/jobs", body), &other.release).await;
    }
}

async fn records_are_the_schedulers_and_other_apps_jobs_are_hidden(world: &World) {
    let World { owner, shop, .. } = world;
    for (method, path) in [
        (Method::GET, "/apps/shop/jobs/ID"),
        (Method::GET, "/apps/shop/jobs/host0-ID"),
        (Method::DELETE, "/apps/shop/jobs/ID"),
        (Method::DELETE, "/apps/shop/jobs/host0-ID"),
    ] {
        assert_hidden(owner, (method, path, ""), &world.blog.job).await;
    }
    let job = owner.get(&format!("/apps/shop/jobs/{}", shop.job)).await;
    let volume = owner.get(&format!("/apps/shop/volumes/{}", shop.volume)).await;
    assert_needs_cluster_admin(
        &owner.put(&format!("/apps/shop/jobs/{}", shop.job), &job.body).await,
    );
    assert_needs_cluster_admin(
        &owner.put(&format!("/volumes/{}", shop.volume), &volume.body).await,
    );
    assert_needs_cluster_admin(&owner.post("/scheduler-turns", "").await);
    for state in ["complete", "cancelled"] {
        let result = json!({"id": MISSING, "state": state}).to_string();
        assert_needs_cluster_admin(&owner.put("/apps/shop/scale/v1", &result).await);
    }
    let request = r#"{"state":"pending","new_processes":{"web":2}}"#;
    assert_ok(&world.deployer.put("/apps/shop/scale/v1", request).await);
    assert_eq!(world.audited("Request a scale").await["processes"], json!({"web": 2}));
}

async fn consoles_get_the_databases_image_without_its_variables(world: &World, host: &Host) {
    let postgres = system_app(&world.server, "postgres").await;
    assert_hidden(&world.viewer, (Method::GET, "/apps/ID/release", ""), "postgres").await;
    let expected = json!({
        "id": postgres.release, "app_id": postgres.id, "artifacts": [postgres.artifact],
    });
    assert_eq!(world.deployer.get("/apps/postgres/release").await.json(), expected);
    let console = json!({"release": postgres.release, "release_env": true, "args": ["psql"], "env": {"PGUSER": "own"}});
    let started = world.deployer.post("/apps/shop/jobs", &console.to_string()).await;
    let job = host.jobs.lock().unwrap()[&started.field("id")].clone();
    let env = &job["config"]["env"];
    assert_eq!(
        (&env["PGUSER"], &env["KEY"], &job["partition"]),
        (&json!("own"), &Value::Null, &Value::Null)
    );

    // A cluster admin's job of that release has the variables.
    let started = world.server.post("/apps/shop/jobs", &console.to_string()).await;
    let mut record = started.json();
    (record["app"], record["state"]) = (json!(world.shop.id), json!("up"));
    assert_ok(&world.server.put("/apps/shop/jobs/any", &record.to_string()).await);
    let entered =
        world.deployer.api().exec("shop", &started.field("id"), &NewExec::default()).await;
    assert!(entered.unwrap_err().to_string().contains("requires the role cluster-admin"));
}

async fn commands_and_volume_files_are_audited(world: &World) {
    let job = json!({
        "release": "v1", "partition": "user", "mounts_from": "web", "args": ["/runner/init", "migrate", SECRET],
    });
    let started = world.deployer.post("/apps/shop/jobs", &job.to_string()).await;
    let expected = json!({"command": "migrate", "job": started.field("id")});
    assert_eq!(world.audited("Run a one-off job").await, expected);
    let path = format!("/apps/shop/volumes/{}/files", world.shop.volume);
    assert_eq!(world.deployer.get(&path).await.line(), "200 files");
    assert_eq!(world.server.get("/audit").await.json()[0]["request"], format!("GET {path}"));
}

async fn connections_end_with_the_grant(world: &World, host: &Host) {
    let World { shop, deployer, .. } = world;
    let id = format!("host0-{}", shop.job);
    let running = json!({"id": id, "metadata": {"flynn-controller.app": shop.id}});
    host.jobs.lock().unwrap().insert(id, running);
    let (api, release) = (deployer.api(), shop.release.parse().ok());
    let copy = NewCopy { direction: CopyDirection::Download, path: "/".into() };
    let connections = [
        api.run_job_attached("shop", &NewJob { release, ..NewJob::default() }).await.unwrap(),
        api.exec("shop", "web", &NewExec::default()).await.unwrap(),
        api.copy_files("shop", "web", &copy).await.unwrap(),
    ];
    let mut unaffected = world.owner.api().exec("shop", "web", &NewExec::default()).await.unwrap();
    world.server.sql("UPDATE grants SET role = 'viewer' WHERE role = 'deployer'").await;
    for mut connection in connections {
        drop(timeout(DEADLINE, connection.read_to_end(&mut Vec::new())).await.unwrap());
    }
    let mut events = host.events.subscribe();
    let seen = timeout(DEADLINE, events.wait_for(|events| events.len() >= 4)).await;
    let mut seen = seen.unwrap().unwrap().clone();
    seen.sort_unstable();
    assert_eq!(seen, ["closed", "closed", "closed", "stop"]);
    assert_eq!(unaffected.read_u8().await.unwrap(), Greeting::Attached.byte());
}
