//! The life of a resource, its isolation and its limits.

use appliance_api::provider::{Provisioned, RecreateRequest, RemovedResource};
use appliance_mysql::wire::{Connection, SqlError};
use appliance_provider::conformance;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::support::{APP_CONNECTIONS, Platform, connect, run, until, volume};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_is_isolated_and_can_be_rotated_removed_and_recreated() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    platform.provider.ready().await.unwrap();
    let (app, other) = (platform.create().await, platform.create().await);
    run(&app, "CREATE TABLE notes AS SELECT '🐘' AS text").await.unwrap();
    let zone = "SELECT CONVERT_TZ('2026-07-01 12:00', 'UTC', 'Europe/Berlin')";
    assert_eq!(run(&app, zone).await.unwrap(), ["2026-07-01 14:00:00"]);
    let usage = platform.provider.usage(&app).await.unwrap();
    assert!(
        usage.bytes > 0 && usage.version.starts_with("11.") && usage.problem.is_none(),
        "{usage:?}"
    );

    let name = &app.env["MYSQL_DATABASE"];
    assert!(!run(&other, "SHOW DATABASES").await.unwrap().contains(name));
    for forbidden in [
        &format!("SELECT * FROM `{name}`.notes"),
        "SELECT * FROM mysql.global_priv",
        "SELECT * FROM flynn.resources",
        "CREATE DATABASE another",
        "SET sql_log_bin = 0",
        "SET binlog_format = STATEMENT",
        "SET GLOBAL rpl_semi_sync_master_enabled = 0",
    ] {
        let error = run(&other, forbidden).await.unwrap_err();
        assert!(error.to_string().contains("denied"), "{forbidden}: {error}");
    }
    let mut sessions = Vec::new();
    until("the app has all its connections", async || {
        sessions.extend(connect(&other).await.ok());
        sessions.len() == usize::from(APP_CONNECTIONS)
    })
    .await;
    assert_eq!(connect(&other).await.unwrap_err().code(), Some(1226));

    let query = "SELECT text FROM notes; SHOW STATUS LIKE 'Ssl_version'";
    let console =
        appliance_mysql::console(&["-Ne".into(), query.into()], |name| app.env.get(name).cloned());
    let output = console.unwrap().output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "🐘\nSsl_version\tTLSv1.3\n");

    let rotated = platform.provider.rotate(&app).await.unwrap();
    assert!(connect(&app).await.is_err());
    let mut session = connect(&rotated).await.unwrap();
    platform.http.delete(&format!("/databases?id={}", app.id)).await.unwrap();
    assert!(session.execute("SELECT 1").await.is_err() && connect(&rotated).await.is_err());
    let removed: Vec<RemovedResource> = platform.http.get_json("/databases/removed").await.unwrap();
    assert!(matches!(&removed[..], [one] if one.id == app.id && one.bytes > 0), "{removed:?}");
    let undo = serde_json::json!({ "id": app.id });
    let restored: Provisioned = platform.http.post_json("/databases/restore", &undo).await.unwrap();
    assert_eq!(run(&restored, "SELECT text FROM notes").await.unwrap(), ["🐘"]);

    for _ in 0..2 {
        platform.http.delete(&format!("/databases?id={}&now=true", app.id)).await.unwrap();
    }
    let unknown = platform.provider.usage(&app).await.unwrap_err();
    assert!(unknown.to_string().contains("does not exist"), "{unknown}");
    platform
        .provider
        .recreate(&RecreateRequest { resource: app.clone(), servers: 1 })
        .await
        .unwrap();
    assert!(run(&app, "SHOW TABLES").await.unwrap().is_empty());

    run(&app, "ALTER DATABASE COLLATE utf8mb4_bin").await.unwrap();
    let resources = (&app, &platform.create().await);
    let connections = conformance::check(&App, &platform.provider, resources).await;
    assert_eq!(connections.limit, Some(APP_CONNECTIONS.into()));
    let is_default = run(&app, "SELECT @@collation_database = @@collation_server").await;
    assert_eq!(is_default.unwrap(), ["1"], "the reset has restored the collation");
    platform.stop().await;
}

struct App;

impl conformance::Subject for App {
    type Session = Connection;

    /// Its open transaction locks a table.
    async fn connect(&self, resource: &Provisioned) -> Connection {
        let mut session = connect(resource).await.unwrap();
        session.execute("BEGIN").await.unwrap();
        session.execute("INSERT INTO orders VALUES (2)").await.unwrap();
        session
    }

    async fn fill(&self, resource: &Provisioned) {
        let mut session = connect(resource).await.unwrap();
        for sql in [
            "CREATE TABLE orders (n int)",
            "CREATE VIEW recent AS SELECT * FROM orders",
            "CREATE FUNCTION one() RETURNS int RETURN 1",
        ] {
            session.execute(sql).await.unwrap();
        }
    }

    async fn count(&self, resource: &Provisioned) -> usize {
        let sql = "SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() UNION ALL \
                   SELECT 1 FROM information_schema.routines WHERE routine_schema = DATABASE()";
        run(resource, sql).await.unwrap().len()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_stops_only_what_grows() {
    let volume = volume();
    mount("tmpfs", volume.path(), "tmpfs", MountFlags::empty(), Some(c"size=1500m")).unwrap();
    let platform = Platform::start(volume.path()).await;
    let (greedy, other) = (platform.create().await, platform.create().await);
    let create = "CREATE TABLE big (id serial, line text)";
    run(&greedy, create).await.unwrap();
    let ballast = tempfile::tempfile_in(volume.path()).unwrap();
    let (free, _) = appliance_driver::disk::free_and_size(volume.path()).unwrap();
    rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, free - (500 << 20))
        .unwrap();

    let fill = "INSERT INTO big (line) SELECT REPEAT('x', 2000) FROM seq_1_to_500";
    let is_denied = |error: SqlError| error.code() == Some(1142);
    until("it is stopped", async || run(&greedy, fill).await.is_err_and(is_denied)).await;
    let problem = platform.provider.usage(&greedy).await.unwrap().problem.unwrap();
    assert!(problem.contains("nearly full") && problem.contains("Writes resume"), "{problem}");
    platform.dump(&greedy).await;
    run(&greedy, "DELETE FROM big WHERE id = 1").await.unwrap();
    run(&other, "CREATE TABLE small AS SELECT 1").await.unwrap();

    let dump = format!("{create};\n{}", format!("{fill}; DO SLEEP(0.02);\n").repeat(2000));
    let error = platform.restore(&other, dump).await.unwrap_err();
    assert!(error.contains("not enough free disk space"), "{error}");
    assert_eq!(run(&other, "SHOW TABLES").await.unwrap(), ["small"]);
    assert!(platform.staging_databases().await.is_empty());

    run(&greedy, "TRUNCATE big").await.unwrap();
    platform.provider.reset(&greedy).await.unwrap().finish(|_| {}).await.unwrap();
    assert!(run(&greedy, "SHOW TABLES").await.unwrap().is_empty());
    drop(ballast);
    // The guard kills the user's sessions after it has granted the privileges, so a statement can commit and still fail.
    let create = "CREATE OR REPLACE TABLE big (id serial, line text)";
    until("it can create tables", async || run(&greedy, create).await.is_ok()).await;
    until("it can write again", async || run(&greedy, fill).await.is_ok()).await;
    platform.stop().await;
    unmount(volume.path(), UnmountFlags::DETACH).unwrap();
}
