//! Backups, against a fake host that plays the dump jobs and serves the files of volumes.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Path;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use controller_api::{BackupOutcome, ClusterBackup, SavedVolume};
use host_api::frame::{ClientFrame, Greeting, ServerFrame, Stream};
use http::header::ACCEPT;
use kit_backup::{Backup, database_entry};
use kit_http::{ApiError, Request, Upgraded, accept_upgrade};
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Mutex, mpsc};

use crate::engines::{add_provider, start_provider};
use crate::examples::demo;
use crate::hosts::discoverd_with;
use crate::support::{DEADLINE, Server, accepting, send};

const READABLE: &str = "0f0e0d0c-1111-4222-8333-000000000001";
const BUSY: &str = "0b000000-0000-4000-8000-0000000000b5";
const UNREADABLE: &str = "0f0e0d0c-1111-4222-8333-000000000002";

/// A controller with the system apps that a backup needs, and an app `demo`.
struct Platform {
    server: Server,
    tasks: Tasks,
    /// The frames that the dump of the database `locked` received.
    signals: mpsc::Receiver<ClientFrame>,
    directory: tempfile::TempDir,
}

impl Platform {
    async fn start(databases: &'static [&'static str], volumes: &[&str], idle: Duration) -> Self {
        let tasks = Tasks::root("cluster");
        let (signal, signals) = mpsc::channel(1);
        let addr = discoverd_with(&tasks, host(&tasks, databases, signal)).await;
        let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse(&addr)).unwrap();
        let server = Server::start_with(|config| {
            config.discoverd = Some(discoverd);
            config.dump_idle_timeout = idle;
        })
        .await;
        let (app, release) = demo(&server).await;
        let artifacts =
            server.get(&format!("/releases/{release}")).await.json()["artifacts"].take();
        for name in ["postgres", "controller", "blobstore"] {
            let body = json!({ "name": name, "meta": { "flynn-system-app": "true" } });
            let id = server.post("/apps", &body.to_string()).await.field("id");
            let body =
                json!({ "app_id": id, "artifacts": artifacts, "env": { "PGDATABASE": name } });
            let body =
                json!({ "id": server.post("/releases", &body.to_string()).await.field("id") });
            let current = server.put(&format!("/apps/{name}/release"), &body.to_string()).await;
            assert_eq!(current.status, 200, "{current:?}");
        }
        for id in volumes {
            let path = if *id == READABLE { "/good" } else { "/bad" };
            let body = json!({
                "id": id, "host_id": "host0", "type": "data", "state": "created",
                "app": app, "release": release, "job_type": "web", "path": path,
            });
            assert_eq!(server.put("/volumes/x", &body.to_string()).await.status, 200);
        }
        Self { server, tasks, signals, directory: tempfile::tempdir().unwrap() }
    }

    /// Returns the verified archive and the controller's report on it.
    async fn back_up(&self, path: &str) -> (Backup, ClusterBackup) {
        let response = self.server.http.send(accepting(path, "application/tar")).await.unwrap();
        let file = self.directory.path().join("backup.tar");
        std::fs::write(&file, response.bytes().await.unwrap()).unwrap();
        let report = send(&self.server.http, accepting("/backup", "application/json")).await;
        (Backup::open(&file).unwrap(), serde_json::from_value(report.json()).unwrap())
    }

    async fn stop(self) {
        self.server.stop().await;
        self.tasks.shutdown(DEADLINE).await;
    }
}

