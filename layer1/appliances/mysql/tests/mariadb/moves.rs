//! The steps of a move: the lock, the stream, and a comparison that accepts an exact copy and no other.

use std::convert::Infallible;

use appliance_api::provider::{CopyMode, LoginRequest, MoveStep, Provisioned, RemovedResource};
use appliance_api::transfer::REASON_YIELDED;
use appliance_driver::Engine as _;
use appliance_mysql::wire::Connection;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_http::encode_component;
use kit_tasks::Tasks;
use serde_json::json;

use crate::awkward::{COLLECTION, FINGERPRINT, assert_fingerprint, query};
use crate::engine::follow;
use crate::reader::reader;
use crate::support::{Platform, TIMEOUT, admin, column, connect, run, server, until, volume};

const FIRST_LINE: &str = "-- Dump of a Flynn MySQL resource\n";

/// Returns the import's warnings or its error message.
async fn import(
    platform: &Platform,
    target: &Provisioned,
    script: String,
) -> Result<Vec<String>, String> {
    let import = platform.provider.import(target, CopyMode::Locked, |it| it.body(script)).await;
    import.unwrap().finish(|_| {}).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_database_is_copied_and_compared() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let (shop, copy) = (platform.create().await, platform.create().await);
    let step = async |on: &Provisioned, step: MoveStep| {
        platform.provider.move_step(on, &step).await.unwrap()
    };
    query(&shop, COLLECTION);
    query(&shop, "ALTER DATABASE COLLATE latin1_german2_ci COMMENT 'Zoë''s shop'");
    let expected = query(&shop, FINGERPRINT);
    query(&shop, "CREATE SEQUENCE cached; DO NEXTVAL(cached)");

    let mut session = connect(&shop).await.unwrap();
    step(&shop, MoveStep::Lock).await;
    assert!(session.execute("DO 1").await.is_err() && run(&shop, "DO 1").await.is_err());
    let data = platform.provider.export(&shop, CopyMode::Locked).await.unwrap().into_data();
    let loading = platform.provider.import(&copy, CopyMode::Locked, |it| it.body_stream(data));
    loading.await.unwrap().finish(|_| {}).await.unwrap();
    let original = step(&shop, MoveStep::Checksum).await;
    assert!(original.obstacles.is_empty() && original.bytes > 0, "{original:?}");
    assert_eq!(original.stream_format, 1);
    step(&copy, MoveStep::Finish(original.clone())).await;
    let differences = async || original.differences(&step(&copy, MoveStep::Checksum).await);
    let stale = differences().await;
    assert!(stale.len() == 4 && stale.iter().all(|it| it.contains("stale_")), "{stale:#?}");
    let defaults = "SELECT default_character_set_name, default_collation_name, schema_comment \
                    FROM information_schema.schemata WHERE schema_name = DATABASE()";
    let found = connect(&copy).await.unwrap().row(defaults).await.unwrap();
    assert_eq!([0, 1, 2].map(|it| found.at(it)), ["latin1", "latin1_german2_ci", "Zoë's shop"]);
    query(&copy, "DROP SEQUENCE cached");
    assert_fingerprint(&copy, &expected);
    let refused = import(&platform, &copy, FIRST_LINE.to_owned()).await.unwrap_err();
    assert!(refused.contains("not empty"), "{refused}");

    // The server prints both values as 52.52.
    query(&copy, "UPDATE orders SET lat = 52.52; DO NEXTVAL(tickets); DROP TRIGGER z_first");
    let found = differences().await;
    for name in ["\"orders\"", "\"tickets\"", "\"z_first\"", "\"cached\""] {
        assert!(found.len() == 8 && found.iter().any(|it| it.contains(name)), "{found:#?}");
    }

    step(&shop, MoveStep::Unlock).await;
    run(&shop, "INSERT INTO audit VALUES ('open again')").await.unwrap();
    check_untrusted_streams(&platform, &shop).await;
    check_truncated_streams(&platform).await;
    check_abandoned_import(&platform).await;
    check_rehearsal(&platform).await;
    platform.stop().await;
}

