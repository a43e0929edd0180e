//! Changes of variables, limits and volumes by one request.

mod references;
mod rollbacks;
mod shared;
mod write_only;

use controller_api::{DeployRefusal as _, EnvChange, Release};
use fixture::{JobBehaviour, On, TestCluster};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};

use crate::support::Answer;

async fn patch(cluster: &TestCluster, path: &str, body: Value) -> Answer {
    cluster.send(Method::PATCH, &format!("/apps/shop{path}"), &body.to_string()).await
}

/// Changes the variables of `shop`, waits for the deployment and returns the response.
async fn change(cluster: &TestCluster, body: Value) -> Value {
    let response = patch(cluster, "/env", body).await.ok();
    cluster.settle("shop").await;
    response
}

/// Deploys an edited copy of the release of `shop`, as older clients do. Returns the response to its creation.
async fn change_as_old_client(cluster: &TestCluster, edit: impl FnOnce(&mut Value)) -> Answer {
    let mut release = cluster.release("shop").await;
    release["id"] = json!("");
    edit(&mut release);
    let created = cluster.post("/releases", &release.to_string()).await;
    if created.status == 200 {
        deploy(cluster, &created.field("id")).await;
    }
    created
}

/// Deploys a release of `shop` by ID or number, and returns the release that is current afterwards.
async fn deploy(cluster: &TestCluster, release: &str) -> Value {
    cluster.post("/apps/shop/deploy", &json!({ "id": release }).to_string()).await.ok();
    cluster.settle("shop").await;
    cluster.release("shop").await
}

#[track_caller]
fn assert_refused(response: &Answer, status: u16, message: &str) {
    let actual = response.json()["message"].as_str().unwrap_or_default().to_owned();
    assert!(response.status == status && actual.contains(message), "{message}: {response:?}");
}

#[tokio::test]
async fn one_request_changes_variables_and_records_only_their_names() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let processes = json!({"web": {"unset": ["WEBVAR"]}, "worker": {"set": {"W": "SECRET-2"}}});
    let body = json!({"set": {"A": "SECRET-1"}, "unset": ["FOO", "NOPE"], "processes": processes});
    let response = change(&cluster, body).await;
    assert_eq!(response["description"], "Set A; Unset FOO; Unset WEBVAR for web; Set W for worker");
    assert_eq!(
        (&response["number"], &response["warnings"]),
        (&json!(2), &json!(["NOPE is not set"]))
    );

    let release = cluster.release("shop").await;
    assert_eq!(
        (&release["id"], &release["env"]),
        (&response["release"], &json!({"A": "SECRET-1"}))
    );
    assert_eq!(release["processes"]["web"]["env"], Value::Null);
    assert_eq!(release["processes"]["worker"]["env"], json!({"W": "SECRET-2"}));
    let audit = cluster.get("/audit").await.ok().to_string();
    assert!(
        audit.contains("PATCH /apps/shop/env") && audit.contains("Set W for worker"),
        "{audit}"
    );
    assert!(!audit.contains("SECRET") && !response.to_string().contains("SECRET"), "{audit}");
}

