//! An app that writes without end is stopped before the disk is full; other apps go on.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use appliance_api::provider::{LoginRequest, ProviderClient, Provisioned};
use appliance_api::transfer::REASON_NO_SPACE;
use appliance_driver::disk;
use kit_tasks::Tasks;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use serde_json::Value;
use tokio_postgres::error::SqlState;

use crate::server::login;
use crate::single_server::{provisioner, start, until_running};
use crate::support::{TIMEOUT, free_port, query, superuser, until_answer, volume};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Leaves this many bytes free, until the file is dropped.
fn fill_up_to(volume: &Path, free: u64) -> File {
    let ballast = tempfile::tempfile_in(volume).unwrap();
    let bytes = disk::free_and_size(volume).unwrap().0 - free;
    rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    ballast
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_database_that_grows_becomes_read_only() {
    let (volume, port, tasks) = (volume(), free_port(), Tasks::root("test"));
    mount("tmpfs", volume.path(), "tmpfs", MountFlags::empty(), Some(c"size=1100m")).unwrap();
    std::fs::write(volume.path().join("was_primary"), "").unwrap();
    until_running(&start(volume.path(), port, &tasks).await).await;
    let api = provisioner(port, &tasks).await;
    let greedy: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let other: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let run =
        async |app: &Value, sql| query(app["env"]["DATABASE_URL"].as_str().unwrap(), sql).await;
    run(&greedy, "CREATE TABLE big (line text)").await.unwrap();
    let ballast = tempfile::tempfile_in(volume.path()).unwrap();
    rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, 540 << 20).unwrap();

    let fill = "INSERT INTO big SELECT repeat('x', 1000) FROM generate_series(1, 500)";
    let is_refusal =
        |error: tokio_postgres::Error| error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION);
    let started = Instant::now();
    while !run(&greedy, fill).await.is_err_and(is_refusal) {
        assert!(started.elapsed() < TIMEOUT, "it is not stopped");
    }
    run(&other, "CREATE TABLE small AS SELECT 1").await.unwrap();
    let usage = format!("/databases/usage?id={}", greedy["id"].as_str().unwrap());
    let found: Value = api.get_json(&usage).await.unwrap();
    assert!(found["bytes"].as_i64() > Some(16 << 20) && found["problem"].is_string(), "{found}");

    // A connection that opens just as the database becomes read-only may still be terminated.
    while run(&greedy, "BEGIN READ WRITE; TRUNCATE big; COMMIT").await.is_err() {
        assert!(started.elapsed() < TIMEOUT, "it cannot truncate tables");
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let overriding = "BEGIN READ WRITE; \
                      INSERT INTO big SELECT repeat('x', 1000) FROM generate_series(1, 500); COMMIT";
    let is_closed =
        |error: tokio_postgres::Error| error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS);
    while !run(&greedy, overriding).await.is_err_and(is_closed) {
        assert!(started.elapsed() < TIMEOUT, "it keeps its connections");
    }
    run(&other, "INSERT INTO small VALUES (2)").await.unwrap();
    let found: Value = api.get_json(&usage).await.unwrap();
    assert!(found["problem"].as_str().unwrap().contains("refuses the app's"), "{found}");

    assert_eq!(found["connections"]["limit"], 0, "the CLI would not use the console's login");

    // The console works while the app is locked out, until it takes half of the reserve itself.
    let provider = ProviderClient::new(api.clone(), "/databases");
    let resource: Provisioned = serde_json::from_value(greedy.clone()).unwrap();
    let console = login(&provider, &resource, LoginRequest::Console).await.unwrap();
    let in_console = async |sql| {
        while let Err(error) = query(&console, sql).await {
            let is_terminated =
                error.is_closed() || error.code() == Some(&SqlState::ADMIN_SHUTDOWN);
            assert!(is_terminated && started.elapsed() < TIMEOUT, "{error:?}");
        }
    };
    in_console("SELECT count(*) FROM big").await;
    let more = fill_up_to(volume.path(), 200 << 20);
    while !query(&console, overriding).await.is_err_and(is_closed) {
        assert!(started.elapsed() < TIMEOUT, "a console can use up the reserve");
    }
    login(&provider, &resource, LoginRequest::Console).await;
    assert!(run(&greedy, "SELECT 1").await.is_err_and(is_closed));
    in_console("BEGIN READ WRITE; TRUNCATE big; COMMIT").await;
    while run(&greedy, "TABLE big").await.is_err() {
        assert!(started.elapsed() < TIMEOUT, "the app cannot read again");
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    drop((ballast, more));
    let found = until_answer(&api, &usage, |usage| usage["problem"].is_null()).await;
    assert!(found["connections"]["limit"].as_u64() > Some(0), "{found}");
    // Its connections are ended once more.
    while run(&greedy, fill).await.is_err() {
        assert!(started.elapsed() < TIMEOUT, "it stays read-only");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tasks.shutdown(TIMEOUT).await;
    unmount(volume.path(), UnmountFlags::DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_rows_and_a_full_vacuum_restore_writes() {
    let volume = volume();
    let port = free_port();
    let tasks = Tasks::root("test");
    mount("tmpfs", volume.path(), "tmpfs", MountFlags::empty(), Some(c"size=1200m")).unwrap();
    std::fs::write(volume.path().join("was_primary"), "").unwrap();
    until_running(&start(volume.path(), port, &tasks).await).await;
    let api = provisioner(port, &tasks).await;
    let shop: Provisioned = api.post_json("/databases", &Value::Null).await.unwrap();
    let provider = ProviderClient::new(api, "/databases");
    let run = async |sql: &str| query(&shop.env["DATABASE_URL"], sql).await;
    let started = Instant::now();
    let problem = async || {
        assert!(started.elapsed() < TIMEOUT, "the database's state does not change");
        provider.usage(&shop).await.unwrap().problem.filter(|it| it.contains("read-only"))
    };
    // Each row takes a page, so that little CPU time fills the disk.
    let create = "CREATE TABLE big (n serial, line text) WITH (fillfactor = 10)";
    run(create).await.unwrap();
    let fill = |mib: u32| {
        format!(
            "INSERT INTO big (line) SELECT repeat('x', 700) FROM generate_series(1, 128 * {mib})"
        )
    };
    run(&fill(240)).await.unwrap();
    let _ballast = fill_up_to(volume.path(), 511 << 20);
    while problem().await.is_none() {
        drop(run(&format!("{}; SELECT pg_sleep(0.1)", fill(2))).await);
    }
    let text = problem().await.unwrap();
    let (free, size) = disk::free_and_size(volume.path()).unwrap();
    let missing: u64 = text.split(['M', ' ']).find_map(|word| word.parse().ok()).expect(&text);
    assert!(missing.abs_diff(disk::missing(free, size) >> 20) <= 20, "{text}");

    // The index makes the rewrite last for several checks of the guard.
    let delete = "BEGIN READ WRITE; DELETE FROM big WHERE n > 128 * 24; \
        CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN \
          IF n = 1 THEN PERFORM pg_sleep(1.2); END IF; RETURN n; END$$; \
        CREATE INDEX ON big (slow(n)); COMMIT";
    // A connection that opens just as the database becomes read-only may still be terminated.
    while run(delete).await.is_err() {
        problem().await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let psql = format!("{}?application_name=psql", shop.env["DATABASE_URL"]);
    query(&psql, "VACUUM FULL big").await.unwrap();
    while problem().await.is_some() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    while run(&fill(1)).await.is_err() {
        problem().await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tasks.shutdown(TIMEOUT).await;
    unmount(volume.path(), UnmountFlags::DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_stops_before_it_reaches_the_reserve() {
    let volume = volume();
    let port = free_port();
    let tasks = Tasks::root("test");
    mount("tmpfs", volume.path(), "tmpfs", MountFlags::empty(), Some(c"size=740m")).unwrap();
    std::fs::write(volume.path().join("was_primary"), "").unwrap();
    until_running(&start(volume.path(), port, &tasks).await).await;
    let api = provisioner(port, &tasks).await;
    let copy: Provisioned = api.post_json("/databases", &Value::Null).await.unwrap();
    let provider = ProviderClient::new(api, "/databases");
    provider.check_space(1 << 20).await.unwrap();
    let refused = provider.check_space(100 << 20).await.unwrap_err();
    assert!(refused.to_string().contains("the data needs about 110MB"), "{refused}");

    let fill = "INSERT INTO big SELECT repeat('x', 1000) FROM generate_series(1, 500); SELECT pg_sleep(0.02);\n";
    let dump = format!("CREATE TABLE big (line text);\n{}", fill.repeat(1000));
    let restore = provider.restore(&copy, |request| request.body(dump.into_bytes())).await.unwrap();
    let stopped = restore.finish(|_| {}).await.unwrap_err();
    assert_eq!(stopped.api().unwrap().reason(), Some(REASON_NO_SPACE), "{stopped}");
    let staged = "SELECT datname FROM pg_database WHERE datname LIKE 'staged%'";
    assert!(query(&superuser(port), staged).await.unwrap().is_empty());
    // The log of a load that had reached the reserve would still take more than 64 MiB.
    assert!(disk::usage(&volume.path().join("db/pg_wal")) <= 64 << 20);
    tasks.shutdown(TIMEOUT).await;
    unmount(volume.path(), UnmountFlags::DETACH).unwrap();
}