/// The target gets the login before the stream. A rotation changes its password, and a console adds another login.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_with_further_logins_is_copied() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let provider = &platform.provider;
    let source = platform.create().await;
    query(&source, "CREATE TABLE t AS SELECT 1 AS a");
    reader(&platform, &source, LoginRequest::AddReadOnly).await.unwrap();
    let source = provider.rotate(&source).await.unwrap();
    provider.login(&source, LoginRequest::Console).await.unwrap();
    for mode in [CopyMode::Rehearsal, CopyMode::Locked] {
        let target = platform.create().await;
        let original = provider.move_step(&source, &MoveStep::Checksum).await.unwrap();
        assert!(original.has_read_only_login && original.obstacles.is_empty(), "{original:?}");
        provider.restore_read_only_login(&target, original.read_only_salt).await.unwrap();
        let login = reader(&platform, &target, LoginRequest::GetReadOnly).await.unwrap();
        let data = provider.export(&source, mode).await.unwrap().into_data();
        let loading = provider.import(&target, mode, |it| it.body_stream(data)).await.unwrap();
        loading.finish(|_| {}).await.unwrap();
        let copy = provider.move_step(&target, &MoveStep::Checksum).await.unwrap();
        assert_eq!(original.differences(&copy), Vec::<String>::new());
        assert_eq!(run(&login, "SELECT a FROM t").await.unwrap(), ["1"]);
        run(&login, "DELETE FROM t").await.unwrap_err();
    }

    // A stream cannot give the login more privileges.
    let target = platform.create().await;
    let login = reader(&platform, &target, LoginRequest::AddReadOnly).await.unwrap();
    let user = &target.env["MYSQL_USER"];
    run(&target, &format!("GRANT PROXY ON `{user}` TO `{user}` WITH GRANT OPTION")).await.unwrap();
    let script = format!(
        "{FIRST_LINE}CREATE TABLE t (a int);\nGRANT DELETE ON `{}`.* TO `{}`;\n-- Dump completed\n",
        target.env["MYSQL_DATABASE"], login.env["MYSQL_USER"]
    );
    import(&platform, &target, script).await.unwrap();
    assert_eq!(run(&login, "SELECT COUNT(*) FROM t").await.unwrap(), ["0"]);
    run(&login, "DELETE FROM t").await.unwrap_err();
    platform.stop().await;
}

