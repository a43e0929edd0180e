//! The notice about a kept build, and the buttons that deploy or build it again.

use controller_api::Release;
use fixture::{JobBehaviour, On};
use serde_json::json;

use crate::browser::Site;

#[tokio::test]
async fn a_kept_build_is_explained_and_deployed_again() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.post("/apps", r#"{"name": "shop"}"#).await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    assert!(!browser.get("/apps/shop/deployments").await.body.contains("/deployments/redeploy"));
    cluster.scheduler.set_rule(|release: &Release| match release.number {
        1 => JobBehaviour::Crash,
        _ => JobBehaviour::Work,
    });
    let meta = json!({"image": "nginx:1", "image.source": "nginx:1"});
    let build = json!({"build": {"artifact": cluster.artifact().await, "meta": meta}});
    cluster.post("/apps/shop/deploy-build", &build.to_string()).await;
    cluster.settle("shop").await;
    let page = browser.get("/apps/shop/deployments").await.body;
    assert!(page.contains("is kept") && page.contains("/deployments/redeploy"), "{page}");

    browser.post("/apps/shop/deployments/redeploy", &[]).await;
    cluster.settle("shop").await;
    assert_eq!(cluster.release("shop").await["meta"], meta);
    assert!(!browser.get("/apps/shop/deployments").await.body.contains("is kept"));
    browser.post("/apps/shop/deployments/rebuild", &[]).await;
    assert_eq!(cluster.api().builds("shop").await.unwrap()[0].source, "nginx:1");
}

#[tokio::test]
async fn deployers_clear_the_build_cache() {
    let site = Site::start().await;
    fixture::FakeBuilder::start(&site.cluster).await;
    site.cluster.app("shop").await;
    let action = "/apps/shop/settings/clear-cache";
    for (name, role, may) in [("ada", "deployer", true), ("bob", "viewer", false)] {
        let browser = site.login(name, role, On::App("shop")).await;
        assert_eq!(browser.get("/apps/shop/settings").await.body.contains(action), may);
        let page = browser.post(action, &[]).await;
        assert_eq!(page.notice.contains("no build cache"), may, "{page:?}");
    }
}

#[tokio::test]
async fn a_deployer_cancels_a_deployment() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.app("shop").await;
    cluster.scheduler.set_rule(|release: &Release| match release.number {
        1 => JobBehaviour::Work,
        _ => JobBehaviour::Hang,
    });
    let changed = cluster.patch("/apps/shop/env", r#"{"set": {"HANG": "1"}}"#).await.ok();
    let id = changed["deployment"]["id"].as_str().unwrap();
    let action = format!("/apps/shop/deployments/{id}/cancel");
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    assert!(!viewer.get("/apps/shop/deployments").await.body.contains(&action));
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    for path in ["/apps/shop", "/apps/shop/deployments", "/apps/shop/environment"] {
        assert!(browser.get(path).await.body.contains(&action), "{path}");
    }

    assert!(browser.post(&action, &[]).await.notice.contains("is canceled"));
    cluster.settle("shop").await;
    let page = browser.get("/apps/shop/deployments").await.body;
    assert!(page.contains("was canceled by ada") && !page.contains(&action), "{page}");
    assert!(!cluster.env("shop").await.contains_key("HANG"));
}

#[tokio::test]
async fn a_repeated_rollback_leaves_the_first_running() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.app("shop").await;
    cluster.patch("/apps/shop/env", r#"{"set": {"BAD": "1"}}"#).await.ok();
    cluster.settle("shop").await;
    cluster.kill_worker().await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let path = "/apps/shop/deployments/rollback/v1";
    let token = browser.get(path).await.field("preview");
    for expected in ["has started", "already in progress"] {
        let page = browser.post(path, &[("preview", &token)]).await;
        assert!(page.notice.contains(expected), "{page:?}");
    }
    assert_eq!(cluster.api().running_deployment("shop").await.unwrap().unwrap().cancellation, None);
}