/// A backup runs one job at a time, so each attachment belongs to the next job that is added.
fn host(
    tasks: &Tasks,
    databases: &'static [&'static str],
    signal: mpsc::Sender<ClientFrame>,
) -> Router {
    let (added, jobs) = mpsc::channel::<host_api::Job>(1);
    let (tasks, jobs) = (tasks.clone(), Arc::new(Mutex::new(jobs)));
    let add = move |Json(job): Json<host_api::Job>| async move {
        added.send(job).await.unwrap();
        "{}"
    };
    let attach = move |mut request: axum::extract::Request| async move {
        let (response, upgrading) = accept_upgrade(&mut request, host_api::UPGRADE_PROTOCOL);
        axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap();
        tasks.spawn_until_stop("dump", async move {
            let mut connection = upgrading.connection().await.unwrap();
            connection.write_all(&[Greeting::Attached.byte()]).await.unwrap();
            let job = jobs.lock().await.recv().await.unwrap();
            dump(connection, &job.config.args, databases, &signal).await;
        });
        response
    };
    let files = |Path(id): Path<String>| async move {
        let mut warnings = host_api::WarningWriter::default();
        warnings.add("\"log\" changed", false);
        if id == BUSY {
            warnings.add(&format!("\"db\" {}", host_api::CHANGED_DURING_COPY), true);
        }
        let files = [b"files".to_vec(), warnings.finish()].concat();
        if id != UNREADABLE { Ok(files) } else { Err(ApiError::conflict("input/output error")) }
    };
    Router::new()
        .route("/attach", post(attach))
        .route("/host/jobs/{id}", put(add))
        .route("/storage/volumes/{id}/files", get(files))
}

/// Writes what the dump script would. The dump of the database `locked` hangs until it gets a frame.
async fn dump(
    mut connection: Upgraded,
    args: &[String],
    databases: &[&str],
    signal: &mpsc::Sender<ClientFrame>,
) {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let output = match args.as_slice() {
        [.., "database", "locked"] => {
            let mut frame = [0; 5];
            connection.read_exact(&mut frame).await.unwrap();
            let frame = ClientFrame::decode(&mut frame.as_slice().into()).unwrap().unwrap();
            connection.write_all(&ServerFrame::Exit(137).encode()).await.unwrap();
            return signal.send(frame).await.unwrap();
        }
        // It reports its start, and continues when the test closes the channel.
        [.., "database", "controller"] if databases.contains(&"paused") => {
            signal.send(ClientFrame::Signal(0)).await.unwrap();
            signal.closed().await;
            "dump".to_owned()
        }
        [.., "blobstore", "blobstore"] if databases.contains(&"in-bucket") => {
            format!("{:020}{}{:020}dumpblobs", 5 * 32, "ab".repeat(5 * 16), 4)
        }
        [.., "blobstore", "blobstore"] => format!("{:020}{:020}dumpblobs", 0, 4),
        [.., "list"] => {
            let entry = |name: &&str| json!({ "name": name, "owner": "user" });
            databases.iter().map(entry).collect::<Value>().to_string()
        }
        _ => "dump".to_owned(),
    };
    for frame in [ServerFrame::Data(Stream::Stdout, output.into()), ServerFrame::Exit(0)] {
        connection.write_all(&frame.encode()).await.unwrap();
    }
}

