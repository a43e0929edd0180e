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
    assert!(page.contains(">6 managed variables<"), "{page}");
    assert_eq!(page.matches(">Reference<").count(), 1, "{page}");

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
    let preview = browser.get("/apps/shop/deployments/rollback/v1").await.body;
    assert!(preview.contains("<dt>Kept</dt><dd><code class=\"wrap\">DATABASE_URL, "), "{preview}");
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
    let history = browser.get("/apps/shop/deployments").await.body;
    assert!(history.contains(">v3</span> Rollback from v2 to v1<"), "{history}");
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
    assert_eq!(worker["volumes"], json!([{"path": "/data", "name": "worker:/data"}]));

    let done = browser
        .post("/apps/shop/data/volumes/worker%3A%2Fdata/remove", &[("confirm", "shop")])
        .await;
    assert_eq!(done.notice, "The volume worker:/data was removed.", "{done:?}");
    assert_eq!(site.cluster.release("shop").await["processes"]["worker"].get("volumes"), None);

    // While its files are kept, the preview of a rollback explains why the controller refuses it.
    let (id, release) =
        ("0f000000-0000-4000-8000-000000000001", site.cluster.release("shop").await);
    let volume = json!({
        "id": id, "host_id": "host0", "type": "data", "state": "created", "app": release["app_id"],
        "release": release["id"], "job_type": "worker", "path": "/data",
    });
    site.cluster.put(&format!("/volumes/{id}"), &volume.to_string()).await.ok();
    site.cluster.api().remove_volumes("shop", "worker", "/data").await.unwrap();
    let page = browser.get("/apps/shop/deployments/rollback/v4").await;
    assert!(page.status == 200 && page.body.contains("volume restore worker:/data"), "{page:?}");
}

#[tokio::test]
async fn restarts_of_unhealthy_jobs_are_set() {
    let (site, browser) = shop().await;
    let check = json!({"set": {"check": {"command": ["up"]}}});
    site.cluster.patch("/apps/shop/processes/worker/run", &check.to_string()).await.ok();
    site.cluster.settle("shop").await;
    let action = "/apps/shop/processes/worker/restart-after";
    for (seconds, want) in [("3601", 60), ("90", 90)] {
        browser.post(action, &[("seconds", seconds)]).await;
        site.cluster.settle("shop").await;
        let page = browser.get("/apps/shop/settings").await.body;
        let text = format!("failing the health check for {want} s");
        assert!(page.contains(&text) && page.contains(action), "{page}");
    }
}

#[tokio::test]
async fn the_review_shows_values_and_fixes_pasted_ones() {
    let (site, browser) = shop().await;
    let path = "/apps/shop/environment";
    let mut draft = browser.get(path).await.field("draft");
    for (action, field, value, shown) in [
        ("import", "file", "KEY=\"sk_123\\n\"\nURL=http://${FOO}/", "sk_123↵"),
        ("edit", "resume", "true", "ends with a line break"),
        ("edit", "trim", "name=KEY", "${FOO} is not expanded"),
        ("edit", "reference", "name=URL", "env set --reference"),
    ] {
        let fields = [("_page", path), ("draft", &draft), (field, value)];
        let page = browser.post(&format!("{path}/{action}"), &fields).await;
        assert!(page.body.contains(shown), "{shown}: {page:?}");
        draft = page.field("draft");
    }
    browser.post(&format!("{path}/deploy"), &[("draft", &draft)]).await;
    site.cluster.settle("shop").await;
    let env = site.cluster.env("shop").await;
    assert_eq!([&env["KEY"], &env["URL"]], ["sk_123", "http://bar/"]);

    let export = format!("{path}/export");
    let file = browser.post(&export, &[]).await.body;
    let exported = controller_api::env_file::parse(&file).unwrap();
    assert_eq!(exported, Vec::from_iter(env));
    assert!(browser.post(&export, &[("process", "web")]).await.body.contains("WEBVAR="));
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    assert_eq!(viewer.post(&export, &[]).await.status, 403);
}

