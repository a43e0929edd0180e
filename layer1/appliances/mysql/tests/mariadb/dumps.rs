//! Dumps and restores, also of bad files and after a crash of the provider.

use std::time::Duration;

use appliance_api::provider::Provisioned;
use appliance_mysql::wire::SqlError;

use crate::newer;
use crate::support::{Platform, TIMEOUT, admin, column, connect, run, until, volume};

const MYSQL_8: &str = include_str!("mysql8.sql");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_replaces_everything_or_nothing() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let (app, copy) = (platform.create().await, platform.create().await);
    let empty = platform.dump(&app).await;
    platform.restore(&copy, &empty).await.unwrap();
    platform.provider.copy(&copy, &app).await.unwrap().finish(|_| {}).await.unwrap();

    run(&app, "CREATE TABLE replaced (id int)").await.unwrap();
    assert_eq!(platform.restore(&app, MYSQL_8).await, Ok(Vec::new()));
    run(&app, "CREATE SEQUENCE ids").await.unwrap();
    run(&app, "CREATE TABLE large (a int DEFAULT NEXTVAL(ids), b int DEFAULT NEXTVAL(ids), data longblob)")
        .await
        .unwrap();
    // In a dump, this needs more than one packet.
    run(&app, "INSERT INTO large (data) VALUES (REPEAT(0xff, 9000000))").await.unwrap();
    let dump = platform.dump(&app).await;
    assert!(!dump.contains(&app.env["MYSQL_USER"]));
    platform.restore(&copy, &dump).await.unwrap();
    for resource in [&app, &copy] {
        check_contents(resource).await;
    }

    run(&app, "DROP TABLE large").await.unwrap();
    check_bad_dumps(&platform, &app, &copy).await;
    check_interrupted_restore(&platform, &app).await;
    let refused = platform.restore(&app, empty).await.unwrap_err();
    assert!(refused.contains("flynn mysql reset"), "{refused}");
    assert_eq!(run(&app, "SHOW TABLES").await.unwrap(), ["fresh"]);
    check_names_and_defaults(&platform, &app, &copy).await;
    newer::check_mysql_9(&platform, &copy).await;
    newer::check_whole_server(&platform, &copy).await;
    check_prepared_transaction(&platform, &app).await;
    check_stuck_swap(&platform, &app).await;
    check_client_limits(&platform).await;
    platform.stop().await;
}

async fn check_names_and_defaults(platform: &Platform, app: &Provisioned, copy: &Provisioned) {
    let collation = async |of: &Provisioned| run(of, "SELECT @@collation_database").await.unwrap();
    let dump = "Warning: Using a password on the command line interface can be insecure.\r\n\
                -- Host: localhost    Database: shop\n\
                CREATE TABLE t AS SELECT 'shop.t' AS a;\n\
                CREATE FUNCTION f() RETURNS int RETURN 1;\n\
                CREATE VIEW called AS SELECT `shop`.`f`() AS n;\n\
                CREATE VIEW v AS SELECT `shop`.`t`.`a` AS `a` FROM `shop`.`t`;\n";
    run(app, "ALTER DATABASE COLLATE latin1_bin").await.unwrap();
    assert_eq!(platform.restore(app, dump).await, Ok(Vec::new()));
    assert_eq!(run(app, "SELECT CONCAT(a, n) FROM v, called").await.unwrap(), ["shop.t1"]);
    assert_eq!(collation(app).await, ["latin1_bin"]);
    platform.restore(copy, platform.dump(app).await).await.unwrap();
    assert_eq!(collation(copy).await, ["latin1_bin"]);
    let created = format!("CREATE DATABASE shop DEFAULT CHARACTER SET ascii;\n{dump}");
    platform.restore(copy, created).await.unwrap();
    assert_eq!(collation(copy).await, ["ascii_general_ci"]);

    let refused = platform.restore(app, b"\xff\xfe-\0-\0").await.unwrap_err();
    assert!(refused.contains("UTF-16") && refused.contains("--result-file"), "{refused}");
}

async fn check_prepared_transaction(platform: &Platform, app: &Provisioned) {
    let mut session = connect(app).await.unwrap();
    for sql in ["XA START 'x'", "INSERT INTO t VALUES ('xa')", "XA END 'x'", "XA PREPARE 'x'"] {
        session.execute(sql).await.unwrap();
    }
    drop(session);
    let refused = platform.restore(app, "CREATE TABLE fresh AS SELECT 1;").await.unwrap_err();
    assert!(refused.contains("XA RECOVER"), "{refused}");
    until("it is committed", async || run(app, "XA COMMIT 'x'").await.is_ok()).await;
    assert_eq!(run(app, "SELECT COUNT(*) FROM t").await.unwrap(), ["2"]);
}

/// The swap cannot be finished until its staging database appears.
async fn check_stuck_swap(platform: &Platform, app: &Provisioned) {
    let (mut admin, name) = (admin(&platform.server).await.unwrap(), &app.env["MYSQL_DATABASE"]);
    let swap = r#"{"password_hash": "", "is_emptied": false, "objects": []}"#;
    let record =
        format!("UPDATE flynn.resources SET pending_swap = '{swap}' WHERE name = '{name}'");
    admin.execute(record).await.unwrap();
    let rotated = platform.provider.rotate(app).await.unwrap();
    assert!(connect(app).await.is_err() && connect(&rotated).await.is_err());
    platform.http.delete(&format!("/databases?id={}", app.id)).await.unwrap();

    for sql in [
        format!("DO GET_LOCK('restore{name}', 60)"),
        format!("CREATE DATABASE restore{name}"),
        format!("CREATE TABLE restore{name}.staged (a int)"),
        "DO RELEASE_ALL_LOCKS()".to_owned(),
    ] {
        admin.execute(sql).await.unwrap();
    }
    until("the swap is finished", async || platform.staging_databases().await.is_empty()).await;
    assert_eq!(connect(&rotated).await.unwrap_err().code(), Some(4151), "the account is locked");
    admin.execute(format!("ALTER USER `{}` ACCOUNT UNLOCK", app.env["MYSQL_USER"])).await.unwrap();
    assert_eq!(run(&rotated, "SHOW TABLES").await.unwrap(), ["staged"]);
}

