//! Copies of awkward schemas and values are exact, and one object that cannot be copied costs nothing else.

use std::io::{Seek as _, Write as _};

use appliance_api::provider::{Provisioned, RecreateRequest};
use appliance_api::transfer::REASON_INCOMPLETE;
use appliance_driver::Engine as _;
use kit_tasks::Tasks;

use crate::engine::follow;
use crate::support::{Platform, TIMEOUT, admin, column, connect, run, server, until, volume};

pub(crate) const COLLECTION: &str = include_str!("../../../../../tests/data/awkward/mysql.sql");
pub(crate) const FINGERPRINT: &str =
    include_str!("../../../../../tests/data/awkward/mysql-fingerprint.sql");
/// The objects of the collection that cannot be created again.
const STALE: [&str; 4] = [
    "view \"stale_caller\"",
    "view \"stale_view\"",
    "view \"stale_dependent\"",
    "trigger \"stale_trigger\"",
];
/// What a restore of the collection says besides.
const RESTORED: [&str; 4] = [
    "sequence \"stale_ids\" does not exist",
    "violate the constraint \"doc\"",
    "violate the constraint \"office_hours\"",
    "violate the constraint \"positive\"",
];

/// Runs a script as `flynn mysql console` does. Returns its output and its errors.
fn console(resource: &Provisioned, script: &str) -> (String, String) {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(script.as_bytes()).unwrap();
    input.rewind().unwrap();
    let client = appliance_mysql::console(&["-NBf".into()], |name| resource.env.get(name).cloned());
    let output = client.unwrap().stdin(input).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

pub(crate) fn query(resource: &Provisioned, script: &str) -> String {
    let (output, errors) = console(resource, script);
    assert_eq!(errors, "");
    output
}

#[track_caller]
pub(crate) fn assert_fingerprint(resource: &Provisioned, expected: &str) {
    assert_same_lines(&query(resource, FINGERPRINT), expected);
}

#[track_caller]
fn assert_same_lines(actual: &str, expected: &str) {
    let only = |a: &str, b: &str| -> Vec<String> {
        a.lines().filter(|line| !b.contains(line)).take(20).map(str::to_owned).collect()
    };
    assert!(
        actual == expected,
        "lost: {:#?}\nnew: {:#?}",
        only(expected, actual),
        only(actual, expected)
    );
}

/// Each text is in one warning, and there is no other.
#[track_caller]
fn assert_warnings(warnings: &[String], expected: &[&str]) {
    let count = |text: &&str| warnings.iter().filter(|warning| warning.contains(text)).count();
    assert!(
        warnings.len() == expected.len() && expected.iter().all(|text| count(text) == 1),
        "{warnings:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_collection_survives_every_kind_of_copy() {
    let (volumes, tasks) = ([volume(), volume()], Tasks::root("replica"));
    let platform = Platform::start(volumes[0].path()).await;
    let (mut replica, replica_at) = server("two", volumes[1].path(), &tasks);
    follow(&mut replica, 1, &platform.server).await;
    let (app, fork) = (platform.create().await, platform.create().await);
    query(&app, COLLECTION);
    let expected = query(&app, FINGERPRINT);
    assert!(expected.contains("row\torders\t31 61 52.5200080871582\n"), "{expected}");

    let warnings = platform.provider.dump(&app).await.unwrap().finish(|_| {}).await.unwrap();
    assert_warnings(&warnings, &STALE);
    let dump = platform.dump(&app).await;
    assert!(dump.contains("VALUES (OLD.note)") && dump.contains("`orders`.`dropped`"));
    assert!(!dump.contains(&app.env["MYSQL_USER"]) && !dump.contains(&app.env["MYSQL_DATABASE"]));

    let warnings = platform.provider.copy(&fork, &app).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(warnings.len(), 2 * STALE.len() + RESTORED.len(), "{warnings:#?}");
    assert_fingerprint(&fork, &expected);
    // The catalog, and so the fingerprint, has question marks for these defaults.
    let defaults = "INSERT INTO choices (id) VALUES (9) RETURNING reaction, icon; \
                    INSERT INTO prices () VALUES () RETURNING id";
    assert_eq!(query(&fork, defaults), "👎\t🐘?\n110\n");

    let strict = platform.provider.clone().requiring_complete_restores();
    let refused = strict.copy(&fork, &app).await.unwrap().finish(|_| {}).await.unwrap_err();
    assert_eq!(refused.api().unwrap().reason(), Some(REASON_INCOMPLETE), "{refused}");
    assert_eq!(query(&fork, "SELECT COUNT(*) FROM choices WHERE id = 9"), "1\n");

    let all = [&STALE[..], &RESTORED].concat();
    assert_warnings(&platform.restore(&app, &dump).await.unwrap(), &all);
    assert_fingerprint(&app, &expected);

    // A cluster restore creates the resource with a temporary password, and sets the real one after the load.
    platform.http.delete(&format!("/databases?id={}&now=true", app.id)).await.unwrap();
    let mut locked = app.clone();
    locked.env.insert("MYSQL_PWD".to_owned(), "0".repeat(32));
    let recreate = async |resource: &Provisioned| {
        let request = RecreateRequest { resource: resource.clone(), servers: 1 };
        platform.provider.recreate(&request).await.unwrap();
    };
    recreate(&locked).await;
    assert_warnings(&platform.restore(&locked, &dump).await.unwrap(), &all);
    recreate(&app).await;
    assert_fingerprint(&app, &expected);

    platform.provider.reset(&fork).await.unwrap().finish(|_| {}).await.unwrap();
    let defaults = query(&fork, FINGERPRINT);
    assert!(defaults.starts_with("database\tutf8mb4_"), "{defaults}");
    assert_eq!(defaults, query(&platform.create().await, FINGERPRINT));
    // MariaDB's own client loads the dump too, except for the table whose sequence is missing.
    console(&fork, &dump);
    let lines = expected.lines().filter(|line| !line.contains("\tunnumbered\t"));
    assert_fingerprint(&fork, &lines.map(|line| format!("{line}\n")).collect::<String>());

    check_earlier_dump(&platform, &app, &fork).await;
    assert!(platform.staging_databases().await.is_empty());

    // The replica has applied all of this, and has the same data.
    let position =
        async |of| column(&mut admin(of).await.unwrap(), "SELECT @@gtid_binlog_pos").await.unwrap();
    until("the replica has caught up", async || {
        let status = admin(&replica_at).await.unwrap().row("SHOW REPLICA STATUS").await.unwrap();
        assert_eq!(status.get("Last_SQL_Error"), "");
        position(&replica_at).await == position(&platform.server).await
    })
    .await;
    let mut replicated = app.clone();
    replicated.env.insert("MYSQL_PORT".to_owned(), replica_at.port.to_string());
    // Events are disabled on a replica.
    let lines = query(&replicated, FINGERPRINT).replace("SLAVESIDE_DISABLED", "DISABLED");
    assert_same_lines(&lines, &expected);
    replica.stop().await;
    tasks.shutdown(TIMEOUT).await;
    platform.stop().await;
}

/// Earlier versions dumped with `mariadb-dump`. Their backups load, although they lack some exact values.
async fn check_earlier_dump(platform: &Platform, app: &Provisioned, copy: &Provisioned) {
    let root = std::env::var("FLYNN_TEST_MARIADB_ROOT").unwrap();
    let options = "--no-defaults --host 127.0.0.1 --single-transaction --routines --events --hex-blob \
                   --no-tablespaces --skip-add-locks --default-character-set=utf8mb4 --dump-history";
    let output = std::process::Command::new(format!("{root}/usr/bin/mariadb-dump"))
        .args(options.split(' '))
        .args(["--port", &app.env["MYSQL_PORT"], "--user", &app.env["MYSQL_USER"]])
        .arg(&app.env["MYSQL_DATABASE"])
        .env("MYSQL_PWD", &app.env["MYSQL_PWD"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let dump = [b"-- Dump of a Flynn MySQL resource\n", &output.stdout[..]].concat();
    let warnings = platform.restore(copy, dump).await.unwrap();
    let inexact = ["column \"fixed\"", "column \"reaction\"", "column \"tags\""];
    let equal_members = ["Column 'reaction'", "Column 'tags'"];
    assert_warnings(&warnings, &[&RESTORED[..], &inexact, &equal_members].concat());
    let rows = "SELECT * FROM times; SELECT size + 0 FROM choices; SELECT * FROM computed; SELECT backslash()";
    assert_eq!(query(copy, rows), query(app, rows));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_value_changes_silently() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let app = platform.create().await;
    run(&app, "CREATE TABLE kept AS SELECT 1").await.unwrap();
    let dump = |column: &str, value: &[u8]| {
        let start = format!(
            "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n\
             CREATE TABLE t (e enum('a'), v {column}, g tinyint AS (1000) STORED) CHARSET latin1;\n\
             INSERT IGNORE INTO t VALUES ('',DEFAULT,1),('',"
        );
        [start.as_bytes(), value, b",1);\n"].concat()
    };
    let refused = platform.restore(&app, dump("text", b"'K\xf6ln'")).await.unwrap_err();
    let cause = "line 3 of the dump would change a value: Incorrect string value: '\\xF6ln' for column `t`.`v`";
    assert!(refused.contains(cause) && refused.contains("SET NAMES latin1"), "{refused}");
    for (column, value, cause) in [
        ("text", "'🐘'", "Incorrect string value"),
        ("char(2)", "'abc'", "Data truncated for column 'v' at row 2"),
        ("enum('a')", "'b'", "Data truncated for column 'v' at row 2"),
        ("date", "''", "Data truncated for column 'v' at row 2"),
        ("tinyint", "128", "Out of range"),
        ("timestamp NULL", "'1960-01-01 00:00:00'", "Out of range"),
        ("int", "'x'", "Incorrect integer value"),
        ("uuid", "'x'", "Incorrect uuid value"),
        ("int NOT NULL DEFAULT 1", "NULL", "cannot be null"),
        ("int DEFAULT 1 UNIQUE", "1", "Duplicate entry"),
    ] {
        let refused = platform.restore(&app, dump(column, value.as_bytes())).await.unwrap_err();
        assert!(refused.contains("would change a value") && refused.contains(cause), "{refused}");
    }
    assert_eq!(run(&app, "SHOW TABLES").await.unwrap(), ["kept"]);

    let declared = [b"SET NAMES latin1;\n", &dump("text", b"'K\xf6ln'")[..]].concat();
    for (dump, stored) in [(declared, "4BF66C6E"), (dump("blob", b"'\xff'"), "FF")] {
        assert_eq!(platform.restore(&app, dump).await, Ok(Vec::new()));
        assert_eq!(run(&app, "SELECT MAX(HEX(v)) FROM t").await.unwrap(), [stored]);
    }
    check_skipped_objects(&platform, &app).await;
    check_inexact_tables(&platform, &app).await;
    check_rows_that_cannot_be_inserted(&platform, &app).await;
    check_computed_duplicates(&platform, &app).await;
    check_snapshot(&platform, &app).await;
    platform.stop().await;
}

/// Empties a database, runs `script` in it, and restores its dump into a new one. Returns that, and the warnings of both steps.
async fn copy_of(
    platform: &Platform,
    app: &Provisioned,
    script: &str,
) -> (Provisioned, Vec<String>) {
    platform.provider.reset(app).await.unwrap().finish(|_| {}).await.unwrap();
    query(app, script);
    let copy = platform.create().await;
    let warnings = platform.provider.copy(&copy, app).await.unwrap().finish(|_| {}).await.unwrap();
    (copy, warnings)
}

/// Migrations leave values that no INSERT accepts, and definitions that the server does not print exactly.
async fn check_rows_that_cannot_be_inserted(platform: &Platform, app: &Provisioned) {
    let script = "CREATE TABLE shops (id int PRIMARY KEY, stock int unsigned, name text CHARSET utf8mb4, lat float DEFAULT 52.520008);
        INSERT INTO shops (id, stock, name) VALUES (1, 0, '🐘'), (2, 1, 'b'), (3, 2, 'c');
        ALTER TABLE shops ADD place point NOT NULL, ADD area polygon NOT NULL;
        ALTER TABLE shops ADD spare bigint unsigned AS (stock - 1) VIRTUAL COMMENT 'a, (b',
          ADD label varchar(9) CHARSET latin1 AS (CONVERT(name USING latin1)) VIRTUAL;
        UPDATE shops SET place = POINT(1, 2) WHERE id = 2;
        CREATE SEQUENCE rewound START WITH 100;
        ALTER SEQUENCE rewound RESTART WITH 5;";
    let (copy, warnings) = copy_of(platform, app, script).await;
    assert_warnings(&warnings, &[]);
    let contents = "SHOW CREATE TABLE shops; SELECT id, name, label, HEX(place), HEX(area) FROM shops;
        SELECT spare FROM shops WHERE id = 3; SELECT CAST(DEFAULT(lat) AS DOUBLE), NEXTVAL(rewound) FROM shops";
    assert_eq!(query(&copy, contents), query(app, contents));

    let script = "CREATE TABLE jobs (id int) WITH SYSTEM VERSIONING;
        INSERT INTO jobs VALUES (1), (2);
        DELETE FROM jobs WHERE id = 2;
        SET timestamp = 1700000000;
        INSERT INTO jobs VALUES (3);
        DELETE FROM jobs WHERE id = 3;
        CREATE TABLE relaxed AS SELECT 1 AS id;
        ALTER TABLE relaxed ADD place point NOT NULL;
        ALTER TABLE relaxed MODIFY place point NULL;
        SET sql_mode = '';
        CREATE TABLE cased (letter enum('a', 'A'));";
    let (copy, warnings) = copy_of(platform, app, script).await;
    assert_warnings(&warnings, &["table \"jobs\"", "column \"place\"", "'letter'"]);
    assert_eq!(query(&copy, "SELECT id FROM jobs FOR SYSTEM_TIME ALL ORDER BY id"), "1\n2\n");
}

/// The app commits while the dump waits between two tables, after it has read a default through a temporary table.
async fn check_snapshot(platform: &Platform, app: &Provisioned) {
    query(app, "CREATE TABLE a (f float DEFAULT 0.1); CREATE TABLE b (note text)");
    let mut writer = connect(app).await.unwrap();
    writer.execute("LOCK TABLES b WRITE").await.unwrap();
    let write = async {
        let waiting = "SELECT id FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'";
        let mut admin = admin(&platform.server).await.unwrap();
        until("the dump waits", async || !admin.query(waiting).await.unwrap().is_empty()).await;
        writer.execute("INSERT INTO b VALUES ('too late')").await.unwrap();
        writer.execute("UNLOCK TABLES").await.unwrap();
    };
    let (dump, ()) = tokio::join!(platform.dump(app), write);
    assert!(dump.contains("CREATE TABLE `b`") && !dump.contains("too late"), "{dump}");
}

/// Days that differ in the app's time zone are the same in UTC.
async fn check_computed_duplicates(platform: &Platform, app: &Provisioned) {
    let script = "SET time_zone = '+09:00';
        CREATE TABLE users (id int PRIMARY KEY);
        INSERT INTO users VALUES (1);
        CREATE TABLE visits (user int REFERENCES users (id), at timestamp, day date AS (DATE(at)) STORED,
          hour int AS (HOUR(at)) VIRTUAL, UNIQUE daily (day), UNIQUE hourly (user, hour));
        INSERT INTO visits (user, at) VALUES (1, '2026-01-01 12:00'), (1, '2026-01-02 03:00');";
    let (copy, warnings) = copy_of(platform, app, script).await;
    assert_warnings(&warnings, &["column \"day\"", "index \"daily\" was not restored"]);
    assert_eq!(query(&copy, "SELECT hour FROM visits ORDER BY at"), "3\n18\n");
    for (row, code) in [("1, '2026-05-05 03:00'", 1062), ("2, NULL", 1452)] {
        let refused = run(&copy, &format!("INSERT INTO visits (user, at) VALUES ({row})")).await;
        assert_eq!(refused.unwrap_err().code(), Some(code));
    }
}

async fn check_skipped_objects(platform: &Platform, app: &Provisioned) {
    let dump = b"CREATE TABLE t (a json COMMENT 'K\xf6ln') SELECT '1' AS a;
        CREATE VIEW mysql_only AS SELECT a->>'$' FROM t;
        CREATE VIEW elsewhere AS SELECT * FROM other.t;
        CREATE FUNCTION f() RETURNS int RETURN undeclared;
        CREATE EVENT malformed ON SCHEDULE EVERY 0 DAY DO DO 1;
        SET sql_notes = 0;
        CREATE EVENT past ON SCHEDULE AT '2001-01-01' DO DO 1;
        CREATE PROCEDURE p() SELECT 'K\xf6ln';
        CREATE VIEW fine AS SELECT * FROM t;";
    let warnings =
        platform.restore(app, [b"SET sql_mode = '';", &dump[..]].concat()).await.unwrap();
    let skipped = ["\"mysql_only\"", "\"elsewhere\"", "function \"f\"", "\"malformed\""];
    assert_warnings(&warnings, &[&skipped[..], &["line 1 of", "line 7 of", "line 8 of"]].concat());
    assert_eq!(run(app, "SELECT a FROM fine").await.unwrap(), ["1"]);
}

async fn check_inexact_tables(platform: &Platform, app: &Provisioned) {
    platform.provider.reset(app).await.unwrap().finish(|_| {}).await.unwrap();
    let mut session = connect(app).await.unwrap();
    for sql in [
        "CREATE TABLE discarded (a int)",
        "ALTER TABLE discarded DISCARD TABLESPACE",
        "CREATE TABLE by_transaction (a int, s bigint unsigned AS ROW START, e bigint unsigned AS ROW END, \
         PERIOD FOR SYSTEM_TIME (s, e)) WITH SYSTEM VERSIONING",
        "INSERT INTO by_transaction (a) VALUES (1)",
        "CREATE TABLE visits (at timestamp NULL, day date AS (DATE(at)) STORED, second int AS (SECOND(at)) STORED)",
        "CREATE TABLE parent (id int PRIMARY KEY, code int, KEY by_code (code))",
        "CREATE TABLE second (id int, code int, answer enum('why?', 'no') CHECK (answer <> 'no' OR id > 0), \
         CONSTRAINT a_stale FOREIGN KEY (code) REFERENCES parent (code), \
         CONSTRAINT b_valid FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)",
        "SET foreign_key_checks = 0",
        "INSERT INTO second VALUES (1, 2, 'no')",
        "ALTER TABLE parent DROP INDEX by_code",
        "SET time_zone = '+09:00'",
        "INSERT INTO visits (at) VALUES ('2026-01-02 03:00:00')",
    ] {
        session.execute(sql).await.unwrap();
    }
    let warnings = platform.provider.dump(app).await.unwrap().finish(|_| {}).await.unwrap();
    assert_warnings(&warnings, &["\"discarded\"", "\"by_transaction\"", "column \"day\""]);
    let warnings = platform.restore(app, platform.dump(app).await).await.unwrap();
    assert_warnings(&warnings, &["foreign key \"a_stale\" was not restored"]);
    let keys = "SELECT constraint_name FROM information_schema.referential_constraints";
    assert_eq!(run(app, keys).await.unwrap(), ["b_valid"]);
    assert_eq!(run(app, "SELECT answer FROM second").await.unwrap(), ["no"]);
    assert_eq!(run(app, "SELECT a FROM by_transaction").await.unwrap(), ["1"]);
}
