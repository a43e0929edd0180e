//! Enforcement of the quotas of teams.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use axum::Router;
use axum::routing::{post, put};
use controller_api::REASON_QUOTA_EXCEEDED;
use futures_util::future::join_all;
use kit_http::ApiError;
use kit_tasks::Tasks;
use serde_json::json;

use crate::examples::release;
use crate::hosts::discoverd_with;
use crate::support::{Answer, DEADLINE, Server, serve};
use crate::users::On;

/// The default team, because the fake host cannot isolate others.
const QUOTA: &str = "/teams/default/quota";
const GB: u64 = 1 << 30;

fn is_exceeded(answer: &Answer) -> bool {
    answer.status == 403 && answer.json()["detail"]["reason"] == REASON_QUOTA_EXCEEDED
}

/// The number of requests that succeeded. The others must have exceeded the quota.
fn successes(answers: &[Answer]) -> usize {
    assert!(answers.iter().all(|it| it.status == 200 || is_exceeded(it)), "{answers:?}");
    answers.iter().filter(|answer| answer.status == 200).count()
}

async fn used_gb(server: &Server) -> u64 {
    server.api().quota("default").await.unwrap().usage.memory / GB
}

async fn set_memory(server: &Server, gb: u64) {
    assert_eq!(server.put(QUOTA, &json!({"memory": gb * GB}).to_string()).await.status, 200);
}

async fn scale(server: &Server, app: &str, release: &str, web: u32) -> Answer {
    let body = json!({"processes": {"web": web}}).to_string();
    server.put(&format!("/apps/{app}/formations/{release}"), &body).await
}

/// A copy of a release in which a process type has another memory limit.
async fn with_limit(server: &Server, release: &str, name: &str, gb: u64) -> String {
    let mut body = server.get(&format!("/releases/{release}")).await.json();
    body["id"] = json!("");
    body["processes"][name]["resources"] = json!({"memory": {"limit": gb * GB}});
    server.post("/releases", &body.to_string()).await.field("id")
}