async fn check_client_limits(platform: &Platform) {
    let mut session = admin(&platform.server).await.unwrap();
    session.timeout = Duration::from_millis(10);
    // A response that arrives while this process is stalled is accepted in spite of the timeout.
    assert!(matches!(session.execute("DO SLEEP(5)").await, Err(SqlError::Timeout(_))));
    session.timeout = TIMEOUT;
    session.execute("not SQL").await.expect_err("the late response is not this statement's");

    let large = "SELECT REPEAT('x', 1000000) FROM flynn.seq_1_to_70";
    let result = admin(&platform.server).await.unwrap().query(large).await.map(drop);
    assert!(matches!(result, Err(SqlError::TooLarge)), "{result:?}");
}

async fn check_contents(resource: &Provisioned) {
    let session = &mut connect(resource).await.unwrap();
    let tables = ["a_total", "ids", "large", "legacy", "lines", "orders", "z_doubled"];
    assert_eq!(column(session, "SHOW TABLES").await.unwrap(), tables);
    session.execute("INSERT INTO orders (id) VALUES (2)").await.unwrap();
    session.execute("INSERT INTO large (data) VALUES ('')").await.unwrap();
    for (query, expected) in [
        (
            "SELECT CONCAT(note, HEX(picture)) FROM orders WHERE id = 1",
            "it's; DEFINER=`root`@`%` 🐘005C",
        ),
        ("SELECT order_id FROM `lines`", "2"),
        ("SELECT total FROM a_total", "6"),
        ("SELECT SUM(LENGTH(data)) FROM large WHERE a > 0", "9000000"),
        ("SELECT event_name FROM information_schema.events", "nightly"),
        ("SELECT engine FROM information_schema.tables WHERE table_name = 'legacy'", "InnoDB"),
    ] {
        assert_eq!(column(session, query).await.unwrap(), [expected], "{query}");
    }
    let violation = session.execute("INSERT INTO `lines` (order_id) VALUES (9)").await.unwrap_err();
    assert_eq!(violation.code(), Some(1452), "{violation}");
}

async fn check_bad_dumps(platform: &Platform, app: &Provisioned, other: &Provisioned) {
    let without_date = |dump: String| dump.rsplit_once(" on ").unwrap().0.to_owned();
    let before = without_date(platform.dump(app).await);
    let until = |text: &str| MYSQL_8[..MYSQL_8.find(text).unwrap()].to_owned();
    let without_comments = |dump: String| dump.split_once("8.0.40\n").unwrap().1.to_owned();
    for (dump, expected) in [
        ("PGDMP\u{1}".to_owned(), "a PostgreSQL dump"),
        ("--\n-- PostgreSQL database dump\n--\n".to_owned(), "a PostgreSQL dump"),
        ("REDIS0011".to_owned(), "a Redis dump"),
        ("<html></html>".to_owned(), "not SQL"),
        ("SELECT 1;\n".to_owned(), "no tables"),
        ("mysqldump: [Warning] Using a password\r\nSELECT 1;\n".to_owned(), "no tables"),
        (until("DEFINER=`root`@`%` 🐘"), "truncated"),
        (until("UNLOCK TABLES"), "truncated"),
        (without_comments(until("UNLOCK TABLES")), "truncated"),
        (format!("{MYSQL_8}USE second;\n"), "several databases"),
        ("CREATE TABLE t (a int);\n\nINSERT INTO missing VALUES (1);\n".to_owned(), "line 3 "),
        (format!("DROP TABLE `{}`.large;\n", other.env["MYSQL_DATABASE"]), "other databases"),
    ] {
        let error = platform.restore(app, &dump).await.unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    assert_eq!(without_date(platform.dump(app).await), before);
    assert!(platform.staging_databases().await.is_empty());
}

/// The provider's connection is killed while it waits to empty the database.
async fn check_interrupted_restore(platform: &Platform, app: &Provisioned) {
    let mut blocker = admin(&platform.server).await.unwrap();
    blocker.execute("BEGIN").await.unwrap();
    blocker.execute(format!("SELECT * FROM `{}`.orders", app.env["MYSQL_DATABASE"])).await.unwrap();
    let interrupt = async {
        let waiting = "SELECT id FROM information_schema.processlist WHERE info LIKE 'CREATE OR REPLACE DATABASE%'";
        until("the swap has started", async || {
            !column(&mut blocker, waiting).await.unwrap().is_empty()
        })
        .await;
        let refused = platform.provider.dump(app).await.unwrap().finish(|_| {}).await.unwrap_err();
        assert!(refused.to_string().contains("a restore replaced"), "{refused}");
        let id = column(&mut blocker, waiting).await.unwrap().remove(0);
        blocker.execute(format!("KILL {id}")).await.unwrap();
        blocker.execute("COMMIT").await.unwrap();
    };
    let (restored, ()) =
        tokio::join!(platform.restore(app, "CREATE TABLE fresh AS SELECT 1;"), interrupt);
    restored.unwrap();
    assert_eq!(run(app, "SHOW TABLES").await.unwrap(), ["fresh"]);
}
