//! The pages that change variables, limits and volumes, and that roll back.

use fixture::On;
use serde_json::json;

use crate::browser::{Browser, Site};

/// `shop` without a database in v1, and with one and a reference in v2.
async fn shop() -> (Site, Browser) {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.app("shop").await;
    let resource =
        cluster.post("/providers/postgres/resources", r#"{"apps": ["shop"]}"#).await.ok();
    let change = json!({"set": resource["env"], "references": {"DB_HOST": "${PGHOST}"}});
    cluster.patch("/apps/shop/env", &change.to_string()).await.ok();
    cluster.settle("shop").await;
    let browser = site.login("ada", "admin", On::App("shop")).await;
    (site, browser)
}

#[tokio::test]
async fn a_pasted_file_that_replaces_a_managed_variable_is_warned_about() {
    let (site, browser) = shop().await;
    let page = browser.get("/apps/shop/environment").await.body;
    assert_eq!([">Managed<", ">Reference<"].map(|tag| page.matches(tag).count()), [6, 1], "{page}");

    let base = site.cluster.release("shop").await["id"].take();
    let draft = json!({"base": base, "edits": []}).to_string();
    let pasted = [
        ("_page", "/apps/shop/environment"),
        ("draft", &draft),
        ("file", "DATABASE_URL=postgres://localhost:5432/dev"),
    ];
    let warning = "DATABASE_URL is managed by an attached database";
    let review = browser.post("/apps/shop/environment/import", &pasted).await;
    assert!(review.body.contains(warning), "{review:?}");

    let edits =
        json!([[{"name": "DATABASE_URL"}, "dev"], [{"name": "WEBVAR", "process": "web"}, null]]);
    let draft = json!({"base": base, "edits": edits}).to_string();
    let done = browser.post("/apps/shop/environment/deploy", &[("draft", &draft)]).await;
    assert!(done.notice.contains("v3 has started") && done.notice.contains(warning), "{done:?}");
    site.cluster.settle("shop").await;
    let release = site.cluster.release("shop").await;
    assert_eq!(
        (&release["env"]["DATABASE_URL"], release["processes"]["web"].get("env")),
        (&json!("dev"), None)
    );
}

#[tokio::test]
async fn a_rollback_says_that_it_keeps_the_variables_of_databases() {
    let (site, browser) = shop().await;
    let before = site.cluster.release("shop").await;
    let path = format!("/apps/shop/releases/v1/replace/{}", before["id"].as_str().unwrap());
    let done = browser.post(&path, &[]).await;
    assert!(
        done.notice.contains("v3 is v1 with the current database variables: DATABASE_URL, "),
        "{done:?}"
    );
    site.cluster.settle("shop").await;
    assert_eq!(
        site.cluster.release("shop").await["env"]["DATABASE_URL"],
        before["env"]["DATABASE_URL"]
    );
    let dialogs = browser.get("/apps/shop/deployments").await.body;
    assert!(dialogs.contains("keep their current values"), "{dialogs}");
}

#[tokio::test]
async fn limits_and_volumes_are_deployed() {
    let (site, browser) = shop().await;
    let limits = "/apps/shop/processes/worker/limits";
    let done = browser.post(limits, &[("memory", "512MB")]).await;
    assert_eq!(done.notice, "The deployment of v3 has started.", "{done:?}");
    // It waits for the deployment above.
    let done =
        browser.post("/apps/shop/data/volumes", &[("type", "worker"), ("path", "/data")]).await;
    assert_eq!(done.notice, "The volume worker:/data was added.", "{done:?}");
    let done = browser.post(limits, &[("memory", "512MB")]).await;
    assert_eq!(done.notice, "Nothing differs from the current release.");
    let worker = &site.cluster.release("shop").await["processes"]["worker"];
    assert_eq!(worker["resources"]["memory"]["limit"], 1 << 29);
    assert_eq!(worker["volumes"], json!([{"path": "/data"}]));

    let done = browser
        .post("/apps/shop/data/volumes/worker%3A%2Fdata/remove", &[("confirm", "shop")])
        .await;
    assert_eq!(done.notice, "The volume worker:/data was removed.", "{done:?}");
    assert_eq!(site.cluster.release("shop").await["processes"]["worker"].get("volumes"), None);
}
