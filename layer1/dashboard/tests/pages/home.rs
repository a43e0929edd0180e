//! The home page, with few apps and with many.

use fixture::{FakeBuilder, On};
use serde_json::json;

use crate::browser::{Browser, Site};

/// Creates the app `blog` and the project `shop` with two services, and records a backup. Returns the cluster admin `root`.
pub(crate) async fn add_three_apps(site: &Site) -> Browser {
    let (cluster, _builder) = (&site.cluster, FakeBuilder::start(&site.cluster).await);
    let admin = site.login("root", "cluster-admin", On::Cluster).await;
    let web = json!({"args": ["serve"], "volumes": [{"path": "/data"}]});
    cluster.app_with("blog", json!({"processes": {"web": web}}), json!({"web": 1})).await;
    for version in [1, 2] {
        let file = format!(
            "services:\n  web:\n    image: shop:{version}\n    ports: ['80:80']\n  mail:\n    image: mail:1\n"
        );
        let form = if version == 1 { "/new/compose" } else { "/projects/shop/update" };
        let fields = [("_page", form), ("name", "shop"), ("compose", file.as_str())];
        crate::projects::deploy(site, &admin, form, &fields).await;
    }
    let backup = json!({"id": "1", "status": "complete", "created_at": "2020-01-01T03:00:00Z"});
    let columns = "events (object_type, object_id, op, data)";
    cluster
        .sql(&format!("INSERT INTO {columns} VALUES ('cluster_backup', '1', 'update', '{backup}')"))
        .await;
    admin
}

/// Adds the apps `app-100` to `app-196`. The first 15 are the group `office`, and the builds of the last 7 have failed.
pub(crate) async fn add_97_apps(site: &Site) {
    let cluster = &site.cluster;
    let apps = "INSERT INTO apps (name, strategy, deploy_timeout) \
         SELECT 'app-' || n, 'all-at-once', 120 FROM generate_series(100, 196) AS n; \
         INSERT INTO builds (app_id, key_app_id, number, state, kind, source, requester, error, finished_at) \
         SELECT id, id, 1, 'failed', 'image', 'nginx', '{}', 'no image', now() FROM apps WHERE name LIKE 'app-19_'";
    cluster.sql(apps).await;
    cluster.post("/groups", r#"{"name": "office"}"#).await.ok();
    for number in 100..115 {
        cluster.put(&format!("/apps/app-{number}/group"), r#"{"group": "office"}"#).await.ok();
    }
}

#[tokio::test]
async fn apps_are_listed_by_project_and_group_with_the_troubled_first() {
    let site = Site::start().await;
    let admin = add_three_apps(&site).await;
    let rows = async |browser: &Browser, path: &str| {
        let mut ids = browser.get(path).await.attributes("id");
        ids.retain(|id| ["app-", "project-", "group-"].iter().any(|kind| id.starts_with(kind)));
        ids
    };
    assert_eq!(rows(&admin, "/").await, ["app-blog", "project-shop"]);
    assert_eq!(rows(&admin, "/?search=mail").await, ["app-shop-mail"]);
    let page = admin.get("/").await.body;
    let (member, backup) = (r#"<a href="/apps/shop-mail">mail</a>"#, "2020-01-01T03:00:00Z");
    for text in [member, "Hosts up", backup, "Recent deployments", "/apps/shop-web/deployments"] {
        assert!(page.contains(text), "{text}: {page}");
    }

    assert!(page.contains("The last backup is more than a week old"), "{page}");

    add_97_apps(&site).await;
    let viewer = site.login("ada", "viewer", On::Team("default")).await;
    let (first, second) = (rows(&viewer, "/").await, rows(&viewer, "/?offset=50").await);
    assert_eq!((first.len(), first[0].as_str(), second.len()), (50, "app-app-190", 35));
    assert_eq!(second[32..], ["app-blog", "group-office", "project-shop"]);
    let page = viewer.get("/").await.body;
    assert!(page.contains("Build 1 failed") && page.contains("and 2 more, at the top"), "{page}");
    assert!(page.contains(">Deployment failed<") && !page.contains(">Down<"), "{page}");
    assert!(!page.contains("/cluster/") && page.len() < 80_000, "{} bytes", page.len());
}
