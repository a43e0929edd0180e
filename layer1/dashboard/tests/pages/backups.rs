//! The pages of backups and restores, with a fake bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::Query;
use axum::response::IntoResponse as _;
use controller_api::{BackupScheduleUpdate, BackupSettings};
use fixture::{On, eventually};
use http::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::json;
use sha2::{Digest as _, Sha512};

use crate::browser::Site;

const APP: &str = "postgres-backup";
const PAGE: &str = "/cluster/backups";
const FORM: &str = "/cluster/backups/schedule";
const SECRET: &str = "secret-of-the-bucket";

/// The bucket begins with these keys.
pub(crate) async fn start_bucket(site: &Site, keys: &[String]) -> String {
    let files = BTreeMap::from_iter(keys.iter().map(|key| (key.clone(), Bytes::from("x"))));
    let files = Arc::new(Mutex::new(files));
    type Parameters = Query<BTreeMap<String, String>>;
    let bucket = async move |method: Method, uri: Uri, Query(query): Parameters, body: Bytes| {
        let mut files = files.lock();
        let key = uri.path().splitn(3, '/').nth(2).unwrap_or_default();
        if key.is_empty() {
            let listed = files.keys().filter(|key| key.starts_with(&query["prefix"]));
            let object = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
            let objects = String::from_iter(listed.map(object));
            let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
            return format!(
                r#"<ListBucketResult xmlns="{namespace}">{objects}</ListBucketResult>"#
            )
            .into_response();
        }
        if method == Method::GET {
            let missing = (StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>");
            return files.get(key).cloned().ok_or(missing).into_response();
        }
        files.remove(key);
        files.extend((method == Method::PUT).then(|| (key.to_owned(), body)));
        [("etag", "1")].into_response()
    };
    let routes = Router::new().route("/{*name}", axum::routing::any(bucket));
    format!("http://{}", fixture::serve(&site.cluster.tasks, routes).await)
}

#[tokio::test]
async fn a_schedule_keeps_its_credentials_and_never_shows_them() {
    let site = Site::start().await;
    site.cluster.app("controller").await;
    let (admin, endpoint) =
        (site.login("root", "cluster-admin", On::Cluster).await, start_bucket(&site, &[]).await);
    let save = async |changes: &[(&str, &str)]| {
        let defaults = [
            ("_page", FORM),
            ("location", "s3://backups/flynn"),
            ("endpoint", &endpoint),
            ("key", ""),
            ("schedule", "@yearly"),
            ("timezone", "UTC"),
            ("keep", "14"),
        ];
        admin.post(FORM, &[changes, &defaults].concat()).await
    };
    assert!(save(&[]).await.body.contains("This field is required"));
    let refused = save(&[("encrypt_to", "AGE-SECRET-KEY-1QQQ"), ("secret", SECRET)]).await;
    assert!(refused.body.contains("Enter public keys"), "{refused:?}");
    assert!(!refused.body.contains("1QQQ") && !refused.body.contains(SECRET));
    let saved = save(&[("key", "id-of-the-key"), ("secret", SECRET)]).await;
    assert_eq!(saved.location, PAGE, "{saved:?}");
    assert!(site.cluster.api().backup_schedule().await.unwrap().settings.incremental);
    assert_eq!(save(&[("keep", "1")]).await.location, PAGE);
    assert!(save(&[("region", "elsewhere")]).await.body.contains("This field is required"));

    for (id, file) in [(1, "old.tar"), (2, "new.tar.age")] {
        let (id, location) = (format!("backup{id}"), format!("s3://backups/flynn/{file}"));
        let running = json!({"id": id, "status": "running"});
        let stored = json!({
            "id": id, "status": "complete", "size": 3 << 20, "location": location,
            "snapshots": ["the snapshot paused the app for 0.31 s"],
            "warnings": ["volume db of app shop: \"log\" changed while it was read: its copy may mix versions"],
        });
        for data in [running, stored] {
            let columns = "events (object_type, object_id, op, data)";
            let values = format!("('cluster_backup', '{id}', 'update', '{data}')");
            site.cluster.sql(&format!("INSERT INTO {columns} VALUES {values}")).await;
        }
    }
    let shown = admin.get(PAGE).await.body + &admin.get(FORM).await.body;
    assert!(shown.contains("paused the app for 0.31 s"), "{shown}");
    let restore = "flynn install --from-backup s3://backups/flynn/new.tar.age --identity KEY_FILE";
    assert!(shown.contains(&format!("env AWS_ENDPOINT_URL={endpoint} {restore}")), "{shown}");
    assert!(
        shown.contains(">Incomplete<") && shown.contains("db of app shop changed while it was")
    );
    assert!(shown.contains(">Expired<") && !shown.contains("--from-backup s3://backups/flynn/old"));
    assert!(
        !shown.contains(">Running<") && !shown.contains(SECRET) && !shown.contains("id-of-the-key")
    );

    assert_eq!(admin.post("/cluster/backups/drill", &[]).await.status, 303);
    assert!(admin.get(PAGE).await.body.contains("<strong>Drill</strong>"));
    let viewer = site.login("bob", "viewer", On::Team("default")).await;
    assert_eq!((viewer.get(PAGE).await.status, viewer.get(FORM).await.status), (403, 403));
    assert_eq!(admin.post(&format!("{FORM}/remove"), &[]).await.status, 303);
    assert!(admin.get(PAGE).await.body.contains("Set up scheduled backups"));
}

/// Waits for the latest setup of the continuous backup, and returns its page.
async fn await_setup(site: &Site) -> String {
    let api = site.cluster.api();
    let latest = async || api.any_operations(None).await.unwrap().remove(0);
    eventually("the setup has finished", async || latest().await.finished_at.is_some()).await;
    format!("/operations/{}", latest().await.id)
}

#[tokio::test]
async fn continuous_backup_is_turned_on_and_off() {
    let site = Site::start().await;
    site.cluster.add_backup_service().await;
    let admin = site.login("root", "cluster-admin", On::Cluster).await;
    let turn = async |state: &str, location: &str| {
        let fields = [
            ("_page", PAGE),
            ("location", location),
            ("key", "id"),
            ("secret", SECRET),
            ("days", "3"),
        ];
        admin.post(&format!("{PAGE}/continuous/{state}"), &fields).await
    };
    let jobs = async || site.cluster.api().app_status(APP).await.unwrap().jobs.desired;

    let failed = turn("on", "s3://denied").await.location;
    assert_eq!(await_setup(&site).await, failed);
    assert!(admin.get(&failed).await.body.contains("the storage returned 403"));
    assert!(admin.get(PAGE).await.attributes("href").contains(&failed));
    assert_eq!(jobs().await, 0);

    let complete = turn("on", "s3://wal").await.location;
    assert_eq!(await_setup(&site).await, complete);
    let stale = turn("on", "s3://other").await;
    assert!(stale.body.contains("already on"), "{}", stale.status);
    assert_eq!(site.cluster.env(APP).await["BACKUP_TO"], "s3://wal");
    assert_eq!(jobs().await, 1);
    assert!(!admin.get(PAGE).await.body.contains("latest change"));
    assert_eq!(turn("off", "").await.status, 303);
    assert_eq!(jobs().await, 0);
}

#[tokio::test]
async fn a_team_admin_finds_backups_and_starts_restores() {
    const NEW: &str = "/restores/new";
    let site = Site::start().await;
    let (cluster, form) = (&site.cluster, format!("{NEW}?kind=app&name=shop"));
    let id = hex::encode(Sha512::digest(cluster.app("controller").await));
    cluster.team_app("red", "shop").await;
    let admin = site.login("ada", "admin", On::Team("red")).await;
    assert!(admin.get("/apps/shop/data").await.attributes("href").contains(&form));
    assert!(admin.get(&form).await.body.contains("<h2>No backups</h2>"));

    let key = format!("flynn/flynn-backup-2020-01-01_030000-{}.tar", &id[..8]);
    let variables = json!({
        "AWS_ENDPOINT_URL": start_bucket(&site, &[key]).await,
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": SECRET,
    });
    let settings = BackupSettings {
        location: "s3://backups/flynn".to_owned(),
        schedule: "@yearly".to_owned(),
        ..BackupSettings::default()
    };
    let variables = serde_json::from_value(variables).unwrap();
    cluster
        .api()
        .set_backup_schedule(&BackupScheduleUpdate { settings, variables, identity: None })
        .await
        .unwrap();
    cluster.sql("UPDATE ownerships SET since = '2019-01-01'").await;
    let deleted = "'project', gen_random_uuid(), 'blog', 'red', '2019-01-01', '2021-01-01'";
    cluster.sql(&format!("INSERT INTO ownerships VALUES ({deleted})")).await;

    let project = format!("{NEW}?kind=project&name=blog");
    assert!(admin.get("/restores").await.attributes("href").contains(&project));
    let shown = admin.get(&project).await.body;
    assert!(shown.contains("2020-01-01 03:00:00 UTC, deleted since<"), "{shown}");
    // Earlier versions named a backup complete although a volume had changed while it was read.
    assert!(shown.contains(r#"name="allow_inconsistent""#), "{shown}");
    assert!(
        !shown.contains("replace=true") && admin.get(&form).await.body.contains("replace=true")
    );
    let other = site.login("bob", "admin", On::Team("blue")).await;
    assert!(other.get(&form).await.body.contains("<h2>No backups</h2>"));

    let page = format!("{form}&replace=true");
    let start = async |more: &[(&str, &str)]| {
        let from = ("from", "2020-01-01T03:00:00Z");
        let fields = [("_page", page.as_str()), ("kind", "app"), ("source", "shop"), from];
        admin.post(NEW, &[more, &fields].concat()).await
    };
    let unconfirmed = start(&[("replace", "on"), ("confirm", "shp")]).await;
    assert!(unconfirmed.body.contains("Type shop to confirm."), "{unconfirmed:?}");
    assert!(
        start(&[("only", "postgres"), ("domains", "on")]).await.body.contains("cannot be combined")
    );
    assert_eq!(cluster.api().restores().await.unwrap(), []);

    let started =
        start(&[("replace", "on"), ("confirm", "shop"), ("only", "postgres, web:/data")]).await;
    let restore = cluster.api().restores().await.unwrap().remove(0);
    assert_eq!(started.location, format!("/operations/{}", restore.id));
    assert!(restore.replace && restore.only == ["postgres", "web:/data"], "{restore:?}");
    for path in [started.location.as_str(), "/operations", &format!("/restores/{}", restore.id)] {
        assert!(admin.get(path).await.body.contains("postgres, web:/data of shop"), "{path}");
    }
    assert_eq!(other.get(&started.location).await.status, 404);

    let undo = format!("/restores/{}/undo", restore.id);
    assert!(!admin.get(&started.location).await.attributes("action").contains(&undo));
    cluster.kill_worker().await;
    let report = r#"{"status": "complete", "undoable_until": "2100-01-01T00:00:00Z"}"#;
    let progress = json!({"original": {"target": cluster.get("/apps/shop").await.field("id")}});
    cluster
        .sql(&format!(
            "UPDATE restores SET finished_at = now(), report = report || '{report}', progress = '{progress}'"
        ))
        .await;
    assert!(admin.get(&started.location).await.attributes("action").contains(&undo));
    let undone = admin.post(&undo, &[("_page", &started.location)]).await;
    let latest = cluster.api().restores().await.unwrap().remove(0);
    assert_eq!(undone.location, format!("/operations/{}", latest.id));
    assert_eq!(latest.undoes, Some(restore.id));
}

#[tokio::test]
async fn the_forms_generate_a_key_and_show_it_once() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.app("controller").await;
    cluster.add_backup_service().await;
    cluster.patch(&format!("/apps/{APP}/env"), r#"{"set": {"BACKUP_KEYS": "earlier"}}"#).await.ok();
    let admin = site.login("root", "cluster-admin", On::Cluster).await;
    let endpoint = start_bucket(&site, &[]).await;
    let generate = async |page: &str, action: &str| {
        let fields = [
            ("_page", page),
            ("location", "s3://backups/flynn"),
            ("endpoint", endpoint.as_str()),
            ("key", "id"),
            ("secret", SECRET),
            ("schedule", "@yearly"),
            ("timezone", "Europe/Berlin"),
            ("keep", "14"),
            ("days", "3"),
            ("generate_key", "on"),
        ];
        let body = admin.post(action, &fields).await.body;
        let (_, dialog) = body.split_once("data-secret").unwrap_or_else(|| panic!("{body}"));
        dialog.split_once("<code>").unwrap().1.split('<').next().unwrap().to_owned()
    };
    let private = generate(FORM, FORM).await;
    let public = private.parse::<kit_backup::age::Identity>().unwrap().recipient();
    let settings = cluster.api().backup_schedule().await.unwrap().settings;
    assert_eq!(settings.encrypt_to, [public.to_string()]);
    let form = admin.get(FORM).await.body;
    assert!(form.contains(r#"data-stored="true"><option value="Europe/Berlin">"#), "{form}");
    assert!(!form.contains(&private));

    let private = generate(PAGE, "/cluster/backups/continuous/on").await;
    await_setup(&site).await;
    assert_eq!(cluster.env(APP).await["BACKUP_KEYS"], format!("{private} earlier"));
}