#[tokio::test]
async fn invalid_changes_create_no_release() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let (limits, volumes) = ("/processes/web/limits", "/processes/web/volumes");
    for (path, body, message) in [
        ("/env", json!({}), "names no variable"),
        ("/env", json!({"A": "1"}), "A"),
        ("/env", json!({"set": {"1 X": "y"}}), r#"invalid variable name "1 X""#),
        ("/env", json!({"set": {"A\0": "y"}}), "control characters"),
        ("/env", json!({"set": {"A": "\0"}}), "NUL"),
        ("/env", json!({"set": {"A": "1"}, "unset": ["A"]}), "more than one of"),
        ("/env", json!({"processes": {"web": {"set": {"A=B": ""}}}}), "invalid variable name"),
        ("/env", json!({"processes": {"wbe": {"set": {"A": ""}}}}), r#"process "wbe" in release"#),
        (limits, json!({}), "names no limit"),
        (limits, json!({"memory": 0}), "memory must be greater than 0"),
        (limits, json!({"memory": 1000}), "could not start"),
        (volumes, json!({"add": {"/etc": 0}}), "it would hide files"),
        (volumes, json!({"add": {"/data": 1000}}), "at least 16MB"),
        (volumes, json!({"add": {"/data": 0, "/data/x": 0}}), "cannot be nested"),
        (volumes, json!({"resize": {"/data": 1 << 30}}), "shop has no volume web:/data"),
        ("/processes/wbe/volumes", json!({"add": {"/data": 0}}), "unknown process type"),
    ] {
        assert_refused(&patch(&cluster, path, body).await, 400, message);
    }
    let outdated = patch(&cluster, "/env", json!({"set": {"A": "1"}, "base": ""})).await;
    assert_refused(&outdated, 409, "the app's current release has changed");
    assert_eq!(cluster.api().app_releases("shop").await.unwrap().len(), 1);
}

#[tokio::test]
async fn new_names_are_validated_and_stored_ones_keep_deploying() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    for name in ["1 X", "A=B"] {
        let of_app = change_as_old_client(&cluster, |it| it["env"][name] = json!("y")).await;
        assert_refused(&of_app, 400, "invalid variable name");
        let edit = |release: &mut Value| release["processes"]["web"]["env"][name] = json!("y");
        assert_refused(&change_as_old_client(&cluster, edit).await, 400, "invalid variable name");
    }

    cluster.sql(r#"UPDATE releases SET env = '{"old-name": "1"}'"#).await;
    let exported = cluster.release("shop").await;
    change(&cluster, json!({"set": {"old-name": "2"}})).await;
    change(&cluster, json!({"unset": ["old-name"]})).await;
    change_as_old_client(&cluster, |it| it["env"] = exported["env"].clone()).await.ok();
    assert_eq!(cluster.env("shop").await["old-name"], "1");

    let mut imported = exported;
    imported["id"] = json!("");
    imported["app_id"] = cluster.post("/apps", r#"{"name":"copy"}"#).await.field("id").into();
    cluster.post("/releases", &imported.to_string()).await.ok();
}

#[tokio::test]
async fn concurrent_changes_are_all_applied() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let api = cluster.api();
    let set = async |name: &str| {
        let set = [(name.to_owned(), "1".to_owned())].into();
        let change = EnvChange { set, ..EnvChange::default() };
        while let Err(error) = api.change_env("shop", &change).await {
            assert!(error.is_deploy_in_progress(), "{error}");
            cluster.settle("shop").await;
        }
    };
    join_all(["A", "B", "C"].map(set)).await;
    cluster.settle("shop").await;
    assert_eq!(Vec::from_iter(cluster.env("shop").await.into_keys()), ["A", "B", "C", "FOO"]);
    assert_eq!(api.app_releases("shop").await.unwrap().len(), 4);

    cluster.scheduler.set_rule(|_: &Release| JobBehaviour::Crash);
    change(&cluster, json!({"set": {"A": "2"}})).await;
    assert_eq!(cluster.env("shop").await["A"], "1");
}

#[tokio::test]
async fn limits_and_volumes_change_within_the_rights_and_quotas() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let (limits, volumes) = ("/processes/worker/limits", "/processes/worker/volumes");
    for (path, body) in [
        (limits, json!({"memory": 1 << 29})),
        (limits, json!({"cpu": 500})),
        (volumes, json!({"add": {"/a/": 0, "/b": 0}})),
        (volumes, json!({"resize": {"/a": 1 << 25}, "remove": ["/b"]})),
    ] {
        assert_eq!(patch(&cluster, path, body).await.ok()["warnings"], json!([]));
        cluster.settle("shop").await;
    }
    let worker = &cluster.release("shop").await["processes"]["worker"];
    assert_eq!(worker["volumes"], json!([{"path": "/a", "size": 1 << 25, "name": "worker:/a"}]));
    assert_eq!(worker["resources"]["memory"], json!({"request": 1 << 29, "limit": 1 << 29}));
    assert_eq!(worker["resources"]["cpu"]["limit"], 500);

    let ada = cluster.user("ada", "deployer", On::App("shop")).await;
    let as_ada = async |path: &str, body: Value| {
        ada.send(Method::PATCH, &format!("/apps/shop{path}"), &body.to_string()).await
    };
    cluster.put("/teams/default/quota", &json!({"memory": 2_u64 << 30}).to_string()).await.ok();
    assert_refused(
        &as_ada("/processes/web/limits", json!({"memory": 4_u64 << 30})).await,
        403,
        "quota",
    );
    let large = json!({"set": {"A": "x".repeat(300 << 10)}});
    assert_refused(&as_ada("/env", large).await, 400, "at most 256 KiB");
    change_as_old_client(&cluster, |it| it["processes"]["worker"]["host_network"] = json!(true))
        .await
        .ok();
    assert_refused(&as_ada("/env", json!({"set": {"A": "1"}})).await, 403, "host_network");
}

#[tokio::test]
async fn cluster_admins_change_system_apps_within_their_protection() {
    let cluster = TestCluster::start().await;
    let release = json!({"env": {"PGDATABASE": "h"}, "processes": {"web": {}}});
    cluster.app_with("controller", release, json!({})).await;
    cluster.sql(r#"UPDATE apps SET meta = '{"flynn-system-app": "true"}'"#).await;
    let patch = async |body: &str| cluster.send(Method::PATCH, "/apps/controller/env", body).await;
    assert_refused(&patch(r#"{"unset": ["PGDATABASE"]}"#).await, 400, "part of the platform");
    patch(r#"{"set": {"A": "1"}}"#).await.ok();
    assert_eq!(cluster.env("controller").await["A"], "1");
}