fn content(backup: &Backup, entry: &str) -> Option<String> {
    let mut bytes = Vec::new();
    backup.stream(entry).ok()?.read_to_end(&mut bytes).unwrap();
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// The listed volume with this id, and its files.
fn saved(backup: &Backup, id: &str) -> (SavedVolume, Option<String>) {
    let list: Vec<SavedVolume> =
        serde_json::from_slice(&backup.read(SavedVolume::LIST).unwrap()).unwrap();
    let volume = list.into_iter().find(|volume| volume.id() == id).unwrap();
    let files = content(backup, &volume.entry());
    (volume, files)
}

#[tokio::test]
async fn an_unreadable_volume_is_reported_as_missing_and_the_rest_is_saved() {
    let platform = Platform::start(&[], &[UNREADABLE, READABLE], DEADLINE).await;
    let (backup, report) = platform.back_up("/backup").await;
    let cause = "host host0: input/output error";
    let failure = format!("volume web:/bad of app demo is not in the backup: {cause}");
    assert_eq!((report.error, report.failed_databases), (failure.clone(), vec![failure]));
    let (bad, files) = saved(&backup, UNREADABLE);
    assert_eq!((bad.error.as_deref(), files), (Some(cause), None));
    let (good, files) = saved(&backup, READABLE);
    assert_eq!(report.warnings, [format!("{good}: \"log\" changed")]);
    assert_eq!((good.error, good.warnings.len()), (None, 1));
    assert!(files.unwrap().starts_with("files"));
    platform.stop().await;
}

#[tokio::test]
async fn a_volume_that_changed_is_saved_and_makes_the_backup_incomplete() {
    let platform = Platform::start(&[], &[BUSY, READABLE], DEADLINE).await;
    let (backup, report) = platform.back_up("/backup").await;
    let failure =
        "volume web:/bad of app demo changed while it was read, so its copy may be corrupt";
    assert_eq!(report.error, failure);
    assert_eq!(report.failed_databases, [failure]);
    let (busy, files) = saved(&backup, BUSY);
    assert!(!busy.is_consistent() && busy.error.is_none() && files.is_some(), "{busy:?}");
    assert!(saved(&backup, READABLE).0.is_consistent());
    // Version 0.4.0 recorded only the warnings.
    let old = ClusterBackup { error: String::new(), failed_databases: vec![], ..report.clone() };
    assert_eq!(old.with_inconsistent_volumes(), report);
    assert_eq!(report.clone().with_inconsistent_volumes(), report);
    platform.stop().await;
}

#[tokio::test]
async fn a_backup_has_the_master_keys_of_its_database() {
    let platform = Platform::start(&[], &[], DEADLINE).await;
    let (backup, _) = platform.back_up("/backup").await;
    let keys = host_api::MasterKeys::parse(&backup.read("master-keys.json").unwrap()).unwrap();
    assert!(keys.keys.contains(&fixture::master_key().to_text()));
    platform.stop().await;
}

#[tokio::test]
async fn a_shared_volume_is_saved_with_the_volumes_that_need_its_host() {
    let platform = Platform::start(&[], &[UNREADABLE, READABLE], DEADLINE).await;
    let change = r#"{"per_job": {"/bad": 0}, "share": {"/good": {"name": "data"}}}"#;
    platform.server.patch("/apps/demo/processes/web/volumes", change).await.ok();
    let (backup, _) = platform.back_up("/backup").await;
    let [(shared, files), (own, _)] = [READABLE, UNREADABLE].map(|id| saved(&backup, id));
    assert_eq!((shared.to_string().as_str(), files.is_some()), ("volume data of app demo", true));
    assert!(!shared.shared_in.is_empty() && shared.group() == own.group(), "{shared:?} {own:?}");
    platform.stop().await;
}

#[tokio::test]
async fn every_team_sees_the_download_of_a_backup_but_not_its_description() {
    let platform = Platform::start(&["shop"], &[], DEADLINE).await;
    let admin = platform.server.user("ann", "admin", fixture::On::Team("other")).await;
    platform.back_up("/backup").await;
    let lines = crate::audit::lines(&admin.api(), None).await;
    assert_eq!(lines, ["cluster key|GET /backup||succeeded"]);
    platform.stop().await;
}

#[tokio::test]
async fn a_backup_without_volumes_lists_them_and_reads_none() {
    let platform = Platform::start(&["shop"], &[UNREADABLE, READABLE], DEADLINE).await;
    let (backup, report) = platform.back_up("/backup?volumes=false").await;
    assert_eq!(report.status, Some(controller_api::BackupStatus::Complete));
    assert!(report.error.is_empty() && report.failed_databases.is_empty(), "{report:?}");
    for id in [UNREADABLE, READABLE] {
        let (volume, files) = saved(&backup, id);
        assert_eq!(volume.error.as_deref(), Some("the backup was made without volumes"));
        assert_eq!(files, None);
    }
    assert_eq!(content(&backup, &database_entry("shop")).as_deref(), Some("dump"));
    platform.stop().await;
}

#[tokio::test]
async fn a_stalled_dump_is_killed_and_the_other_databases_are_saved() {
    let mut platform = Platform::start(&["locked", "shop"], &[], Duration::from_secs(5)).await;
    let (backup, report) = platform.back_up("/backup").await;
    let [failure] = report.failed_databases.as_slice() else { panic!("{report:?}") };
    assert!(failure.contains("locked") && failure.contains("wrote nothing for 5 s"), "{failure}");
    let signal = tokio::time::timeout(DEADLINE, platform.signals.recv()).await.unwrap();
    assert_eq!(signal, Some(ClientFrame::Signal(9)));
    let databases = backup.databases().unwrap();
    let failed: Vec<_> =
        databases.iter().map(|it| (it.name.as_str(), it.error.is_some())).collect();
    assert_eq!(failed, [("locked", true), ("shop", false)]);
    assert_eq!(content(&backup, &database_entry("shop")).as_deref(), Some("dump"));
    platform.stop().await;
}

#[tokio::test]
async fn every_resource_is_saved_or_named_as_missing() {
    let platform = Platform::start(&[], &[], DEADLINE).await;
    let (server, url) = (&platform.server, start_provider(&platform.tasks, Arc::default()).await);
    let resources = add_provider(server, "fake", &url, &["good", "broken"]).await;
    add_provider(server, "old", &format!("{url}/original"), &["other"]).await;
    let (backup, report) = platform.back_up("/backup").await;
    let failure = "the database of app demo (fake) is not in the backup: a table is corrupt";
    assert_eq!(report.failed_databases, [failure]);
    let warning =
        "the data of provider old (1 resource(s)) is not in the backup: it does not support dumps";
    assert_eq!(report.warnings, ["the database of app demo (fake): a view is broken", warning]);
    let (good, broken): (Vec<_>, Vec<_>) =
        backup.resources().unwrap().into_iter().partition(|it| it.error.is_none());
    assert_eq!((good.len(), broken.len()), (1, 1));
    let mut dump = String::new();
    flate2::read::GzDecoder::new(backup.stream(&good[0].entry()).unwrap())
        .read_to_string(&mut dump)
        .unwrap();
    assert_eq!(dump, "secret");
    for (resource, saved_at) in resources.iter().zip([report.created_at, None]) {
        let usage = server.api().resource_usage("fake", resource.id.as_ref().unwrap()).await;
        assert_eq!(usage.unwrap().backed_up_at, saved_at);
    }
    // A provider that was in a backup before is not left out when it is down.
    server.sql("UPDATE providers SET url = 'http://127.0.0.1:1/db' WHERE name = 'fake'").await;
    let (_, report) = platform.back_up("/backup").await;
    assert_eq!((report.failed_databases.len(), report.warnings.len()), (2, 1), "{report:?}");
    platform.stop().await;
}

#[tokio::test]
async fn a_first_backup_is_incomplete_without_the_databases_of_an_engine_with_team_servers() {
    let platform = Platform::start(&[], &[], DEADLINE).await;
    let (server, url) = (&platform.server, start_provider(&platform.tasks, Arc::default()).await);
    add_provider(server, "fake", &url, &["good"]).await;
    // Like PostgreSQL, it has a template for servers, and no app that starts at first use.
    let meta = json!({
        controller_api::META_SYSTEM_APP: "true",
        controller_api::META_DATABASE_TEMPLATE: "true",
        controller_api::META_DATABASE_PROVIDER: "fake",
    });
    server.sql(&format!("UPDATE apps SET meta = '{meta}' WHERE name = 'postgres'")).await;
    server.sql("UPDATE providers SET url = 'http://127.0.0.1:1/db' WHERE name = 'fake'").await;
    let (_, report) = platform.back_up("/backup").await;
    assert_eq!((report.failed_databases.len(), report.warnings.len()), (1, 0), "{report:?}");
    platform.stop().await;
}

#[tokio::test]
async fn a_backup_fails_if_a_database_leaves_the_platforms_server_during_the_controllers_dump() {
    let mut platform = Platform::start(&["paused"], &[], DEADLINE).await;
    let (server, url) = (&platform.server, start_provider(&platform.tasks, Arc::default()).await);
    add_provider(server, "fake", &url, &["good"]).await;
    let move_to = async |name: &str| {
        let env = json!({ "FLYNN_POSTGRES": name });
        server.sql(&format!("UPDATE resources SET env = '{env}'")).await;
    };
    move_to("postgres").await;
    let download = async {
        server.http.send(accepting("/backup", "application/tar")).await.unwrap().bytes().await
    };
    let (archive, ()) = tokio::join!(download, async {
        tokio::time::timeout(DEADLINE, platform.signals.recv()).await.unwrap();
        move_to("postgres-of-team").await;
        platform.signals.close();
    });
    assert!(archive.is_err());
    let error = send(&server.http, accepting("/backup", "application/json")).await.field("error");
    assert!(error.contains("app demo (fake) was moved during the backup"), "{error}");
    platform.stop().await;
}

#[tokio::test]
async fn a_backup_counts_only_once_its_client_has_stored_it() {
    let platform = Platform::start(&[], &[READABLE], DEADLINE).await;
    let (server, url) = (&platform.server, start_provider(&platform.tasks, Arc::default()).await);
    let (api, resources) = (server.api(), add_provider(server, "fake", &url, &["good"]).await);
    let usage = async || api.resource_usage("fake", resources[0].id.as_ref().unwrap()).await;
    let newest = async || -> ClusterBackup {
        let report = send(&server.http, accepting("/backup", "application/json")).await;
        serde_json::from_value(report.json()).unwrap()
    };
    let (id, response) = api.begin_backup(false).await.unwrap();
    response.bytes().await.unwrap();
    let sent = newest().await;
    assert!(sent.awaits_outcome && sent.omits_volumes, "{sent:?}");
    assert_eq!(usage().await.unwrap().backed_up_at, None);

    let refused = BackupOutcome { error: "403".to_owned(), ..BackupOutcome::default() };
    api.report_backup(&refused).await.unwrap();
    assert_eq!(newest().await.error, "403");
    assert_eq!(usage().await.unwrap().backed_up_at, None);

    let (location, missing) = ("/backups/a.tar".to_owned(), vec!["no volumes".to_owned()]);
    let stored = BackupOutcome { id, location, missing, error: String::new() };
    let unknown = BackupOutcome { id: "other".to_owned(), ..stored.clone() };
    for invalid in [unknown, BackupOutcome::default()] {
        let code = api.report_backup(&invalid).await.unwrap_err().api_code();
        assert_eq!(code, Some(kit_http::ErrorCode::Validation));
    }
    // A client repeats a request whose response was lost.
    for _ in 0..2 {
        api.report_backup(&stored).await.unwrap();
        let ClusterBackup { awaits_outcome, location, error, .. } = newest().await;
        assert_eq!((awaits_outcome, &*location, &*error), (false, "/backups/a.tar", "no volumes"));
    }
    assert_eq!(usage().await.unwrap().backed_up_at, sent.created_at);
    platform.stop().await;
}

#[tokio::test]
async fn the_newest_backup_is_described() {
    let server = Server::start().await;
    let newest = || async {
        let request = Request::get("/backup").header(ACCEPT, "application/json").unwrap();
        let answer = server.http.send_raw(request).await.unwrap();
        (
            answer.status().as_u16(),
            String::from_utf8(answer.bytes().await.unwrap().to_vec()).unwrap(),
        )
    };
    assert_eq!(newest().await, (404, String::new()));
    server
        .sql(
            "INSERT INTO events (object_type, object_id, op, data) VALUES \
             ('cluster_backup', 'b', 'create', '{\"id\": \"b\", \"status\": \"running\"}'), \
             ('cluster_backup', 'b', 'update', '{\"id\": \"b\", \"status\": \"complete\", \"size\": 7}')",
        )
        .await;
    assert_eq!(newest().await, (200, r#"{"id":"b","status":"complete","size":7}"#.to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn an_unavailable_bucket_makes_a_backup_incomplete() {
    // The fake dump lists five files in a bucket, and there is no blob store.
    let platform = Platform::start(&["in-bucket"], &[], Duration::from_secs(30)).await;
    let (backup, report) = platform.back_up("/backup").await;
    let missing = "5 of the 5 files in the blob store's bucket are not in the backup: ";
    assert!(report.error.starts_with(missing), "{report:?}");
    assert_eq!(content(&backup, "blobs.pgcopy").as_deref(), Some("blobs"));
    assert_eq!(content(&backup, &database_entry("in-bucket")).as_deref(), Some("dump"));
    platform.tasks.stop();
}
