//! The audit log: what is recorded, who may read it, and what verification detects.

use controller::MIGRATIONS;
use controller_api::{AuditFilter, Requester};
use kit_pg::test_server::TestDatabase;
use serde_json::{Value, json};

use crate::support::{DEADLINE, Server};
use crate::users::On;

pub(crate) async fn lines(api: &controller_api::Client, app: Option<&str>) -> Vec<String> {
    let filter = AuditFilter { app: app.map(str::to_owned), ..AuditFilter::default() };
    let entries = api.audit_entries(&filter).await.unwrap().into_iter().rev();
    entries.map(|e| format!("{}|{}|{}|{}", e.actor, e.request, e.app, e.outcome)).collect()
}

#[tokio::test]
async fn changes_and_refusals_are_recorded_without_secrets() {
    let server = Server::start().await;
    let id = server.team_app("shop", "shop").await;
    server.team_app("blog", "blog").await;
    let admin = server.user("admin", "admin", On::Team("shop")).await;
    let deployer = server.user("dev", "deployer", On::App("shop")).await;
    let release = format!(r#"{{"app_id":"{id}","env":{{"PASSWORD":"planted-secret"}}}}"#);
    assert_eq!(deployer.post("/releases", &release).await.status, 200);
    assert_eq!(deployer.delete("/apps/shop").await.status, 403);
    assert_eq!(deployer.delete("/apps/blog").await.status, 404);
    assert_eq!(deployer.post("/releases", "{").await.status, 400);
    assert_eq!(deployer.get("/apps/shop").await.status, 200);

    let of_shop = [
        "cluster key|POST /apps|shop|succeeded",
        "dev@example.com|POST /releases|shop|succeeded",
        "dev@example.com|DELETE /apps/shop|shop|refused",
    ];
    assert_eq!(lines(&admin.api(), None).await, of_shop);
    assert_eq!(lines(&server.api(), Some("shop")).await, of_shop);
    assert_eq!(lines(&server.api(), None).await.len(), 4);
    assert!(!server.get("/audit").await.body.contains("planted-secret"));
    assert_eq!(server.get("/audit?actor=dev@example.com&count=1").await.json()[0]["id"], 4);
    assert_eq!(deployer.get("/audit").await.status, 403);
    assert_eq!(deployer.get("/audit?app=shop").await.status, 403);
    let hidden = admin.get("/audit?app=blog").await.line();
    assert_eq!(hidden.replace("blog", "none"), admin.get("/audit?app=none").await.line());

    // A change whose entry cannot be written does not happen.
    server.sql("ALTER TABLE audit_entries ADD CONSTRAINT broken CHECK (id < 0) NOT VALID").await;
    assert_ne!(admin.post("/apps", r#"{"name":"unrecorded"}"#).await.status, 200);
    assert_eq!(server.get("/apps/unrecorded").await.status, 404);
    server.sql("ALTER TABLE audit_entries DROP CONSTRAINT broken").await;

    for _ in 0..110 {
        assert_eq!(deployer.delete("/apps/shop").await.status, 403);
    }
    let recorded = server.get("/audit?actor=dev@example.com&count=1000").await.json();
    assert_eq!(recorded.as_array().unwrap().len(), 101, "one change and 100 refusals");
    server.stop().await;
}

#[tokio::test]
async fn a_team_keeps_the_entries_of_apps_that_have_left() {
    let server = Server::start().await;
    let shop = server.user("ann", "admin", On::Team("shop")).await;
    let bank = server.user("bob", "admin", On::Team("bank")).await;
    server.team_app("shop", "moved").await;
    server.put("/apps/moved/team", r#"{"team": "bank"}"#).await.ok();
    server.post("/apps/moved/meta", r#"{"meta": {"a": "b"}}"#).await.ok();
    server.sql("UPDATE apps SET deleted_at = now()").await;
    let all = ["POST /apps", "PUT /apps/moved/team", "POST /apps/moved/meta"]
        .map(|request| format!("cluster key|{request}|moved|succeeded"));
    assert_eq!(lines(&shop.api(), None).await, all[..2]);
    assert_eq!(lines(&bank.api(), None).await, all[1..]);
    // A cluster admin's token for one team has no grant on that team.
    let root = server.user("root", "cluster-admin", On::Cluster).await;
    let token = server.limited_token(&root, "admin", On::Team("shop")).await;
    assert_eq!(lines(&token.api(), None).await[..2], all[..2]);
    server.stop().await;
}

#[tokio::test]
async fn entries_of_earlier_versions_keep_their_teams() {
    let database = TestDatabase::create().await;
    let next = MIGRATIONS.iter().position(|(name, _)| name.ends_with("__audit_teams")).unwrap();
    kit_pg::migrate(database.settings(), &MIGRATIONS[..next]).await.unwrap();
    let old = r#"INSERT INTO teams (name) VALUES ('shop'), ('shop2');
        INSERT INTO audit_entries SELECT id, now(), 'dev', '', '', request, NULL, '', outcome, detail, '' FROM (VALUES
            (1, 'PATCH /teams/%73hop/env', 'succeeded', '{"a":"\u0000","team":"shop"}'),
            (2, 'PATCH /teams/shop2/env', 'succeeded', '{"a":"\"team\":\"shop\"","team":"shop2"}'),
            (3, 'PUT /teams/shop/quota', 'refused', '{"team":"shop"}'),
            (4, 'DELETE /teams/shop/other', 'succeeded', '{}')) AS old (id, request, outcome, detail)"#;
    database.pool().client().await.unwrap().batch_execute(old).await.unwrap();
    let server = Server::start_on(database, |_| ()).await;
    let admin = server.user("ann", "admin", On::Team("shop")).await;
    assert_eq!(lines(&admin.api(), None).await, ["dev|PATCH /teams/%73hop/env||succeeded"]);
    server.stop().await;
}

/// The actor, action, app, outcome and detail of the newest entry.
async fn newest(server: &Server) -> Value {
    let entry = server.get("/audit?count=1").await.json()[0].clone();
    ["actor", "action", "app", "outcome", "detail"]
        .map(|field| entry[field].clone())
        .to_vec()
        .into()
}

#[tokio::test]
async fn entries_name_their_subject_and_include_refused_reads() {
    let server = Server::start().await;
    server.team_app("shop", "shop").await;
    let viewer = server.user("dev", "viewer", On::App("shop")).await;
    let refused = |action: &str, app: &str, detail: Value| {
        json!(["dev@example.com", action, app, "refused", detail])
    };
    assert_eq!(viewer.get("/backup").await.status, 403);
    assert_eq!(newest(&server).await, refused("Download a cluster backup", "", json!({})));
    for (action, summary) in [("pull", "Pull code or an image"), ("push", "Push code or an image")]
    {
        let body = json!({"action": action, "app": "shop"}).to_string();
        assert_eq!(viewer.post("/authorize", &body).await.status, 403);
        assert_eq!(server.post("/authorize", &body).await.status, 200, "this is not recorded");
        assert_eq!(newest(&server).await, refused(summary, "shop", json!({})));
    }
    assert_eq!(viewer.post("/apps", r#"{"name":"mine"}"#).await.status, 403);
    assert_eq!(newest(&server).await, refused("Create an app", "", json!({"name": "mine"})));

    assert_eq!(server.put("/teams/shop/quota", r#"{"apps":5}"#).await.status, 200);
    assert_eq!(newest(&server).await[4]["team"], "shop");
    let image = r#"{"type":"file","uri":"http://images.test/a"}"#;
    assert_eq!(server.post("/artifacts?app=shop", image).await.status, 200);
    assert_eq!(newest(&server).await[2], "shop");

    // A token with an owner and one without, whose revocation has no user to name.
    let token = r#"{"name":"Robot","app":"shop","role":"viewer"}"#;
    let (owned, ownerless) =
        (viewer.post("/tokens", token).await, server.post("/tokens", token).await);
    for issued in [&owned, &ownerless] {
        let requester =
            Requester::new(&format!("Bearer {}", issued.field("secret")), "192.0.2.1").unwrap();
        server.api().on_behalf_of(&requester).verify_audit_log(None).await.unwrap_err();
    }
    for (actor, count) in [("robot", 2), ("Token%20robot", 2), ("robo", 0), ("DEV@example.com", 6)]
    {
        let entries = server.get(&format!("/audit?actor={actor}")).await.json();
        assert_eq!(entries.as_array().unwrap().len(), count, "{actor}: {entries}");
    }
    let id = ownerless.json()["token"]["id"].as_str().unwrap().to_owned();
    assert_eq!(server.delete(&format!("/tokens/{id}")).await.status, 200);
    assert_eq!(newest(&server).await[4], json!({"name": "Robot", "role": "viewer"}));

    assert_eq!(viewer.post("/logout", "").await.status, 200);
    assert!(newest(&server).await[4]["ended_session"].is_string());
    let code = server.post("/users/dev@example.com/reset", "").await.field("code");
    let body = json!({"code": code, "password": "correct horse battery"}).to_string();
    assert_eq!(server.post("/invite/accept", &body).await.status, 200);
    assert_eq!(newest(&server).await[1], "Use a reset link");
    server.stop().await;
}

#[tokio::test]
async fn verification_detects_tampering_and_survives_retention() {
    let server = Server::start().await;
    let api = server.api();
    let bodies: Vec<_> = (1..=8).map(|n| format!(r#"{{"name":"app{n}"}}"#)).collect();
    futures_util::future::join_all(bodies.iter().map(|body| server.post("/apps", body))).await;
    let intact = api.verify_audit_log(None).await.unwrap();
    assert_eq!((intact.entries, &intact.problem), (8, &None));

    server
        .sql("CREATE TABLE entries AS TABLE audit_entries; CREATE TABLE chain AS TABLE audit_chain")
        .await;
    let rewound = "DELETE FROM audit_entries WHERE id = 8; \
         UPDATE audit_chain SET head_id = 7, head_hash = (SELECT hash FROM audit_entries WHERE id = 7)";
    for (tampering, problem) in [
        ("UPDATE audit_entries SET actor = 'other' WHERE id = 3", "entry 3 was modified"),
        ("UPDATE audit_entries SET created_at = now() WHERE id = 5", "entry 5 was modified"),
        ("DELETE FROM audit_entries WHERE id = 4", "entry 4 is missing"),
        ("DELETE FROM audit_entries WHERE id = 1", "entry 1 is missing"),
        ("DELETE FROM audit_entries WHERE id = 8", "should end at entry 8"),
        (rewound, "entry 8 of the checkpoint is missing"),
    ] {
        server.sql(tampering).await;
        let found = api.verify_audit_log(Some(&intact.checkpoint)).await.unwrap().problem;
        assert!(
            found.as_ref().is_some_and(|text| text.contains(problem)),
            "{tampering}: {found:?}"
        );
        let restore = "TRUNCATE audit_entries, audit_chain; \
             INSERT INTO audit_entries TABLE entries; INSERT INTO audit_chain TABLE chain";
        server.sql(restore).await;
    }
    let forged = api.verify_audit_log(Some("8:00")).await.unwrap().problem.unwrap();
    assert!(forged.contains("differs from the checkpoint"), "{forged}");

    // A controller applies retention when it starts.
    server
        .sql("UPDATE audit_entries SET created_at = now() - interval '401 days' WHERE id <= 3")
        .await;
    let tasks = kit_tasks::Tasks::root("second");
    controller::start(crate::support::config(&server.database), &tasks).await.unwrap();
    let pruned = async {
        while lines(&api, None).await.len() > 5 {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, pruned).await.unwrap();
    let after = api.verify_audit_log(Some(&intact.checkpoint)).await.unwrap();
    assert_eq!((after.entries, after.problem), (5, None));
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}
