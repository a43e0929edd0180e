//! The forms of sleeping and autoscaling, and how a sleeping app is shown.

use controller_api::JobState;
use fixture::{On, eventually};
use serde_json::json;

use crate::browser::Site;

const PAGE: &str = "/apps/shop/scaling";

async fn start() -> Site {
    let site = Site::start().await;
    let port =
        json!({"port": 8080, "proto": "tcp", "service": {"name": "shop-web", "create": true}});
    let release = json!({"processes": {"web": {"args": ["web"], "ports": [port]}}});
    site.cluster.app_with("shop", release, json!({"web": 1})).await;
    site
}

#[tokio::test]
async fn deployers_change_each_part_of_a_scaling_policy() {
    let site = start().await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let post = async |action: &str, fields: &[(&str, &str)]| {
        let fields = [&[("_page", PAGE)], fields].concat();
        browser.post(&format!("{PAGE}/web/{action}"), &fields).await
    };
    let policy = async || site.cluster.get(PAGE).await.ok()["processes"][0]["policy"].clone();
    let range = |min, requests| [("min", min), ("max", "4"), ("requests", requests), ("cpu", "")];
    assert_eq!(post("sleep", &[("sleep_after", "90s")]).await.status, 303);
    assert_eq!(post("autoscale", &range("1", "50")).await.status, 303);
    let autoscale = json!({"min": 1, "max": 4, "requests": 50});
    let both = json!({"sleep_after": 90_000_000_000_u64, "autoscale": autoscale});
    assert_eq!(policy().await, both);

    for page in [
        post("sleep", &[("sleep_after", "soon")]).await,
        post("sleep", &[("sleep_after", "1s")]).await,
        post("sleep", &[("sleep_after", "90")]).await,
        post("sleep", &[("sleep_after", "1h30")]).await,
        post("autoscale", &range("1", "")).await,
        post("autoscale", &range("5", "50")).await,
    ] {
        assert!(
            page.body.contains(" data-open") && page.body.contains("role=\"alert\""),
            "{page:?}"
        );
    }
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    let page = viewer.get(PAGE).await.body;
    assert!(page.contains("After 1m30s") && page.contains("1 to 4 jobs, at 50"), "{page}");
    assert!(!page.contains("/scaling/web/"), "{page}");
    viewer.post(&format!("{PAGE}/web/sleep/off"), &[]).await;
    assert_eq!(policy().await, both);

    post("sleep/off", &[]).await;
    assert_eq!(policy().await, json!({ "autoscale": autoscale }));
    post("autoscale/off", &[]).await;
    assert!(policy().await.is_null());
}

#[tokio::test]
async fn a_sleeping_app_is_not_shown_as_down() {
    let site = start().await;
    let cluster = &site.cluster;
    cluster.kill_worker().await;
    cluster.put(&format!("{PAGE}/web"), r#"{"sleep_after": 900000000000}"#).await.ok();
    cluster
        .sql(
            "UPDATE scaling_policies SET sleeping = true; UPDATE jobs SET state = 'down'; \
             INSERT INTO scaling_decisions (app_id, type, from_count, to_count, reason) \
             SELECT app_id, type, 1, 0, 'no <b>requests' FROM scaling_policies",
        )
        .await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    for path in ["/", "/apps/shop", PAGE] {
        let page = browser.get(path).await.body;
        assert!(page.contains(">Sleeping<"), "{path}: {page}");
        for text in [">Down<", ">Stopped<", "Nothing is running", "with problems"] {
            assert!(!page.contains(text), "{path} shows {text}");
        }
    }
    let page = browser.get(PAGE).await.body;
    assert!(page.contains("web is going to sleep: no &#60;b&#62;requests"), "{page}");
}

#[tokio::test]
async fn restart_wakes_a_sleeping_app() {
    let site = start().await;
    let cluster = &site.cluster;
    let is_up = async || {
        let jobs = cluster.api().jobs("shop").await.unwrap();
        jobs.iter().any(|job| job.state == Some(JobState::Up))
    };
    cluster.put(&format!("{PAGE}/web"), r#"{"sleep_after": 900000000000}"#).await.ok();
    cluster.sql("UPDATE scaling_policies SET sleeping = true").await;
    eventually("the job has stopped", async || !is_up().await).await;

    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let action = "/apps/shop/processes/web/restart";
    assert!(browser.get("/apps/shop").await.body.contains(action));
    let done = browser.post(action, &[]).await;
    assert!(done.notice.contains("web was sleeping, and is waking up"), "{done:?}");
    cluster.settle("shop").await;
    eventually("a new job is up", async || is_up().await).await;
    let page = browser.get("/apps/shop").await.body;
    assert!(page.contains("web is waking up: the app is being restarted"), "{page}");
}
