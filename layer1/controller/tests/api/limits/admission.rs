//! Expensive work is admitted per team, and a plan holds up no other change.

use bytes::Bytes;
use controller_api::{
    BuildQueue, ComposeFile, ComposeRequest, ComposeSource, NewBuild, Resource, Route,
};
use fixture::{Answer, Call, On, PASSWORD, Server, TestCluster, User, eventually};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Method;
use kit_http::Request;
use serde_json::json;

use crate::support::{client, send, with_header};

/// The requests of one team that may wait for each kind of work.
const WAITING: usize = 32;
const LOCK_ROUTES: &str = "SELECT pg_advisory_xact_lock(hashtextextended('routes', 0))";

fn up() -> ComposeRequest {
    let yaml =
        "services: {web: {image: x, ports: ['8080:80']}, api: {image: x, ports: ['8081:80']}}";
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    ComposeRequest::up(ComposeSource { files, ..ComposeSource::default() })
}

/// Takes `slots`, fills the team's queue, and returns the pending requests when one more was refused.
async fn flood(
    user: &User,
    slots: usize,
    request: impl Fn() -> Request,
) -> FuturesUnordered<LocalBoxFuture<'static, Answer>> {
    let mut pending = FuturesUnordered::new();
    for _ in 0..=slots + WAITING {
        let (http, request) = (user.http.clone(), request());
        pending.push(async move { send(&http, request).await }.boxed_local());
    }
    let refusal = pending.next().await.unwrap();
    assert!(refusal.status == 429 && refusal.body.contains("32 waiting"), "{}", refusal.line());
    pending
}

async fn add_database(server: &Server, app: &str) -> Resource {
    let body = json!({"apps": [app]}).to_string();
    serde_json::from_value(server.post("/providers/postgres/resources", &body).await.ok()).unwrap()
}

fn reset_path(app: &str, database: &Resource) -> String {
    format!("/apps/{app}/resources/{}/reset", database.id.as_ref().unwrap())
}

