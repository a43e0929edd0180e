//! Promotion of a build from one app to another.

use axum::Router;
use axum::routing::{post, put};
use controller_api::{Promotion, PromotionEvent};
use host_api::frame::{ClientFrame, Greeting, ServerFrame};
use kit_http::{Upgraded, accept_upgrade};
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use crate::examples::demo;
use crate::hosts::discoverd_with;
use crate::support::{DEADLINE, Server};

/// Creates an app whose current release has these members.
async fn app_with(server: &Server, name: &str, mut release: Value) {
    release["app_id"] =
        server.post("/apps", &json!({ "name": name }).to_string()).await.json()["id"].take();
    let id = server.post("/releases", &release.to_string()).await.field("id");
    server.put(&format!("/apps/{name}/release"), &json!({ "id": id }).to_string()).await;
}

fn served(service: &str, check: &Value) -> Value {
    json!([{ "port": 8080, "proto": "tcp", "service": { "name": service, "create": true, "check": check } }])
}

/// The app `staging` with a slug, whose ID is returned, and settings that must not be promoted.
async fn staging(server: &Server, extra_type: &str) -> String {
    let slug = json!({
        "type": "flynn", "uri": "http://blobstore.discoverd/slugs/s.json", "meta": { "blobstore": "true" },
        "manifest": { "rootfs": [{ "layers": [{ "id": "aa11" }] }] },
        "layer_url_template": "http://blobstore.discoverd/slugs/layers/{id}.squashfs",
    });
    let slug = server.post("/artifacts", &slug.to_string()).await.field("id");
    let process = |name: &str| {
        let service = format!("staging-{name}");
        json!({
            "args": ["/runner/init", "start", name], "env": { "OWN": "of-staging" },
            "ports": served(&service, &json!({ "type": "http", "path": "/of-staging" })), "service": service,
            "volumes": [{ "path": "/of-staging" }], "resources": { "cpu": { "limit": 123 } }, "host_network": true,
        })
    };
    let release = json!({
        "artifacts": [slug], "env": { "DATABASE_URL": "of-staging", "DEBUG": "of-staging" },
        "meta": { "git": "true", "git.commit": "3f2a1c9e", "slugrunner.stack": "heroku-18", "note": "of-staging" },
        "processes": { "web": process("web"), extra_type: process(extra_type) },
    });
    app_with(server, "staging", release).await;
    slug
}

/// The events of a promotion from `staging`, and its error.
async fn promote(server: &Server, to: &str) -> (Vec<PromotionEvent>, Option<String>) {
    let promotion = Promotion { from: "staging".to_owned(), release: String::new() };
    let mut stream = server.api().promote(to, &promotion).await.unwrap();
    let mut events = Vec::new();
    loop {
        match stream.next_json().await {
            Some(Ok(event)) => events.push(event),
            end => return (events, end.and_then(Result::err).map(|error| error.to_string())),
        }
    }
}