#[tokio::test]
async fn apps_and_databases_are_limited_under_concurrent_requests() {
    let server = Server::start().await;
    server.team_app("default", "first").await;
    let admin = server.user("admin", "admin", On::Team("default")).await;
    let stranger = server.user("stranger", "admin", On::Team("blog")).await;
    let want = json!({"team": "default", "limits": {"apps": null, "memory": null, "databases": null},
        "usage": {"apps": 1, "memory": 0, "databases": 0}});
    assert_eq!(admin.get(QUOTA).await.json(), want);
    assert_eq!(admin.put(QUOTA, "{}").await.status, 403);
    assert_eq!(stranger.get(QUOTA).await.line(), stranger.get("/teams/none/quota").await.line());
    assert_eq!(server.put("/teams/none/quota", "{}").await.status, 404);
    for body in [r#"{"app":1}"#, r#"{"apps":-1}"#, r#"{"memory":"1GB"}"#, r#"{"apps":1e30}"#, "[]"]
    {
        assert_eq!(server.put(QUOTA, body).await.status, 400, "{body}");
    }

    assert_eq!(server.put(QUOTA, r#"{"apps":3,"databases":2}"#).await.json()["limits"]["apps"], 3);
    let bodies: Vec<_> =
        (0..8).map(|n| format!(r#"{{"name":"app{n}","team":"default"}}"#)).collect();
    let answers = join_all(bodies.iter().map(|body| admin.post("/apps", body))).await;
    assert_eq!(successes(&answers), 2);
    let message = answers.iter().find(|answer| is_exceeded(answer)).unwrap().field("message");
    assert!(
        message.contains(r#"app quota of team "default": it needs 4, and the limit is 3"#),
        "{message}"
    );

    // The provider responds only when all requests have passed the early check.
    let (tasks, existing) = (Tasks::root("provider"), Arc::new(AtomicI32::new(0)));
    let (created, removed, all) =
        (existing.clone(), existing.clone(), Arc::new(tokio::sync::Barrier::new(4)));
    let create = async move || {
        let id = created.fetch_add(1, Ordering::SeqCst);
        all.wait().await;
        json!({"id": id.to_string(), "env": {}}).to_string()
    };
    let remove = async move || removed.fetch_sub(1, Ordering::SeqCst).to_string();
    let address = serve(&tasks, Router::new().route("/", post(create).delete(remove))).await;
    server.post("/providers", &format!(r#"{{"name":"pg","url":"http://{address}/"}}"#)).await;
    let add = || admin.post("/providers/pg/resources", r#"{"apps":["first"]}"#);
    assert_eq!(successes(&join_all((0..4).map(|_| add())).await), 2);
    assert!(is_exceeded(&add().await));
    assert_eq!(existing.load(Ordering::SeqCst), 2);

    // A move is checked only for what the app brings with it.
    server.team_app("blog", "empty").await;
    server.put("/teams/blog/quota", r#"{"databases":1}"#).await;
    assert!(is_exceeded(&server.put("/apps/first/team", r#"{"team":"blog"}"#).await));
    assert!(is_exceeded(&server.put("/apps/empty/team", r#"{"team":"default"}"#).await));
    server.put(QUOTA, r#"{"databases":0}"#).await;
    assert_eq!(server.put("/apps/empty/team", r#"{"team":"default"}"#).await.status, 200);
    assert_eq!(
        admin.get(QUOTA).await.json()["usage"],
        json!({"apps": 4, "memory": 0, "databases": 2})
    );

    // A detached resource outlives its app, and stays in the quota of that app's team.
    let id = admin.get("/resources").await.json()[0]["id"].as_str().unwrap().to_owned();
    let link = |app: &str| format!("/providers/pg/resources/{id}/apps/{app}");
    assert_eq!(admin.delete(&link("first")).await.status, 200);
    assert_eq!(admin.delete("/apps/first").await.status, 200);
    assert_eq!(admin.get(QUOTA).await.json()["usage"]["databases"], 1);
    server.team_app("blog", "other").await;
    server.grant(&admin.email, "admin", On::Team("blog")).await;
    assert_eq!(admin.put(&link("other"), "").await.status, 403);
    assert_eq!(admin.put(&link("empty"), "").await.status, 200);
    assert_eq!(admin.get(QUOTA).await.json()["usage"]["databases"], 1);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn memory_of_formations_is_limited_and_a_deployment_counts_once() {
    let server = Server::start().await;
    let mut apps = Vec::new();
    for n in 0..6 {
        let app = server.team_app("default", &format!("app{n}")).await;
        let release = release(&server, &app, &["web"]).await;
        server.put(&format!("/apps/{app}/release"), &json!({"id": release}).to_string()).await;
        apps.push((app, release));
    }
    set_memory(&server, 4).await;
    let scale_all = |web| {
        join_all(
            apps.iter().map(|(app, release)| scale(&server, app, release, web)).collect::<Vec<_>>(),
        )
    };
    assert_eq!(successes(&scale_all(2).await), 2);
    assert_eq!(successes(&scale_all(0).await), 6);

    let (app, old) = &apps[0];
    assert_eq!(scale(&server, app, old, 4).await.status, 200);
    let (same, large) =
        (release(&server, app, &["web"]).await, with_limit(&server, old, "web", 2).await);
    assert!(is_exceeded(&scale(&server, app, &same, 1).await), "all formations count");
    let deploy = async |app: &str, body: serde_json::Value| {
        server.post(&format!("/apps/{app}/deploy"), &body.to_string()).await
    };
    let refused = deploy(app, json!({"id": large})).await;
    assert!(refused.field("message").contains("it needs 8GB, and the limit is 4GB"), "{refused:?}");
    let (other, first) = &apps[1];
    assert!(is_exceeded(&deploy(other, json!({"id": first, "processes": {"web": 1}})).await));

    // A team beyond its quota can deploy, and the worker's second formation does not count.
    set_memory(&server, 2).await;
    assert_eq!(deploy(app, json!({"id": same})).await.field("status"), "pending");
    let overlap = r#"INSERT INTO formations (app_id, release_id, processes) VALUES ('APP', 'NEW', '{"web":4}')"#;
    server.sql(&overlap.replace("APP", app).replace("NEW", &same)).await;
    assert_eq!(used_gb(&server).await, 4);
    assert!(is_exceeded(&scale(&server, app, &same, 5).await));
    assert_eq!(scale(&server, app, old, 3).await.status, 200);
    assert_eq!(used_gb(&server).await, 3);

    // The product does not fit into 64 bits.
    let huge = with_limit(&server, first, "web", 1 << 32).await;
    assert!(is_exceeded(&scale(&server, other, &huge, 10_000).await));
    server.stop().await;
}

#[tokio::test]
async fn one_off_jobs_count_until_they_exit() {
    let (tasks, is_full) = (Tasks::root("cluster"), Arc::new(AtomicBool::new(true)));
    let refuses = is_full.clone();
    let add = async move || match refuses.load(Ordering::SeqCst) {
        true => Err(ApiError::conflict("the host is full")),
        false => Ok("{}"),
    };
    let address = discoverd_with(&tasks, Router::new().route("/host/jobs/{id}", put(add))).await;
    let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse(&address)).unwrap();
    let server = Server::start_with(|config| config.discoverd = Some(discoverd)).await;
    let app = server.team_app("default", "demo").await;
    let release = release(&server, &app, &["web"]).await;
    set_memory(&server, 3).await;
    scale(&server, &app, &release, 1).await;
    let run = async |release: &str, mut body: serde_json::Value| {
        body["release"] = json!(release);
        server.post("/apps/demo/jobs", &body.to_string()).await
    };
    assert_eq!(run(&release, json!({})).await.status, 409);
    is_full.store(false, Ordering::SeqCst);
    let answers = join_all((0..6).map(|_| run(&release, json!({})))).await;
    assert_eq!((successes(&answers), used_gb(&server).await), (2, 3));

    // A push still works: its build is not counted, and one release command may exceed the quota.
    let build = json!({"partition": "background"});
    assert_eq!(run(&release, build.clone()).await.status, 200);
    assert!(is_exceeded(&run(&with_limit(&server, &release, "slugbuilder", 4).await, build).await));
    let large = json!({"mounts_from": "release", "resources": {"memory": {"limit": 4 * GB}}});
    assert!(is_exceeded(&run(&release, large).await));
    let commands = join_all((0..3).map(|_| run(&release, json!({"mounts_from": "release"})))).await;
    assert_eq!((successes(&commands), used_gb(&server).await), (1, 4));

    // One job exits, one keeps running, and the scheduler never reports the release command.
    for (answer, state) in answers.iter().filter(|answer| answer.status == 200).zip(["down", "up"])
    {
        let uuid = answer.field("uuid");
        let job = json!({"uuid": uuid, "app": app, "release": release, "state": state});
        server.put(&format!("/apps/demo/jobs/{uuid}"), &job.to_string()).await;
    }
    assert_eq!(used_gb(&server).await, 3);
    server.sql("UPDATE job_reservations SET created_at = now() - interval '2 hours'").await;
    assert_eq!(used_gb(&server).await, 2);
    assert_eq!(run(&release, json!({})).await.status, 200);
    assert_eq!(crate::resources::count(&server, "job_reservations").await, 2);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn a_restored_redis_needs_quota_for_its_raised_limit() {
    let cluster = fixture::TestCluster::start().await;
    let (api, shop) = (cluster.api(), cluster.app_with("shop", json!({}), json!({})).await);
    let request = controller_api::ResourceReq { apps: vec![shop.clone()], config: None };
    let redis = api.provision_resource("redis", &request).await.unwrap();
    let servers = &redis.env["FLYNN_REDIS"];
    let process = json!({"args": ["/bin/redis"], "resources": {"memory": {"limit": 3 * GB}}});
    cluster.app_with(servers, json!({"processes": {"redis": process}}), json!({"redis": 1})).await;
    let meta =
        json!({controller_api::META_SYSTEM_APP: "true", controller_api::META_DATABASE_OF: "redis"});
    cluster.sql(&format!("UPDATE apps SET meta = '{meta}' WHERE name = '{servers}'")).await;
    api.delete_resource("redis", redis.id.as_ref().unwrap()).await.unwrap();

    let restore = json!({"apps": [shop], "config": {"restore": redis.external_id}}).to_string();
    for (memory, fits) in [(GB, false), (2 * GB, true)] {
        cluster.put(QUOTA, &json!({"memory": memory}).to_string()).await.ok();
        let answer = cluster.post("/providers/redis/resources", &restore).await;
        assert!(if fits { answer.status == 200 } else { is_exceeded(&answer) }, "{answer:?}");
    }
}