#[tokio::test]
async fn a_build_variable_that_changed_after_the_build_offers_a_rebuild() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    let meta = json!({"git.commit": "3f2a1c9e", "git.url": "https://example.com/shop.git"});
    let release = json!({"meta": meta, "processes": {"web": {"args": ["web"]}}});
    cluster.app_with("shop", release, json!({"web": 1})).await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    for (change, is_offered) in [
        (json!({"set": {"API_URL": "a"}}), false),
        (json!({"set": {"VITE_API_URL": "a"}}), true),
        (json!({"set": {"API_URL": "b"}}), true),
        (json!({"unset": ["VITE_API_URL"]}), false),
    ] {
        cluster.patch("/apps/shop/env", &change.to_string()).await.ok();
        cluster.settle("shop").await;
        let page = browser.get("/apps/shop/environment").await.body;
        assert_eq!(page.contains("/deployments/rebuild"), is_offered, "{change}");
    }
}

#[tokio::test]
async fn write_only_and_shared_variables_are_set_and_never_shown() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    let browser = site.login("ada", "deployer", On::Team("default")).await;
    let (app, team) = ("/apps/shop/environment", "/teams/default");
    let shared = [("name", "TOKEN"), ("value", "SECRET"), ("write_only", "on")];
    let own = [("name", "KEY"), ("value", "SECRET")];
    for (path, action, fields, shown) in [
        (app, "write-only", &own[..], ">Write-only</span>"),
        (team, "variables", &shared[..], "/variables/TOKEN/delete"),
        (app, "shared", &shared[..1], ">Shared</span>"),
        (team, "variables", &shared[..2], "/apps/shop/environment/shared/deploy"),
        (app, "shared/deploy", &shared[..0], ">Shared</span>"),
    ] {
        let done = browser.post(&format!("{path}/{action}"), fields).await;
        assert!(done.status == 303 && !done.notice.is_empty(), "{action}: {done:?}");
        site.cluster.settle("shop").await;
        let page = browser.get(path).await.body;
        assert!(page.contains(shown) && !page.contains("SECRET"), "{action}: {page}");
        assert_eq!(
            page.matches("data-replace-value").count(),
            usize::from(path == app),
            "{action}"
        );
        let is_outdated = browser.get(app).await.body.contains("Shared variables are outdated");
        assert_eq!(is_outdated, shown.ends_with("/deploy"), "{action}");
    }
    let value = browser.get(&format!("{app}/value?name=TOKEN&process=")).await.body;
    assert!(value.starts_with("[write-only:"), "{value}");
    site.cluster.patch("/apps/shop/env", r#"{"unset": ["TOKEN"]}"#).await.ok();
    let done = browser.post(&format!("{team}/variables/TOKEN/delete"), &[]).await;
    assert_eq!(done.notice, "TOKEN was deleted.", "{done:?}");
}

#[tokio::test]
async fn any_variable_of_a_static_site_offers_a_rebuild() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    let image = cluster.get(&format!("/artifacts/{}", cluster.artifact().await)).await.ok();
    let slug = json!({"type": "flynn", "uri": "http://blobstore.discoverd/site.json",
        "manifest": image["manifest"], "layer_url_template": image["layer_url_template"],
        "meta": {"slugbuilder.static_types": "web"}});
    let slug = cluster.post("/artifacts", &slug.to_string()).await.field("id");
    let release = json!({"meta": {"git": "true", "git.commit": "3f2a1c9e"}, "artifacts": [slug],
        "processes": {"web": {"args": ["web"]}}});
    cluster.app_with("shop", release, json!({"web": 1})).await;
    cluster.patch("/apps/shop/env", r#"{"set": {"API_URL": "a"}}"#).await.ok();
    cluster.settle("shop").await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    assert!(browser.get("/apps/shop/environment").await.body.contains("/deployments/rebuild"));
}
