//! The actions and the figures of an app's overview.

use axum::routing::get;
use axum::{Json, Router};
use fixture::On;
use serde_json::json;

use crate::browser::Site;

#[tokio::test]
async fn one_dialog_restarts_a_job_a_process_type_or_the_app() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let (page, action) = (browser.get("/apps/shop").await, "/apps/shop/processes/web/restart");
    let restarts = page.attributes("action").into_iter().filter(|it| it.ends_with("/restart"));
    assert_eq!(Vec::from_iter(restarts), [action]);
    for target in ["web.1", "web", ""] {
        assert!(page.body.contains(&format!(r#"<option value="{target}""#)), "{page:?}");
        let done = browser.post(action, &[("target", target)]).await;
        assert!(done.notice.starts_with("The restart has begun."), "{done:?}");
        site.cluster.settle("shop").await;
    }
    assert_ne!(browser.post(action, &[("target", "web.9")]).await.status, 303);
}

#[tokio::test]
async fn memory_leaves_out_builds_and_one_off_jobs() {
    let site = Site::start().await;
    let app = site.cluster.app("shop").await;
    let processes = [("web", 1_u64), ("slugbuilder", 4), ("run", 2)].map(|(name, gib)| {
        let job = json!({
            "id": format!("host0-{}", kit_ids::AppId::random()), "name": "", "host": "host0", "cpu_cores": 0.0,
            "memory_bytes": 1 << 20, "memory_limit_bytes": gib << 30,
        });
        json!({"app": app, "process_type": name, "cpu_seconds": 0.0, "restarts": 0, "oom_kills": 0, "jobs": [job]})
    });
    let current = Json(json!({"processes": processes}));
    let respond = move || std::future::ready(current.clone());
    site.start_aggregator(Router::new().route("/metrics/current", get(respond))).await;
    let page = site.login("ada", "viewer", On::App("shop")).await.get("/apps/shop").await.body;
    let limit = dashboard::internals::ui_chart::Unit::Bytes.format(f64::from(1 << 30));
    assert!(page.contains(&format!("<small>of {limit}</small>")), "{page}");
}