#[tokio::test]
async fn one_team_floods_each_expensive_operation_while_another_works() {
    let cluster = TestCluster::start().await;
    let (shop, bank) = (cluster.team_app("red", "shop").await, cluster.app("bank").await);
    let blue = cluster.user("blue", "admin", On::Team("default")).await;
    cluster.set_password(&blue).await;
    // Each user has a limit of requests too, so the team needs several.
    let red = async |name: &str| cluster.user(name, "admin", On::Team("red")).await;
    let (planner, restorer, uploader) = (red("ann").await, red("bob").await, red("cat").await);

    let image = NewBuild { image: Some("nginx:1.27".to_owned()), ..NewBuild::default() };
    for number in 0..5 {
        let app = cluster.team_app("red", &format!("red{number}")).await;
        uploader.api().create_build(&app, &image).await.unwrap();
    }
    let gitreceive = cluster.api();
    for _ in 0..4 {
        gitreceive.claim_build_from(BuildQueue::Apps).await.unwrap().unwrap();
    }
    assert!(gitreceive.claim_reserved_build(BuildQueue::Apps).await.unwrap().is_none());

    // These keep their slots although their clients disconnect.
    let mut running = Vec::new();
    for _ in 0..8 {
        let id = add_database(&cluster, &shop).await.id.unwrap();
        let pause = cluster.provider("postgres").pause_before(Call::Reset);
        let transfer = restorer.api().reset_resource("shop", &id).await.unwrap();
        pause.reached().await;
        drop(transfer);
        running.push(pause);
    }
    let path = reset_path("shop", &add_database(&cluster, &shop).await);
    let mut restores = flood(&restorer, 0, || Request::new(Method::POST, &path)).await;
    let upload = || {
        let endless = stream::pending::<Result<Bytes, std::io::Error>>();
        Request::new(Method::POST, "/apps/shop/artifacts").body_stream(endless)
    };
    let _uploads = flood(&uploader, 16, upload).await;
    // The plans last as long as their project is locked.
    cluster.sql("INSERT INTO groups (name, team) VALUES ('slow', 'red')").await;
    let mut db = cluster.database.pool().client().await.unwrap();
    let lock = db.transaction().await.unwrap();
    lock.batch_execute("SELECT 1 FROM groups FOR UPDATE").await.unwrap();
    let plan = || Request::new(Method::POST, "/compose/slow/plan").json(&up()).unwrap();
    let _plans = flood(&planner, 4, plan).await;
    // A rotation that names copies searches all releases.
    assert_eq!(cluster.post("/apps/shop/operations", "{}").await.status, 429);

    let login = json!({"email": blue.email, "password": PASSWORD}).to_string();
    let login = Request::new(Method::POST, "/login").body(login);
    let login = with_header(login, "x-forwarded-proto", "https");
    send(&client(&cluster.running, ""), login).await.field("secret");
    let route = json!(Route { drain_backends: true, ..Route::http("www.example.com", "bank-web") })
        .to_string();
    blue.post("/apps/bank/routes", &route).await.ok();
    blue.post("/authorize", r#"{"action": "push", "app": "bank"}"#).await.ok();
    let build = blue.api().create_build("bank", &image).await.unwrap();
    let claim = gitreceive.claim_reserved_build(BuildQueue::Apps).await.unwrap();
    assert_eq!(claim.unwrap().id, build.id);
    blue.patch("/apps/bank/env", r#"{"set": {"A": "1"}}"#).await.ok();
    cluster.settle("bank").await;
    assert!(blue.api().plan_compose("fast", &up()).await.unwrap().refusals.is_empty());
    let path = reset_path("bank", &add_database(&cluster, &bank).await);
    assert_eq!(blue.post(&path, "").await.status, 200);
    let invalid = blue.post("/apps/bank/artifacts", "text\n").await;
    assert!(invalid.body.contains("the first line must be"), "{}", invalid.line());

    // An invalid request for another team's project does not wait in that team's queue.
    assert_eq!(blue.post("/compose/slow/plan", "{}").await.status, 400);
    drop(running);
    while restores.next().await.is_some() {}
    let path = reset_path("shop", &add_database(&cluster, &shop).await);
    assert_eq!(restorer.post(&path, "").await.status, 200);
}

#[tokio::test]
async fn uploads_transfers_and_changes_of_projects_are_admitted() {
    let server = Server::start().await;
    let document = server.get("/openapi.json").await.json();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let responses = &operation["responses"]["200"]["content"];
            let is_transfer = responses.get(appliance_api::transfer::MEDIA_TYPE).is_some();
            let body = operation["requestBody"]["content"].as_object();
            let is_upload = body.is_some_and(|it| !it.contains_key("application/json"));
            let is_project = method == "post"
                && (path.starts_with("/compose/") || path.starts_with("/deleted-projects/"));
            if is_upload || is_project || is_transfer && method != "get" {
                assert!(operation["x-admission"].is_string(), "{method} {path}");
            }
            // Webhooks must not wait for the uploads of teams.
            let is_public = operation["x-role"] == "none";
            assert!(!is_public || operation["x-admission"].is_null(), "{method} {path}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_plan_needs_no_global_lock() {
    let server = TestCluster::start_without_worker().await;
    let admin = server.user("admin", "admin", On::Team("red")).await;
    let mut db = server.database.pool().client().await.unwrap();
    let other = db.transaction().await.unwrap();
    for name in ["routes", "service names", "groups:red"] {
        other.batch_execute(&LOCK_ROUTES.replace("routes", name)).await.unwrap();
    }
    let plan = admin.api().plan_compose("shop", &up()).await.unwrap();
    assert!(plan.refusals.is_empty() && plan.services.len() == 2, "{plan:?}");
}

#[tokio::test]
async fn a_plan_starts_again_if_a_route_change_waits_for_it() {
    // The first app of the first attempt is inserted only when another transaction waits for the plan.
    const STALL: &str = "
        INSERT INTO groups (name, team) VALUES ('shop', 'red');
        CREATE SEQUENCE inserted;
        CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          IF nextval('inserted') = 1 THEN
            WHILE NOT EXISTS (SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))) LOOP
              PERFORM pg_sleep(0.01);
            END LOOP;
          END IF;
          RETURN NEW;
        END $$;
        CREATE TRIGGER stall BEFORE INSERT ON apps FOR EACH ROW EXECUTE FUNCTION stall()";
    let server = TestCluster::start_without_worker().await;
    let api = server.user("admin", "admin", On::Team("red")).await.api();
    server.sql(STALL).await;
    let db = server.database.pool().client().await.unwrap();
    let inserted = async || {
        let query = "SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM inserted";
        db.query_one(query, &[]).await.unwrap().get::<_, i64>(0)
    };
    let change = async {
        eventually("the plan runs", async || inserted().await == 1).await;
        db.batch_execute(&format!("{LOCK_ROUTES}; SELECT 1 FROM groups FOR UPDATE")).await.unwrap();
    };
    let request = up();
    let (plan, ()) = tokio::join!(api.plan_compose("shop", &request), change);
    let plan = plan.unwrap();
    assert!(plan.refusals.is_empty() && plan.services.len() == 2, "{plan:?}");
    assert!(inserted().await >= 3, "one app of the first attempt, and both of the second");
}

#[tokio::test]
async fn a_restore_outlives_a_client_that_disconnects_before_the_response() {
    let cluster = TestCluster::start_without_worker().await;
    let shop = cluster.team_app("red", "shop").await;
    let path = reset_path("shop", &add_database(&cluster, &shop).await);
    let pause = cluster.provider("postgres").pause_before(Call::Reset);
    let pool = cluster.database.pool();
    let (mut db, observer) = (pool.client().await.unwrap(), pool.client().await.unwrap());
    let exists = async |query: &str| !observer.query(query, &[]).await.unwrap().is_empty();
    let lock = db.transaction().await.unwrap();
    lock.batch_execute("LOCK TABLE providers").await.unwrap();
    let waiting = "SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 'providers'::regclass \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    tokio::select! {
        response = cluster.post(&path, "") => panic!("{}", response.line()),
        () = eventually("the handler waits", async || exists(waiting).await) => {}
    }
    let interrupted = "SELECT 1 FROM audit_entries WHERE outcome = 'interrupted'";
    eventually("the disconnect is noticed", async || exists(interrupted).await).await;
    lock.rollback().await.unwrap();
    pause.reached().await;
}

