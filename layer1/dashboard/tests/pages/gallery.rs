//! Opens the pages of a small and of a large cluster. If `FLYNN_GALLERY` names a directory, Chromium saves them there.

use std::io::Write as _;

use controller_api::{BackupScheduleUpdate, BackupSettings};
use fixture::{Call, FakeBuilder, On, PASSWORD, eventually};
use serde_json::json;
use sha2::{Digest as _, Sha512};

use crate::browser::{Browser, Site, serve};
use crate::database_servers::{GB, Shop, register_replicas};
use crate::{backups, home, projects};

/// After a `#`, a page may name a button whose dialog is saved.
async fn visit(site: &Site, admin: &Browser, prefix: &str, pages: &[&str]) {
    const URL: &str = "http://dashboard.localhost";
    for target in pages {
        let (path, button) = target.split_once('#').unwrap_or((*target, ""));
        let page = admin.get(path).await;
        assert!(page.status == 200 && page.body.contains(button), "{target}: {page:?}");
    }
    let Ok(directory) = std::env::var("FLYNN_GALLERY") else { return };
    let modules = std::env::var_os("FLYNN_TEST_NODE_MODULES");
    let modules = modules.expect("set FLYNN_TEST_NODE_MODULES=$(script/fetch/browser-packages)");
    let addr = serve(&site.cluster, site.clients.path(), URL).await;
    let output = tokio::process::Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/browser/gallery.js"))
        .args([directory.as_str(), prefix])
        .args(pages)
        .env("NODE_PATH", modules)
        .envs([("DASHBOARD_URL", URL), ("EMAIL", "root@example.com"), ("PASSWORD", PASSWORD)])
        .env("DASHBOARD_ADDRESS", addr.to_string())
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let findings = format!("{directory}/findings.txt");
    let mut findings = std::fs::File::options().create(true).append(true).open(findings).unwrap();
    findings.write_all(&output.stdout).unwrap();
}

/// A schedule whose bucket has one backup, which contains all apps.
async fn schedule_backups(site: &Site) {
    let cluster = &site.cluster;
    let id = hex::encode(Sha512::digest(cluster.app("controller").await));
    let key = format!("flynn/flynn-backup-2020-01-01_030000-{}.tar", &id[..8]);
    let variables = json!({
        "AWS_ENDPOINT_URL": backups::start_bucket(site, &[key]).await,
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": "secret",
    });
    let (location, schedule) = ("s3://backups/flynn".to_owned(), "@yearly".to_owned());
    let settings = BackupSettings { location, schedule, ..BackupSettings::default() };
    let variables = serde_json::from_value(variables).unwrap();
    cluster
        .api()
        .set_backup_schedule(&BackupScheduleUpdate { settings, variables, identity: None })
        .await
        .unwrap();
    cluster.sql("UPDATE ownerships SET since = '2019-01-01'").await;
}

#[tokio::test]
async fn pages_render_with_three_apps_and_with_a_hundred() {
    let site = Site::start().await;
    let (cluster, api) = (&site.cluster, site.cluster.api());
    let admin = home::add_three_apps(&site).await;
    visit(&site, &admin, "3", &["/"]).await;

    admin.post("/apps/blog/data/providers/postgres", &[]).await;
    let file = [("path", "/etc/blog.conf"), ("content", "title = Notes\r\n")];
    admin.post("/apps/blog/files", &file).await;
    cluster.settle("blog").await;
    site.start_router().await;
    let route = api.app_routes("blog").await.unwrap().remove(0).id.unwrap();
    let limits = [("allow", "10.0.0.0/8, 192.0.2.7"), ("rate_limit", "100/m")];
    admin.post(&format!("/apps/blog/domains/{route}/restrict"), &limits).await;
    admin.post(&format!("/apps/blog/domains/{route}/users"), &[("user", "ann")]).await;
    let database = api.app_resources("blog").await.unwrap().remove(0).id.unwrap();
    let rotation = format!("/apps/blog/data/databases/{database}/rotate");
    schedule_backups(&site).await;
    let pages = [
        "/apps/blog",
        "/apps/blog#Restart",
        "/apps/blog/scaling",
        "/apps/blog/domains",
        "/apps/blog/domains#Limit clients",
        "/apps/blog/settings",
        "/apps/blog/files?edit=%2Fetc%2Fblog.conf",
        "/apps/blog/data",
        "/apps/blog/data#Upload a file",
        "/apps/shop-web/data/existing?from=blog",
        rotation.as_str(),
        "/projects/shop",
        "/projects/shop/logs",
        "/projects/shop/update",
        "/projects/shop/revisions/2",
        "/projects/shop/rollback/1",
        "/cluster/backups/schedule",
        "/operations",
        "/restores",
        "/restores/new?kind=app&name=blog",
    ];
    visit(&site, &admin, "3", &pages).await;

    home::add_97_apps(&site).await;
    visit(&site, &admin, "100", &["/", "/?offset=50"]).await;
}

#[tokio::test]
async fn the_pages_of_database_servers_render() {
    let shop = Shop::on_team_server().await;
    let Shop { site, database, server, .. } = &shop;
    let cluster = &site.cluster;
    let admin = site.login("root", "cluster-admin", On::Cluster).await;
    register_replicas(cluster, "postgres", &[true; 3]).await;
    register_replicas(cluster, &shop.name, &[true]).await;
    shop.remove_a_database("blog").await;
    cluster.team("research").await;
    let (other, _) = cluster.team_server("research", "17").await;
    register_replicas(cluster, &other, &[true, true, false]).await;
    shop.storage.add_volume(cluster, &other, 8 * GB).await;
    shop.storage.set_used(&other, GB / 4);
    let _builder = FakeBuilder::start(cluster).await;
    let form = "/new/templates/miniflux";
    let started = shop.admin.post(form, &[("_page", form), ("name", "news")]).await;
    projects::finished(site, &admin, &started.location).await;
    let pages = [
        "/".to_owned(),
        server.clone(),
        format!("{server}#Resize"),
        format!("{server}#Purge"),
        format!("{server}/settings"),
        "/databases/postgres".to_owned(),
        "/databases".to_owned(),
        "/apps/blog/data".to_owned(),
        database.clone(),
        format!("{database}#Move or upgrade"),
    ];
    visit(site, &admin, "servers", &pages.each_ref().map(String::as_str)).await;
    visit(site, &admin, "degraded", &[&format!("/databases/{other}")]).await;

    shop.provider.set_data(&shop.id, b"5 rows (checksum b)");
    let check = admin.post(&format!("{database}/undo"), &[]).await.location;
    projects::finished(site, &admin, &check).await;
    admin.post(&format!("{server}/growth"), &[("grow", "false")]).await;
    shop.storage.set_used(&shop.name, 3 * GB);
    visit(site, &admin, "nearly-full", &[server, database, &check]).await;

    let (_, target) = cluster.team_server("default", "18").await;
    let loading = target.pause_before(Call::Import);
    admin.post(&format!("{database}/move"), &[("version", "18")]).await;
    loading.reached().await;
    let has_progress = async || admin.get(database).await.body.contains("move-progress");
    eventually("the progress is shown", has_progress).await;
    visit(site, &admin, "moving", &[database]).await;
}
