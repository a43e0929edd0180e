//! The actions of the Data page that start an operation.

use controller_api::{OperationKind, OperationRequest};
use fixture::{Call, On, eventually};
use kit_http::ApiError;

use crate::browser::Site;

#[tokio::test]
async fn a_database_is_added_rotated_and_removed() {
    let site = Site::start().await;
    let (cluster, postgres) = (&site.cluster, site.cluster.provider("postgres"));
    cluster.app("shop").await;
    let browser = site.login("ada", "admin", On::App("shop")).await;
    let add =
        async || browser.post("/apps/shop/data/providers/postgres", &[("name", "books")]).await;
    assert!(add().await.notice.ends_with("PostgreSQL was added. Its URL is in BOOKS_URL."));
    let refused = add().await;
    assert!(refused.body.contains("already has BOOKS_URL"), "{refused:?}");

    let first = cluster.env("shop").await["BOOKS_URL"].clone();
    let id = cluster.api().app_resources("shop").await.unwrap().remove(0).id.unwrap();
    let path = format!("/apps/shop/data/databases/{id}");
    postgres.fail_next(Call::Rotate, ApiError::conflict("a restore is running"));
    let refused = browser.post(&format!("{path}/rotate"), &[]).await;
    let failed = browser.get(&refused.location).await;
    assert!(failed.body.contains(r#""cause">a restore is running<"#), "{failed:?}");
    cluster
        .app_with("reports", serde_json::json!({"env": {"DB": first}}), serde_json::json!({}))
        .await;
    cluster.grant("ada@example.com", "deployer", On::App("reports")).await;
    let page = browser.get(&format!("{path}/rotate")).await;
    assert!(page.body.contains("Update app reports of team default (variable DB)"), "{page:?}");
    let rotated = browser.post(&format!("{path}/rotate"), &[("update-app-reports", "on")]).await;
    assert_eq!(rotated.status, 303, "{rotated:?}");
    assert!(postgres.connect(&cluster.env("reports").await["DB"]).is_some());
    assert!(postgres.connect(&first).is_none());
    assert!(postgres.connect(&cluster.env("shop").await["BOOKS_URL"]).is_some());

    let removed = browser.post(&format!("{path}/remove"), &[("confirm", "shop")]).await;
    assert_eq!(removed.location, "/apps/shop/data", "{removed:?}");
    assert!(!cluster.env("shop").await.contains_key("BOOKS_URL"));
    assert!(postgres.databases()[0].removed_at.is_some());
}

#[tokio::test]
async fn the_database_of_another_app_is_attached_and_forked() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    for app in ["shop", "staging"] {
        cluster.app(app).await;
    }
    let browser = site.login("ada", "admin", On::Team("default")).await;
    browser.post("/apps/shop/data/providers/postgres", &[]).await;
    let original = cluster.env("shop").await["DATABASE_URL"].clone();
    let actions = browser.get("/apps/staging/data/existing?from=shop").await.attributes("action");
    for (action, name) in [("/attach", "shared"), ("/fork", "")] {
        let path = actions.iter().find(|path| path.ends_with(action)).unwrap();
        let done = browser.post(path, &[("name", name)]).await;
        assert_eq!(done.location, "/apps/staging/data", "{done:?}");
    }
    let env = cluster.env("staging").await;
    assert_eq!(env["SHARED_URL"], original);
    assert_ne!(env["DATABASE_URL"], original);
    assert!(cluster.provider("postgres").connect(&env["DATABASE_URL"]).is_some());

    cluster.provider("postgres").omit("the index users_email");
    let fork = actions.iter().find(|path| path.ends_with("/fork")).unwrap();
    let refused = browser.post(fork, &[("name", "second")]).await;
    let page = browser.get(&refused.location).await;
    assert!(page.body.contains("Accept this risk"), "{page:?}");
    let accepted = browser.post("/apps/staging/consents", &[("risk", &page.field("risk"))]).await;
    assert_eq!(accepted.status, 303, "{accepted:?}");
    assert_eq!(browser.post(fork, &[("name", "second")]).await.location, "/apps/staging/data");
}

#[tokio::test]
async fn an_upload_stays_inside_its_volume() {
    let site = Site::start().await;
    let web = serde_json::json!({"args": ["web"], "volumes": [{"path": "/data"}]});
    let release = serde_json::json!({"processes": {"web": web}});
    site.cluster.app_with("shop", release, serde_json::json!({"web": 1})).await;
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let actions = browser.get("/apps/shop/data").await.attributes("action");
    let path = actions.iter().find(|path| path.ends_with("/upload")).unwrap();
    for (name, directory, job, want) in [
        ("a.txt", "/database", "web.1", "a directory below it"),
        ("a.txt", "/data/../etc", "web.1", "a directory below it"),
        ("../a.txt", "/data", "web.1", "Rename the file"),
        ("a.txt", "/data/images", "web.9", "has no running job"),
    ] {
        let fields =
            [("file_name", name), ("file_size", "0"), ("directory", directory), ("job", job)];
        let refused = browser.upload(path, &fields, "").await;
        assert!(refused.body.contains(want), "{refused:?}");
    }
}

#[tokio::test]
async fn a_deployer_sees_and_closes_sessions() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    let database = site.cluster.post("/providers/postgres/resources", r#"{"apps":["shop"]}"#).await;
    let path = format!("/apps/shop/data/databases/{}", database.field("id"));
    let browser = site.login("ada", "deployer", On::App("shop")).await;
    let page = browser.get(&format!("{path}/activity")).await;
    let password = &site.cluster.provider("postgres").databases()[0].password;
    assert!(page.body.contains("FROM orders") && page.body.contains("all teams share"), "{page:?}");
    assert!(!page.body.contains("'<b>") && !page.body.contains(password), "{page:?}");
    let closed = browser.post(&format!("{path}/sessions/7/close"), &[]).await;
    assert!(closed.notice.ends_with("Closed 1 session."), "{closed:?}");
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    assert_eq!(viewer.get(&format!("{path}/activity")).await.status, 403);
    assert_eq!(viewer.post(&format!("{path}/sessions/all/close"), &[]).await.status, 403);
}

#[tokio::test]
async fn a_running_operation_is_listed_and_an_admin_cancels_it() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    site.cluster.kill_worker().await;
    let request = OperationRequest::new(OperationKind::Add, "postgres");
    let id = site.cluster.api().start_operation("shop", &request).await.unwrap().id;
    let path = format!("/operations/{id}");
    let cancel = format!("{path}/cancel");

    let deployer = site.login("bob", "deployer", On::App("shop")).await;
    assert!(deployer.get("/operations").await.attributes("href").contains(&path));
    let shown = deployer.get(&path).await;
    assert!(shown.body.contains("add postgres") && !shown.attributes("action").contains(&cancel));
    assert_eq!(deployer.post(&cancel, &[]).await.status, 403);

    let admin = site.login("ada", "admin", On::App("shop")).await;
    assert!(admin.get(&path).await.attributes("action").contains(&cancel));
    assert_eq!(admin.post(&cancel, &[]).await.status, 303);
    assert!(admin.get(&path).await.body.contains("Canceling"));
    site.cluster.start_worker().await;
    let is_canceled = async || admin.get(&path).await.body.contains("canceled by ada@example.com");
    eventually("the page says who has canceled it", is_canceled).await;
}