#[tokio::test]
async fn a_plan_is_not_part_of_a_deadlock() {
    // The first attempt has locked the group. It continues shortly before a waiting transaction checks for a deadlock.
    const STALL: &str = "
        INSERT INTO groups (name, team) VALUES ('shop', 'red');
        UPDATE apps SET group_id = (SELECT id FROM groups);
        CREATE SEQUENCE attempts;
        CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          IF nextval('attempts') = 1 THEN
            WHILE NOT EXISTS (SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))) LOOP
              PERFORM pg_sleep(0.01);
            END LOOP;
            PERFORM pg_sleep(0.75);
          END IF;
          RETURN NEW;
        END $$;
        CREATE TRIGGER stall BEFORE INSERT ON compose_projects FOR EACH ROW EXECUTE FUNCTION stall()";
    let server = TestCluster::start_without_worker().await;
    server.team_app("red", "member").await;
    server.sql(STALL).await;
    let db = server.database.pool().client().await.unwrap();
    let change = async {
        let has_begun = async || {
            db.query_one("SELECT is_called FROM attempts", &[]).await.unwrap().get::<_, bool>(0)
        };
        eventually("the plan runs", has_begun).await;
        db.batch_execute("SELECT 1 FROM apps FOR UPDATE; SELECT 1 FROM groups FOR UPDATE").await
    };
    let (api, request) = (server.api(), up());
    let (plan, changed) = tokio::join!(api.plan_compose("shop", &request), change);
    changed.unwrap();
    assert!(plan.unwrap().refusals.is_empty());
}
