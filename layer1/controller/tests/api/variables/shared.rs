//! The variables of a team, and the apps that refer to them.

use fixture::{On, TestCluster};
use http::Method;
use serde_json::{Value, json};

use super::write_only::{scheduled, shop};
use super::{assert_refused, change, change_as_old_client, deploy, patch};

const TEAM: &str = "/teams/default/env";

async fn set(cluster: &TestCluster, body: Value) -> Value {
    cluster.patch(TEAM, &body.to_string()).await.ok()
}

/// The variables of `shop` that refer to shared ones, and whether each is outdated.
async fn uses(cluster: &TestCluster) -> Value {
    let uses = cluster.api().shared_env_uses("shop").await.unwrap();
    Value::Object(uses.into_iter().map(|it| (it.name, json!(it.outdated))).collect())
}

#[tokio::test]
async fn apps_are_outdated_until_they_deploy_a_shared_value() {
    let cluster = shop().await;
    set(&cluster, json!({"set": {"HOST": "h1"}, "write_only": {"TOKEN": "SECRET-t1"}})).await;
    let refer = json!({"shared": {"MAIL": "HOST", "KEY": "TOKEN"}});
    change(&cluster, refer.clone()).await;
    assert_eq!(uses(&cluster).await, json!({"KEY": false, "MAIL": false}));

    let listed = set(&cluster, json!({"set": {"HOST": "h2", "TOKEN": "SECRET-t2"}})).await;
    let stale = json!([{"app": "shop", "name": "MAIL", "shared": "HOST", "outdated": true}]);
    assert_eq!((&listed[0]["value"], &listed[0]["uses"]), (&json!("h2"), &stale));
    assert_eq!(uses(&cluster).await, json!({"KEY": true, "MAIL": true}));
    assert_eq!(scheduled(&cluster).await["env"]["URL"], "https://SECRET-t1@bank");
    change(&cluster, refer).await;
    assert_eq!(uses(&cluster).await, json!({"KEY": false, "MAIL": false}));
    assert_eq!(scheduled(&cluster).await["env"]["URL"], "https://SECRET-t2@bank");
    for path in [TEAM, "/apps/shop/releases", "/events", "/audit"] {
        assert!(!cluster.get(path).await.ok().to_string().contains("SECRET"), "{path}");
    }
    assert!(!listed.to_string().contains("SECRET"), "{listed}");

    assert_eq!(deploy(&cluster, "v3").await["env"]["MAIL"], "h1");
    assert_eq!(uses(&cluster).await, json!({"KEY": true, "MAIL": true}));

    let unset = json!({"unset": ["HOST", "TOKEN"]});
    assert_refused(&cluster.patch(TEAM, &unset.to_string()).await, 409, "unset MAIL of shop");
    cluster.team("red").await;
    let moved = cluster.put("/apps/shop/team", r#"{"team": "red"}"#).await;
    assert_refused(&moved, 409, "env unset KEY MAIL");
    let response = change(&cluster, json!({"set": {"KEY": "SECRET-own"}})).await;
    assert_eq!(response["warnings"], json!(["KEY no longer refers to the shared variable TOKEN"]));
    change_as_old_client(&cluster, |release| release["env"]["MAIL"] = json!("own")).await.ok();
    assert_eq!(set(&cluster, unset).await, json!([]));
    cluster.settle("shop").await;
    cluster.put("/apps/shop/team", r#"{"team": "red"}"#).await.ok();
    cluster.settle("shop").await;
    assert_eq!(scheduled(&cluster).await["env"]["KEY"], "SECRET-own");

    cluster.team("blue").await;
    cluster.patch("/teams/blue/env", r#"{"set": {"HOST": "blue"}}"#).await.ok();
    assert_refused(&cluster.delete("/teams/blue").await, 409, "still has shared variables");
    let foreign = patch(&cluster, "/env", json!({"shared": {"A": "HOST"}})).await;
    assert_refused(&foreign, 400, "team \"red\" has no shared variable HOST");
}

#[tokio::test]
async fn a_role_on_an_app_gives_only_the_shared_variables_that_it_has() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    set(&cluster, json!({"set": {"GIVEN": "g1", "OTHER": "SECRET"}})).await;
    change(&cluster, json!({"shared": {"GIVEN": "GIVEN"}})).await;
    set(&cluster, json!({"set": {"GIVEN": "g2"}})).await;
    let user = cluster.user("ada", "admin", On::App("shop")).await;
    let refer = async |shared: &str| {
        let body = json!({"shared": {"GIVEN": shared}}).to_string();
        user.send(Method::PATCH, "/apps/shop/env", &body).await
    };
    for shared in ["OTHER", "MISSING"] {
        assert_refused(&refer(shared).await, 403, "a role on the app is not enough");
    }
    assert_eq!(user.get(TEAM).await.status, 404);
    refer("GIVEN").await.ok();
    cluster.settle("shop").await;
    assert_eq!(cluster.env("shop").await["GIVEN"], "g2");

    // A rollback restores the value, but not the right to later ones.
    change(&cluster, json!({"unset": ["GIVEN"]})).await;
    assert_eq!(deploy(&cluster, "v2").await["env"]["GIVEN"], "g1");
    assert_refused(&refer("GIVEN").await, 403, "a role on the app is not enough");

    let viewer = cluster.user("vic", "viewer", On::Team("default")).await;
    let listed = viewer.get(TEAM).await.ok().to_string();
    assert!(listed.contains("OTHER") && !listed.contains("SECRET"), "{listed}");
    let many: serde_json::Map<_, _> = (0..199).map(|at| (format!("V{at}"), json!("x"))).collect();
    let many = cluster.patch(TEAM, &json!({"set": many}).to_string()).await;
    assert_refused(&many, 400, "at most 200 shared variables");
}