async fn check_untrusted_streams(platform: &Platform, other: &Provisioned) {
    let target = platform.create().await;
    let user = &target.env["MYSQL_USER"];
    let name = &target.env["MYSQL_DATABASE"];
    let script = |sql: &str| format!("{FIRST_LINE}{sql};\n-- Dump completed\n");
    run(&target, &format!("GRANT PROXY ON `{user}` TO `{user}` WITH GRANT OPTION")).await.unwrap();
    let grant = format!("GRANT SELECT ON `{name}`.* TO `{}`", other.env["MYSQL_USER"]);
    for (script, expected) in [
        (script(&format!("DELETE FROM `{}`.audit", other.env["MYSQL_DATABASE"])), "denied"),
        (script(&grant), "has granted access"),
        ("DO 1;\n".to_owned(), "not an export"),
    ] {
        let refused = import(platform, &target, script).await.unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
    import(platform, &target, script("SET PASSWORD = PASSWORD('mine')")).await.unwrap();
    connect(&target).await.unwrap();
}

async fn check_truncated_streams(platform: &Platform) {
    let source = platform.create().await;
    query(&source, "CREATE TABLE a AS SELECT 1 AS n; CREATE VIEW v AS SELECT n FROM a");
    let export = platform.provider.export(&source, CopyMode::Locked).await.unwrap();
    let parts: Vec<Bytes> = export.into_data().try_collect().await.unwrap();
    let script = String::from_utf8(parts.concat()).unwrap();
    let rows = script.find("INSERT").unwrap();
    for length in [0, FIRST_LINE.len(), rows, rows + 9, script.find("-- Dump completed").unwrap()] {
        let start = script[..length].to_owned();
        let refused = import(platform, &platform.create().await, start).await.unwrap_err();
        let expected = if length == 0 { "not an export" } else { "truncated" };
        assert!(refused.contains(expected), "{length}: {refused}");
    }
    assert_eq!(import(platform, &platform.create().await, script).await, Ok(Vec::new()));
}

/// A statement that waits for a row does not notice that its client has disconnected.
async fn check_abandoned_import(platform: &Platform) {
    let target = platform.create().await;
    let lock = "SELECT 1 FROM t FOR UPDATE";
    let (start, started) = tokio::sync::oneshot::channel();
    let first = format!("{FIRST_LINE}CREATE TABLE t AS SELECT 1 AS a;\n");
    let second = async move {
        started.await.unwrap();
        format!("SET innodb_lock_wait_timeout = 3600;\n{lock};\n")
    };
    let data = stream::iter([first]).chain(stream::once(second)).chain(stream::pending());
    let data = data.map(|text| Ok::<_, Infallible>(Bytes::from(text)));
    let import = platform.provider.import(&target, CopyMode::Locked, |it| it.body_stream(data));
    let import = import.await.unwrap();
    let mut blocker = connect(&target).await.unwrap();
    blocker.execute("SET autocommit = 0").await.unwrap();
    until("the table is loaded", async || blocker.execute(lock).await.is_ok()).await;
    start.send(()).unwrap();
    let mut server = admin(&platform.server).await.unwrap();
    let running = format!("SELECT id FROM information_schema.processlist WHERE info = '{lock}'");
    let mut is_running = async || !column(&mut server, &running).await.unwrap().is_empty();
    until("the statement runs", async || is_running().await).await;
    drop(import);
    until("the statement is killed", async || !is_running().await).await;
    let path = format!("/databases?id={}&now=true", encode_component(&target.id));
    platform.http.delete(&path).await.unwrap();
}

/// An export that is not read stays in the table `b`, whose 80 MB of hexadecimal text exceed all buffers. Linux grows the
/// receive buffer of a reused connection to as much as 32 MiB, and the provider and its client hold about 20 MB more.
async fn check_rehearsal(platform: &Platform) {
    let app = platform.create().await;
    query(
        &app,
        "CREATE TABLE a (n int); CREATE TABLE c (n int); CREATE TABLE d (n int); \
         CREATE TABLE b (n int, data mediumblob) SELECT REPEAT('x', 1000000) AS data FROM seq_1_to_40",
    );
    let start = async || {
        let export = platform.provider.export(&app, CopyMode::Rehearsal).await.unwrap();
        let mut data = Box::pin(export.into_data());
        data.next().await.unwrap().unwrap();
        data
    };
    let mut session = connect(&app).await.unwrap();
    let data = start().await;
    for sql in [
        "INSERT INTO b (n) VALUES (1)",
        "ALTER TABLE a ADD m int",
        "ALTER TABLE c ADD m int, FORCE",
        "DROP TABLE d",
    ] {
        session.execute(sql).await.unwrap();
    }
    let rest: Vec<Bytes> = data.try_collect().await.unwrap();
    let end = rest.last().map(|it| String::from_utf8_lossy(it)).unwrap();
    assert!(end.contains("`m` int") && !end.contains("`d`"), "{end:.2000}");

    let data = start().await;
    session.execute("ALTER TABLE b ADD m int").await.unwrap();
    let error = data.map_ok(drop).try_collect::<()>().await.unwrap_err();
    assert_eq!(error.api().unwrap().reason(), Some(REASON_YIELDED), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_closes_sessions_on_all_servers_and_can_be_undone() {
    let volumes = [volume(), volume()];
    let tasks = Tasks::root("replica");
    let platform = Platform::start(volumes[0].path()).await;
    let (mut replica, replica_at) = server("two", volumes[1].path(), &tasks);
    follow(&mut replica, 1, &platform.server).await;
    let step = async |on: &Provisioned, step: MoveStep| {
        platform.provider.move_step(on, &step).await.unwrap()
    };
    let on_replica = |resource: &Provisioned| {
        let mut resource = resource.clone();
        resource.env.insert("MYSQL_PORT".to_owned(), replica_at.port.to_string());
        resource
    };
    let open = async |resource: &Provisioned| -> Connection {
        let mut session = None;
        until("a session is open", async || {
            session = connect(resource).await.ok();
            session.is_some()
        })
        .await;
        session.unwrap()
    };
    let other = platform.create().await;
    let app = platform.create().await;
    run(&app, "CREATE TABLE t AS SELECT 1 AS a").await.unwrap();
    let read_only = reader(&platform, &app, LoginRequest::AddReadOnly).await.unwrap();
    let logins = [on_replica(&app), on_replica(&read_only), app.clone(), read_only];
    // A replica also closes the sessions of a user whom it sees for the first time, which must be over before the test.
    let probe = platform.create().await;
    let mut session = open(&on_replica(&probe)).await;
    platform.provider.rotate(&probe).await.unwrap();
    until("the replica knows all users", async || session.execute("DO 1").await.is_err()).await;
    let mut unrelated = open(&on_replica(&other)).await;

    let mut sessions = Vec::new();
    for login in &logins {
        let mut session = open(login).await;
        assert_eq!(column(&mut session, "SELECT a FROM t").await.unwrap(), ["1"]);
        sessions.push(session);
    }
    step(&app, MoveStep::Lock).await;
    for (login, mut session) in logins.iter().zip(sessions) {
        until("the session is closed", async || session.execute("DO 1").await.is_err()).await;
        connect(login).await.unwrap_err();
    }
    unrelated.execute("DO 1").await.unwrap();

    // The calls of `move --undo`. The old copy was removed while it was locked, and gets the app's password last.
    let current = step(&app, MoveStep::Inspect).await;
    platform.http.delete(&format!("/databases?id={}", encode_component(&app.id))).await.unwrap();
    let kept: Vec<RemovedResource> = platform.http.get_json("/databases/removed").await.unwrap();
    assert!(kept.iter().any(|it| it.id == app.id), "{kept:?}");
    let _: Provisioned =
        platform.http.post_json("/databases", &json!({"restore": app.id})).await.unwrap();
    let mut staged = app.clone();
    staged.env.insert("MYSQL_PWD".to_owned(), "0123456789abcdef".repeat(2));
    assert!(!step(&staged, MoveStep::Inspect).await.has_read_only_login);
    step(&staged, MoveStep::Unlock).await;
    platform.provider.restore_read_only_login(&staged, current.read_only_salt).await.unwrap();
    for login in &logins[2..] {
        connect(login).await.unwrap_err();
    }
    step(&app, MoveStep::Unlock).await;
    for login in &logins[2..] {
        assert_eq!(run(login, "SELECT a FROM t").await.unwrap(), ["1"]);
    }

    // A canceled move lets both logins in at once.
    step(&app, MoveStep::Lock).await;
    step(&app, MoveStep::Unlock).await;
    run(&app, "INSERT INTO t VALUES (2)").await.unwrap();
    assert_eq!(run(&logins[3], "SELECT COUNT(*) FROM t").await.unwrap(), ["2"]);
    replica.stop().await;
    tasks.shutdown(TIMEOUT).await;
    platform.stop().await;
}
