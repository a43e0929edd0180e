//! Variables that refer to others.

use controller_api::{Promotion, PromotionEvent};
use fixture::{On, TestCluster};
use serde_json::{Value, json};

use super::{assert_refused, change, change_as_old_client, deploy, patch};

/// `shop`, in whose release v2 `URL` and the worker's `COPY` refer to `FOO`.
async fn shop() -> TestCluster {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let body = json!({
        "set": {"LITERAL": "${FOO}"},
        "references": {"URL": "jdbc://SECRET@${FOO}/db"},
        "processes": {"worker": {"references": {"COPY": "${URL}"}}},
    });
    change(&cluster, body).await;
    cluster
}

async fn assert_follows(cluster: &TestCluster, value: &str) {
    let (release, url) = (cluster.release("shop").await, format!("jdbc://SECRET@{value}/db"));
    assert_eq!(release["env"], json!({"FOO": value, "LITERAL": "${FOO}", "URL": url}));
    assert_eq!(release["processes"]["worker"]["env"]["COPY"], url);
}

#[tokio::test]
async fn references_follow_every_kind_of_change() {
    let cluster = shop().await;
    assert_follows(&cluster, "bar").await;
    change(&cluster, json!({"set": {"FOO": "patched"}})).await;
    assert_follows(&cluster, "patched").await;
    change_as_old_client(&cluster, |release| release["env"]["FOO"] = json!("old")).await.ok();
    assert_follows(&cluster, "old").await;
    // An old client's rotation replaces the password in all values itself.
    let rotate = |release: &mut Value| {
        release["env"] = release["env"].to_string().replace("old", "new").parse().unwrap();
    };
    change_as_old_client(&cluster, rotate).await.ok();
    assert_follows(&cluster, "new").await;
    deploy(&cluster, "v2").await;
    assert_follows(&cluster, "bar").await;

    cluster.app("staging").await;
    let promotion = Promotion { from: "staging".to_owned(), release: String::new() };
    let mut events = cluster.api().promote("shop", &promotion).await.unwrap();
    while !matches!(events.next_json().await.unwrap().unwrap(), PromotionEvent::Deployment(_)) {}
    cluster.settle("shop").await;
    change(&cluster, json!({"set": {"FOO": "promoted"}})).await;
    assert_follows(&cluster, "promoted").await;

    let mut imported = cluster.release("shop").await;
    imported["app_id"] = cluster.post("/apps", r#"{"name":"copy"}"#).await.field("id").into();
    (imported["id"], imported["env"]["FOO"]) = (json!(""), json!("imported"));
    imported["processes"].as_object_mut().unwrap().retain(|name, _| name == "worker");
    let imported = cluster.post("/releases", &imported.to_string()).await.ok();
    assert_eq!(imported["processes"]["worker"]["env"]["COPY"], "jdbc://SECRET@imported/db");
}

#[tokio::test]
async fn a_reference_ends_when_its_variable_is_overwritten_or_unset() {
    let cluster = shop().await;
    let response = change(&cluster, json!({"set": {"URL": "fixed"}})).await;
    assert_eq!(response["warnings"], json!(["URL was a reference, and now has a fixed value"]));
    change(&cluster, json!({"processes": {"worker": {"unset": ["COPY"]}}})).await;
    assert_eq!(cluster.release("shop").await["meta"], Value::Null);

    deploy(&cluster, "v2").await;
    change_as_old_client(&cluster, |release| release["env"]["URL"] = json!("own")).await.ok();
    change(&cluster, json!({"unset": ["FOO"]})).await;
    let release = cluster.release("shop").await;
    assert_eq!(release["env"]["URL"], "own");
    assert_eq!(release["processes"]["worker"]["env"]["COPY"], "own");
}

#[tokio::test]
async fn broken_references_are_refused_and_viewers_see_none() {
    let cluster = shop().await;
    let missing = "URL refers to FOO, which is not set";
    assert_refused(&patch(&cluster, "/env", json!({"unset": ["FOO"]})).await, 400, missing);
    let unset = |release: &mut Value| drop(release["env"].as_object_mut().unwrap().remove("FOO"));
    assert_refused(&change_as_old_client(&cluster, unset).await, 400, missing);
    let cycle = patch(&cluster, "/env", json!({"references": {"FOO": "${URL}"}})).await;
    assert_refused(&cycle, 400, "references form a cycle: FOO -> URL -> FOO");

    let viewer = cluster.user("vic", "viewer", On::App("shop")).await;
    for path in ["/apps/shop/release", "/apps/shop/releases", "/events"] {
        let body = viewer.get(path).await.ok().to_string();
        assert!(
            body.contains("LITERAL") && !body.contains("SECRET") && !body.contains("${"),
            "{body}"
        );
    }
}