#[tokio::test]
async fn the_build_is_promoted_and_the_settings_are_not() {
    let server = Server::start().await;
    let slug = staging(&server, "admin-web").await;
    let web = json!({
        "ports": served("prod-web", &json!({ "type": "http", "path": "/up" })), "service": "prod-web",
        "volumes": [{ "path": "/data" }], "resources": { "cpu": { "limit": 2000 } },
    });
    let own = json!({ "env": { "DATABASE_URL": "own" }, "meta": { "note": "own" }, "processes": { "web": web, "gone": {} } });
    app_with(&server, "prod", own).await;
    server.post("/apps", r#"{"name":"prod-admin"}"#).await;
    let before = server.get("/apps/prod/release").await.json();

    let (events, error) = promote(&server, "prod").await;
    let [
        PromotionEvent::Release(release),
        PromotionEvent::Warning(warning),
        PromotionEvent::Deployment(deployment),
    ] = &events[..]
    else {
        panic!("{events:?} {error:?}");
    };
    assert!(warning.starts_with("the HTTP health check of admin-web is not promoted"), "{warning}");
    assert_eq!((release.number, release.description.as_str()), (2, "Promote staging v1: 3f2a1c9"));
    assert_eq!((&deployment.new_release, deployment.processes["web"]), (&release.id, 1));
    let stored = server.get("/apps/prod/releases/v2").await;
    assert!(
        !stored.body.contains("of-staging") && !stored.body.contains("host_network"),
        "{stored:?}"
    );
    let mut stored = stored.json();
    assert_eq!((&stored["artifacts"], &stored["env"]), (&json!([slug]), &before["env"]));
    assert_eq!(
        (&stored["meta"]["git.commit"], &stored["meta"]["note"]),
        (&json!("3f2a1c9e"), &json!("own"))
    );
    let web = stored["processes"]["web"].as_object_mut().unwrap();
    assert_eq!(web.remove("args"), Some(json!(["/runner/init", "start", "web"])));
    assert_eq!(stored["processes"]["web"], before["processes"]["web"]);
    assert_eq!(release.processes.keys().collect::<Vec<_>>(), ["admin-web", "web"]);
    let admin = &stored["processes"]["admin-web"];
    assert_eq!(admin["ports"], served("prod--admin-web", &json!({ "type": "tcp" })));
    assert_eq!(admin["resources"]["cpu"]["limit"], 1000);

    let busy = server.post("/apps/prod/promote", r#"{"from":"staging"}"#).await;
    assert!(busy.body.contains("already one in progress"), "{busy:?}");
    server.stop().await;
}

#[tokio::test]
async fn files_are_deleted_only_with_the_last_app_that_runs_them() {
    let server = Server::start().await;
    let slug = format!("/artifacts/{}", staging(&server, "worker").await);
    server.post("/apps", r#"{"name":"prod"}"#).await;
    assert_eq!(promote(&server, "prod").await.1, None);
    let queued = async || -> i64 {
        let query = "SELECT count(*) FROM worker_jobs WHERE task::text LIKE '%aa11.squashfs%'";
        server.database.pool().client().await.unwrap().query_one(query, &[]).await.unwrap().get(0)
    };
    assert_eq!(server.delete("/apps/staging").await.status, 200);
    assert_eq!((server.get(&slug).await.status, queued().await), (200, 0));
    assert_eq!(server.delete("/apps/prod").await.status, 200);
    assert_eq!((server.get(&slug).await.status, queued().await), (404, 1));
    server.stop().await;
}

#[tokio::test]
async fn nothing_is_deployed_if_the_release_command_cannot_run() {
    let server = Server::start().await;
    staging(&server, "release").await;
    server.post("/apps", r#"{"name":"prod"}"#).await;
    let (events, error) = promote(&server, "prod").await;
    assert!(
        matches!(events[..], [PromotionEvent::Release(_), .., PromotionEvent::Command]),
        "{events:?}"
    );
    assert!(error.unwrap().contains("v1 was not deployed: the release command failed"));
    assert_eq!(server.get("/apps/prod/deployments").await.body, "[]");
    server.stop().await;
}

/// A controller with the apps `staging` and `prod`, and the connections of the jobs that it attaches to.
async fn with_release_command(tasks: &Tasks) -> (Server, mpsc::Receiver<Upgraded>) {
    let ((attached, connections), owner) = (mpsc::channel(1), tasks.clone());
    let attach = move |mut request: axum::extract::Request| async move {
        let (response, upgrading) = accept_upgrade(&mut request, host_api::UPGRADE_PROTOCOL);
        axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap();
        owner.spawn_until_stop("job", async move {
            let mut connection = upgrading.connection().await.unwrap();
            connection.write_all(&[Greeting::Attached.byte()]).await.unwrap();
            assert!(attached.send(connection).await.is_ok());
        });
        response
    };
    let add = async |_: axum::body::Bytes| "{}";
    let host = Router::new().route("/attach", post(attach)).route("/host/jobs/{id}", put(add));
    let servers = discoverd_api::Servers::parse(&discoverd_with(tasks, host).await);
    let discoverd = discoverd_api::Client::new(&servers).unwrap();
    let server = Server::start_with(|config| config.discoverd = Some(discoverd)).await;
    // With discoverd, the layers of the slug of `staging` would be looked up in the blob store.
    let (_, example) = demo(&server).await;
    let artifacts = server.get(&format!("/releases/{example}")).await.json()["artifacts"].take();
    let release = json!({
        "artifacts": artifacts, "meta": { "slugrunner.stack": "heroku-18" },
        "processes": { "release": { "args": ["migrate"] } },
    });
    app_with(&server, "staging", release).await;
    server.post("/apps", r#"{"name":"prod"}"#).await;
    (server, connections)
}

async fn expect_frame(job: &mut Upgraded, frame: ClientFrame) {
    let mut received = vec![0; frame.encode().len()];
    tokio::time::timeout(DEADLINE, job.read_exact(&mut received)).await.unwrap().unwrap();
    assert_eq!(received, frame.encode());
}

/// The connection of the release command, after its stdin was closed.
async fn started(jobs: &mut mpsc::Receiver<Upgraded>) -> Upgraded {
    let mut job = tokio::time::timeout(DEADLINE, jobs.recv()).await.unwrap().unwrap();
    expect_frame(&mut job, ClientFrame::Stdin(Vec::new().into())).await;
    job
}

#[tokio::test]
async fn the_release_command_and_the_deployment_have_their_own_audit_entries() {
    let tasks = Tasks::root("cluster");
    let (server, mut jobs) = with_release_command(&tasks).await;
    let command = async {
        let mut job = started(&mut jobs).await;
        job.write_all(&ServerFrame::Exit(0).encode()).await.unwrap();
        job
    };
    let ((events, error), _job) = tokio::join!(promote(&server, "prod"), command);
    assert!(matches!(events.last(), Some(PromotionEvent::Deployment(_))), "{events:?} {error:?}");
    // The entry of a step without a transaction may be written after its successor's.
    let entry = async |action: &str| {
        let find = async || {
            let entries = server.get("/audit?app=prod").await.json();
            entries.as_array().unwrap().iter().find(|entry| entry["action"] == action).cloned()
        };
        fixture::eventually(action, async || find().await.is_some()).await;
        let found = find().await.unwrap();
        assert_eq!((&found["actor"], &found["outcome"]), (&json!("platform"), &json!("succeeded")));
        found["detail"].clone()
    };
    let job = entry("Run a one-off job").await;
    assert!(job["job"].is_string() && job["command"] == "migrate", "{job}");
    let deployment = entry("Deploy a release").await;
    assert_eq!(deployment["release"], "v1");
    server.stop().await;
    tasks.shutdown(DEADLINE).await;
}

#[tokio::test]
async fn a_change_during_the_release_command_is_not_undone() {
    let tasks = Tasks::root("cluster");
    let (server, mut jobs) = with_release_command(&tasks).await;
    let command = async {
        let mut job = started(&mut jobs).await;
        let release =
            json!({ "app_id": server.get("/apps/prod").await.field("id"), "env": { "A": "1" } });
        let id = server.post("/releases", &release.to_string()).await.field("id");
        server.put("/apps/prod/release", &json!({ "id": id }).to_string()).await;
        job.write_all(&ServerFrame::Exit(0).encode()).await.unwrap();
        job
    };
    let ((_, error), _job) = tokio::join!(promote(&server, "prod"), command);
    assert!(error.unwrap().contains("the app changed during the promotion"));
    assert_eq!(server.get("/apps/prod/deployments").await.body, "[]");
    server.stop().await;
    tasks.shutdown(DEADLINE).await;
}

#[tokio::test]
async fn a_disconnect_stops_the_release_command() {
    let tasks = Tasks::root("cluster");
    let (server, mut jobs) = with_release_command(&tasks).await;
    let promotion = Promotion { from: "staging".to_owned(), release: String::new() };
    let stream = server.api().promote("prod", &promotion).await.unwrap();
    let mut job = started(&mut jobs).await;
    drop(stream);
    expect_frame(&mut job, ClientFrame::Signal(15)).await;
    assert_eq!(server.get("/apps/prod/deployments").await.body, "[]");
    server.stop().await;
    tasks.shutdown(DEADLINE).await;
}

#[tokio::test]
async fn invalid_promotions_create_no_release() {
    let server = Server::start().await;
    staging(&server, "worker").await;
    app_with(&server, "bare", json!({ "env": { "A": "1" } })).await;
    server.post("/apps", r#"{"name":"prod"}"#).await;
    server.post("/apps", r#"{"name":"system","meta":{"flynn-system-app":"true"}}"#).await;
    let foreign = server.get("/apps/staging/release").await.field("id");
    for (to, body, message) in [
        ("prod", json!({ "from": "nope" }), "app \"nope\" not found"),
        ("prod", json!({ "from": "prod" }), "to itself"),
        ("prod", json!({ "from": "bare" }), "bare v1 has no build"),
        ("prod", json!({ "from": "system" }), "it is part of the platform"),
        ("prod", json!({ "from": "staging", "release": "v2" }), "staging has no release \"v2\""),
        ("prod", json!({ "from": "bare", "release": foreign }), "bare has no release"),
        ("system", json!({ "from": "staging" }), "it is part of the platform"),
        ("staging", json!({ "from": "prod" }), "prod has no release"),
    ] {
        let response = server.post(&format!("/apps/{to}/promote"), &body.to_string()).await;
        assert!(
            response.status == 400 && response.field("message").contains(message),
            "{body}: {response:?}"
        );
    }
    assert_eq!(server.post("/apps/nope/promote", r#"{"from":"staging"}"#).await.status, 404);
    assert_eq!(server.get("/releases").await.json().as_array().unwrap().len(), 2);
    server.stop().await;
}
