//! Which jobs a client may enter, and which sizes volumes may get, against a stand-in of a host.

use axum::extract::Path;
use axum::routing::{get, put};
use axum::{Json, Router};
use controller_api::{CopyDirection, NewCopy, NewExec};
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::examples::demo;
use crate::hosts::discoverd_with;
use crate::support::{DEADLINE, Server};

async fn server_with(tasks: &Tasks, host: Router) -> Server {
    let servers = discoverd_api::Servers::parse(&discoverd_with(tasks, host).await);
    let discoverd = discoverd_api::Client::new(&servers).unwrap();
    Server::start_with(|config| config.discoverd = Some(discoverd)).await
}

#[tokio::test]
async fn only_the_apps_own_jobs_can_be_entered() {
    let tasks = Tasks::root("cluster");
    let owner = std::sync::Arc::new(std::sync::OnceLock::<String>::new());
    let app_of_jobs = owner.clone();
    // Job 2 is a build, and job 3 belongs to another app. The host starts no commands.
    let job = async move |Path(id): Path<String>| {
        let partition = if id.ends_with('2') { "background" } else { "user" };
        let app = if id.ends_with('3') { "other" } else { app_of_jobs.get().unwrap() };
        let job =
            json!({"id": id, "partition": partition, "metadata": {"flynn-controller.app": app}});
        Json(json!({ "job": job }))
    };
    let server = server_with(&tasks, Router::new().route("/host/jobs/{id}", get(job))).await;
    let (app, release) = demo(&server).await;
    owner.set(app.clone()).unwrap();
    let uuid = |number: u32| format!("0d000000-0000-4000-8000-{number:012}");
    for (number, process_type) in [(1, "web"), (2, ""), (3, "")] {
        let uuid = uuid(number);
        let record = json!({
            "id": format!("host0-{uuid}"), "uuid": uuid, "host_id": "host0", "app": app,
            "release": release, "type": process_type, "state": "up",
        });
        assert_eq!(server.put("/apps/demo/jobs/x", &record.to_string()).await.status, 200);
    }
    server.post("/apps", r#"{"name":"other"}"#).await;
    server.post("/apps", r#"{"name":"platform","meta":{"flynn-system-app":"true"}}"#).await;
    let (api, copy) =
        (server.api(), NewCopy { direction: CopyDirection::Download, path: "/".into() });
    for (app, job, error) in [
        ("demo", "web", "the host cannot be reached"),
        ("demo", &uuid(2), "it is a build or system job"),
        ("demo", &uuid(3), "not found"),
        ("demo", "wbe", r#"demo has no running job or process type "wbe""#),
        ("other", &uuid(1), "other has no running job"),
        ("platform", "web", "it is a system app"),
    ] {
        let exec = api.exec(app, job, &NewExec::default()).await.unwrap_err().to_string();
        let copy = api.copy_files(app, job, &copy).await.unwrap_err().to_string();
        assert!(exec.contains(error) && copy.contains(error), "{app} {job}: {exec}; {copy}");
    }
    for (working_dir, error) in [("/srv", "the host cannot be reached"), ("srv", "\"srv\"")] {
        let exec = NewExec { working_dir: working_dir.to_owned(), ..NewExec::default() };
        let refusal = api.exec("demo", "web", &exec).await.unwrap_err().to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    assert_eq!(server.post("/apps/demo/jobs/web/exec", "{}").await.status, 400, "no upgrade");
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn volumes_only_grow_and_only_within_a_hosts_space() {
    const GB: u64 = 1 << 30;
    let tasks = Tasks::root("cluster");
    let resize = async |Json(body): Json<Value>| match body["size"].as_u64().unwrap() {
        size if size > 9 * GB => Err(kit_http::ApiError::conflict("the disk is too small")),
        _ => Ok(Json(body)),
    };
    let health = json!({"disk": {"total": 20 * GB, "free": 10 * GB}});
    let host = Router::new()
        .route("/storage/volumes/{id}/size", put(resize))
        .route("/host/health", get(async move || Json(health)));
    let server = server_with(&tasks, host).await;
    let (app, release) = demo(&server).await;
    for (number, path, size) in [(1, "/data", GB), (2, "/data", GB), (3, "/unlimited", 0)] {
        let body = json!({
            "id": format!("0f0e0d0c-1111-4222-8333-{number:012}"), "host_id": "host0", "type": "data",
            "state": "created", "app": app, "release": release, "job_type": "web", "path": path, "size": size,
        });
        assert_eq!(server.put("/volumes/x", &body.to_string()).await.status, 200);
    }
    let api = server.api();
    assert_eq!(api.resize_volumes("demo", "web", "/data", 2 * GB).await.unwrap().len(), 2);
    for (path, size, error) in [
        ("/data", GB, "it has 2GB and cannot shrink"),
        ("/data", 10 * GB, "cannot resize web:/data on host0: the disk is too small"),
        ("/unlimited", GB, "it has no size limit"),
        ("/other", GB, "demo has no such volume"),
    ] {
        let refusal = api.resize_volumes("demo", "web", path, size).await.unwrap_err().to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    let volumes = api.app_volumes("demo").await.unwrap();
    assert_eq!(volumes.iter().filter(|it| it.size.unsigned_abs() == 2 * GB).count(), 2);

    let resize = controller_api::VolumesChange {
        resize: [("/other".to_owned(), 1 << 50)].into(),
        ..Default::default()
    };
    let refusal = api.change_volumes("demo", "web", &resize).await.unwrap_err().to_string();
    assert!(refusal.contains("demo has no volume web:/other"), "{refusal}");

    // An existing volume needs no new space.
    for (path, size, status) in
        [("/new", 9 * GB, 200), ("/new", 10 * GB, 400), ("/data", 10 * GB, 200)]
    {
        let processes = json!({"web": {"volumes": [{"path": path, "size": size}]}});
        let body = json!({"app_id": app, "processes": processes}).to_string();
        let response = server.post("/releases", &body).await;
        assert_eq!(response.status, status, "{response:?}");
    }
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}
