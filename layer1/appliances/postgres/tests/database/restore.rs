//! Users' dumps of every format are restored in place, as `flynn pg restore` does, or replace the database.

use std::io::Write as _;
use std::process::Stdio;

use appliance_api::provider::Provisioned;
use futures_util::TryStreamExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::server::Mode::{Clean, Merge, Replace};
use crate::server::{Server, run};
use crate::support::{TIMEOUT, query, superuser};

const FILL: &str = "CREATE EXTENSION citext; CREATE SCHEMA audit; CREATE TYPE kind AS ENUM ('a', 'b'); \
    CREATE TABLE users (id serial PRIMARY KEY, mail citext UNIQUE, kind kind); \
    CREATE TABLE audit.log (who int REFERENCES users (id), what text); \
    CREATE FUNCTION greet() RETURNS text LANGUAGE sql AS $$ SELECT 'GRANT;' $$; \
    INSERT INTO users (mail, kind) VALUES ('Ada@x.test', 'b'); \
    INSERT INTO audit.log VALUES (1, E'two\\nlines; \\\\. Köln'); SELECT lo_from_bytea(77, 'large');";
const QUERY: &str = "SELECT concat_ws('|', greet(), kind, what, encode(lo_get(77), 'escape')) \
    FROM users JOIN audit.log ON who = id WHERE mail = 'ada@X.test'";
const EXPECTED: &str = "GRANT;|b|two\nlines; \\. Köln|large";

/// The output of one of PostgreSQL's own programs.
async fn tool(program: &str, on: &Provisioned, args: &[&str], input: &[u8]) -> Vec<u8> {
    let mut command = Command::new(kit_pg::test_server::programs().join(program));
    command.args(args).arg(&on.env["DATABASE_URL"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).await.unwrap();
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

async fn pg_dump(of: &Provisioned, args: &str) -> Vec<u8> {
    tool("pg_dump", of, &args.split(' ').collect::<Vec<_>>(), b"").await
}

/// The options of `flynn pg dump --format plain`.
const PLAIN: &str = "--no-owner --no-acl --encoding=UTF8 --clean --if-exists";

/// A tar of a dump in the directory format, after `edit` has changed its table of contents.
async fn directory(of: &Provisioned, options: &str, edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let parent = tempfile::tempdir().unwrap();
    let files = parent.path().join("files");
    pg_dump(of, &format!("-Fd {options} --file={}", files.display())).await;
    let mut contents = std::fs::read(files.join("toc.dat")).unwrap();
    edit(&mut contents);
    std::fs::write(files.join("toc.dat"), contents).unwrap();
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_dir_all("backup", &files).unwrap();
    tar.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_format_of_pg_dump_is_restored_or_changes_nothing() {
    let server = Server::start().await;
    let (shop, other) = (server.create().await, server.create().await);
    run(&shop, FILL).await;
    let plain = String::from_utf8(pg_dump(&shop, "-Fp").await).unwrap();
    assert!(plain.contains("OWNER TO"));
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let versions = "SET default_with_oids = false;\nSET future = 1;\nSET row_security";
    let dumps = [
        ("custom", pg_dump(&shop, "-Fc").await),
        ("tar", pg_dump(&shop, "-Ft").await),
        ("directory", directory(&shop, "-Z1", |_| {}).await),
        ("plain", plain.clone().into()),
        ("no final newline", plain.trim_end().into()),
        ("other versions", plain.replace("SET row_security", versions).into()),
        ("gzip", gzip(plain.as_bytes())),
        ("UTF-16", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("inserts", pg_dump(&shop, "--inserts --create").await),
        ("Latin-1", pg_dump(&shop, "--encoding=LATIN1").await),
        ("Latin-1 inserts", pg_dump(&shop, "-Fc --inserts --encoding=LATIN1").await),
    ];
    for (kind, dump) in &dumps {
        // A replacement waits for a checkpoint, so it is tried once for each way of reading a file.
        let is_replaced = ["directory", "plain", "Latin-1 inserts"].contains(kind);
        for mode in [Clean].into_iter().chain(is_replaced.then_some(Replace)) {
            assert_eq!(server.restore(&other, dump, mode).await.as_deref(), Ok(""), "{kind}");
            assert_eq!(run(&other, QUERY).await, EXPECTED, "{kind} {mode:?}");
            run(&other, "UPDATE audit.log SET what = 'changed'").await;
        }
        // A tar ends with a script that pg_restore does not read.
        let unused = dump.windows(12).position(|part| part == b"restore.sql\0");
        let cut = &dump[..unused.unwrap_or(dump.len()) * 2 / 3];
        let error = server.restore(&other, cut, Clean).await.expect_err(kind);
        assert_eq!(run(&other, "SELECT what FROM audit.log").await, "changed", "{kind}: {error}");
    }

    // This tar ends with a member's header.
    let tar = &dumps[1].1;
    let header = tar.chunks(512).skip(1).position(|block| block[257..].starts_with(b"ustar"));
    let error = server.restore(&other, &tar[..(header.unwrap() + 2) * 512], Clean).await;
    assert!(error.as_ref().is_err_and(|error| error.contains("truncated or damaged")), "{error:?}");

    // Without --clean, the objects that are not in the dump stay.
    run(&shop, "CREATE TABLE kept AS SELECT 7").await;
    for dump in [dumps[0].1.clone(), dumps[1].1.clone(), pg_dump(&shop, PLAIN).await] {
        run(&shop, "DROP TABLE audit.log").await;
        assert_eq!(server.restore(&shop, &dump, Merge).await.as_deref(), Ok(""));
        assert_eq!([run(&shop, QUERY).await, run(&shop, "TABLE kept").await], [EXPECTED, "7"]);
    }
    let error = server.restore(&shop, plain.as_bytes(), Merge).await.unwrap_err();
    assert!(error.contains("already exists. Use --clean"), "{error}");
    let rows = pg_dump(&shop, "--data-only --table=kept").await;
    assert_eq!(server.restore(&shop, &rows, Merge).await.as_deref(), Ok(""));
    assert_eq!(run(&shop, "TABLE kept").await, "7\n7");

    let unused = server.create().await;
    for options in ["-Fc", PLAIN] {
        let empty = pg_dump(&unused, options).await;
        assert_eq!(server.restore(&unused, &empty, Merge).await.as_deref(), Ok(""));
        for mode in [Merge, Clean, Replace] {
            let error = server.restore(&shop, &empty, mode).await.unwrap_err();
            assert!(error.contains("flynn pg reset"), "{options} {mode:?}: {error}");
        }
    }
    assert_eq!(run(&shop, QUERY).await, EXPECTED);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_of_postgresql_18_is_restored() {
    // Written by `pg_dump --format=custom --statistics` 18.6.
    const DUMP: &[u8] = include_bytes!("postgres18.dump");
    let server = Server::start().await;
    let target = server.create().await;
    for mode in [Merge, Replace] {
        let warnings = server.restore(&target, DUMP, mode).await.unwrap();
        let expected = [
            "public.child, the NOT NULL constraint on a was restored as a CHECK",
            "public.people, the virtual column shout was restored as a stored one",
            "public.solo, the NOT NULL constraint on a was restored as a CHECK",
            "not restored: COMMENT ON CONSTRAINT name_required",
            "ADD CONSTRAINT a_required NOT NULL a NOT VALID",
        ];
        assert_eq!(warnings.lines().count(), expected.len(), "{warnings}");
        assert!(expected.iter().all(|warning| warnings.contains(warning)), "{warnings}");
        let rows = "SELECT concat_ws(' ', name, doubled, shout, a, c, at, count, encode(lo_get(5000), 'escape')) \
                    FROM teams, people, child, events, counts";
        assert_eq!(run(&target, rows).await, "Köln 4 ADA 1 3 2025-01-01 1 abc");
        let null = "INSERT INTO child VALUES (NULL, 1, 1)";
        query(&target.env["DATABASE_URL"], null).await.unwrap_err();
    }
    // The tar format has its own names for the files of large objects.
    server.restore(&target, &pg_dump(&target, "-Ft").await, Clean).await.unwrap();
    assert_eq!(run(&target, "SELECT encode(lo_get(5000), 'escape')").await, "abc");
    let plain =
        "-- Dumped from database version 18.1\nCREATE TABLE u (id uuid DEFAULT uuidv7());\n";
    let error = server.restore(&target, plain.as_bytes(), Clean).await.unwrap_err();
    assert!(error.contains("from the newer PostgreSQL 18") && error.contains("uuidv7"), "{error}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heroku_internals_are_skipped_and_stale_objects_cost_no_rows() {
    let server = Server::start().await;
    let (heroku, target) = (server.create().await, server.create().await);
    server.alter_role(&heroku, "SUPERUSER").await;
    let objects = "CREATE SCHEMA _heroku; CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext; \
        CREATE FUNCTION _heroku.create_ext() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; \
        CREATE TABLE users (email heroku_ext.citext, _heroku int); INSERT INTO users VALUES ('Ada', 1); \
        CREATE EVENT TRIGGER log_create_ext ON ddl_command_end EXECUTE FUNCTION _heroku.create_ext()";
    run(&heroku, objects).await;
    let variants = [
        ("-Fc", Replace),
        ("-Fc --quote-all-identifiers", Merge),
        ("-Fp", Clean),
        ("--quote-all-identifiers --clean --if-exists", Merge),
    ];
    for (options, mode) in variants {
        let notes = server.restore(&target, &pg_dump(&heroku, options).await, mode).await.unwrap();
        assert_eq!(notes, "skipping Heroku's schema _heroku and its event triggers", "{options}");
        let found =
            "SELECT _heroku FROM users WHERE email = 'ada' AND to_regnamespace('_heroku') IS NULL";
        assert_eq!(run(&target, found).await, "1", "{options}");
    }
    let own = "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; \
               CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()";
    run(&heroku, own).await;
    for (options, _) in variants {
        let error = server.restore(&target, &pg_dump(&heroku, options).await, Clean).await;
        assert!(error.as_ref().unwrap_err().contains("event trigger \"audit\""), "{error:?}");
    }

    let source = server.create().await;
    let stale = "CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9'; \
        CREATE TABLE t (n int CONSTRAINT small CHECK (n < most()) CONSTRAINT positive CHECK (n > 0), \
          word text) PARTITION BY RANGE (n); \
        CREATE TABLE part PARTITION OF t DEFAULT; CREATE TABLE words AS SELECT 'COMMIT;' AS word; \
        COMMENT ON CONSTRAINT positive ON t IS 'kept'; INSERT INTO t VALUES (1), (7); \
        CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 5'; \
        CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'; \
        CREATE TABLE rates (n int, rate int GENERATED ALWAYS AS (same(n)) STORED); \
        CREATE FUNCTION rate() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT rate FROM rates); END'; \
        CREATE TABLE sales (n int, total int GENERATED ALWAYS AS (n * rate()) STORED); \
        INSERT INTO rates VALUES (2); INSERT INTO sales VALUES (3); \
        CREATE MATERIALIZED VIEW totals AS SELECT total FROM sales";
    run(&source, stale).await;
    let checks = "SELECT concat_ws('|', conname, convalidated, obj_description(oid, 'pg_constraint')) \
                  FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1";
    for options in ["-Fc", PLAIN] {
        let notes = server.restore(&target, &pg_dump(&source, options).await, Merge).await.unwrap();
        assert!(notes.ends_with("ALTER TABLE public.t VALIDATE CONSTRAINT small"), "{notes}");
        assert_eq!(notes.lines().count(), 1, "{notes}");
        let rows = "SELECT concat_ws('|', sum(n), (TABLE words), (TABLE totals)) FROM t";
        assert_eq!(run(&target, rows).await, "8|COMMIT;|6", "{options}");
        assert_eq!(run(&target, checks).await, "positive|t|kept\nsmall|f", "{options}");
    }
    // The app's role could not dump this table with row-level security.
    let refresh = "REFRESH MATERIALIZED VIEW";
    let force = "ALTER TABLE sales ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;";
    let dump = String::from_utf8(pg_dump(&source, PLAIN).await).unwrap();
    let dump = dump.replace(refresh, &format!("{force}\n{refresh}"));
    let notes = server.restore(&target, dump.as_bytes(), Merge).await.unwrap();
    assert!(notes.contains("not restored: REFRESH MATERIALIZED VIEW public.totals"), "{notes}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn awkward_data_survives_every_format() {
    let server = Server::start().await;
    let script = async |on: &Provisioned, name: &str| {
        let file = format!("--file=../../../tests/data/awkward/{name}");
        String::from_utf8(tool("psql", on, &["-X", &file], b"").await).unwrap()
    };
    let shop = server.create().await;
    script(&shop, "postgres.sql").await;
    run(&shop, "ALTER TABLE secrets NO FORCE ROW LEVEL SECURITY").await;
    let expected = script(&shop, "postgres-fingerprint.sql").await;
    let check = async |database: &Provisioned, dump: &[u8], has_settings: bool| {
        let notes = server.restore(database, dump, Merge).await.unwrap();
        let found = script(database, "postgres-fingerprint.sql").await;
        let wanted = expected.lines().filter(|it| has_settings || !it.starts_with("setting|"));
        let differs = wanted.clone().zip(found.lines()).find(|(one, other)| one != other);
        assert!(wanted.eq(found.lines()), "{differs:#?}\n{notes}");
        assert!(
            notes.lines().count() == 8 && notes.lines().all(|it| it.contains("stale")),
            "{notes}"
        );
    };
    let custom = server.provider.dump(&shop).await.unwrap().into_data();
    let custom = custom.try_collect::<Vec<_>>().await.unwrap().concat();
    let (tar, plain) = (pg_dump(&shop, "-Ft -EUTF8").await, pg_dump(&shop, PLAIN).await);
    for (dump, has_settings) in [(&custom, true), (&tar, true), (&plain, false)] {
        check(&server.create().await, dump, has_settings).await;
        check(&shop, dump, true).await;
    }
    // A restored database has constraints that are NOT VALID, which a dump writes differently.
    for options in ["-Fc -EUTF8", PLAIN] {
        let other = server.create().await;
        server.restore(&other, &pg_dump(&shop, options).await, Merge).await.unwrap();
        assert_eq!(run(&other, "SELECT count(*) FROM stale.rows").await, "2");
    }
    server.restore(&shop, b"CREATE TABLE t (n int)", Clean).await.unwrap();
    assert_eq!(run(&shop, "SELECT count(*) FROM pg_largeobject_metadata").await, "0");
    server.stop().await;
}

/// Quotes, comments and rows that contain what would be a command outside of them.
const HANDWRITTEN: &str = concat!(
    r#"CREATE TABLE t (n serial, a text); CREATE TABLE "a;""b" (begin text, a$b$ text);
    BEGIN; INSERT INTO t (a) VALUES ('a\'), (E'b\';\\'), (e'c''\';'), ('\! d'), (':e :''f'''), (U&'\0067;');
    /* GRANT; /* nested ' */ \! h */ INSERT INTO t (a) -- it's;
      VALUES ($x$ $$; \q $x$), ($$'$$ || 1::text); COMMIT WORK;;
    CREATE FUNCTION g() RETURNS text BEGIN ATOMIC SELECT 1; SELECT CASE WHEN true THEN 'i;' END; END;
    CREATE RULE r AS ON INSERT TO "a;""b" DO ALSO (INSERT INTO t (a) VALUES (g()); INSERT INTO t (a) VALUES ('j'));
    INSERT INTO "a;""b" VALUES ('k', 'l'); PREPARE p (text) AS INSERT INTO t (a) VALUES ($1); EXECUTE p ('m');
    SET standard_conforming_strings = off;
    INSERT INTO t (a) VALUES ('n\';'); SET standard_conforming_strings = on;
    BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; END;
    copy t (a) from STDIN with (format csv); INSERT INTO t (a) VALUES ('after the rows');
"#,
    "GRANT;\n\\! o\n\"p\n'\"\n\\.\n-- q\rINSERT INTO t (a) VALUES ('r');\nINSERT INTO t (a) VALUES ('last')"
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sql_is_read_as_psql_does_and_gets_only_the_rights_of_the_app() {
    let server = Server::start().await;
    let (shop, other) = (server.create().await, server.create().await);
    tool("psql", &other, &["-X", "--set=ON_ERROR_STOP=1"], HANDWRITTEN.as_bytes()).await;
    server.restore(&shop, HANDWRITTEN.as_bytes(), Merge).await.unwrap();
    let rows = "SELECT a FROM t ORDER BY n";
    let expected = run(&other, rows).await;
    assert!(expected.ends_with("after the rows\nr\nlast"), "{expected}");
    assert_eq!(run(&shop, rows).await, expected);

    let files = crate::support::volume();
    let file = files.path().join("private").display().to_string();
    std::fs::write(&file, "1\tprivate\n").unwrap();
    let stranger = &other.env["PGUSER"];
    for (sql, reason) in [
        (format!("\\i {file}"), "psql meta-command \\i"),
        (format!("\\connect postgres \\copy t from {file}"), "psql meta-command"),
        ("SELECT 'SELECT 1' \\gexec".to_owned(), "psql meta-command \\gexec"),
        ("SELECT :'DBNAME';".to_owned(), "syntax error"),
        (format!("COPY t FROM '{file}';"), "permission denied"),
        ("COPY t FROM PROGRAM 'true';".to_owned(), "permission denied"),
        (format!("SELECT set_config('role', '{stranger}', false);"), "permission denied"),
        (
            "SET SESSION AUTHORIZATION flynn; RESET ROLE; TABLE pg_authid;".to_owned(),
            "permission denied",
        ),
        ("\\connect postgres flynn\nTABLE pg_authid;".to_owned(), "permission denied"),
        ("COMMIT; /**/END/**/WORK; CREATE TABLE t ();".to_owned(), "already exists"),
        ("DO $$ BEGIN COMMIT; END $$;".to_owned(), "invalid transaction termination"),
        ("ROLLBACK; DELETE FROM t;".to_owned(), "one transaction"),
        ("COPY missing FROM stdin;\n1\n\\.\n".to_owned(), "does not exist"),
        ("COPY t (n) FROM stdin;\n1\nx\n\\.\n".to_owned(), "COPY t, line 2, column n: invalid"),
        ("COPY t (n) FROM stdin;\n1\n".to_owned(), "truncated"),
        ("INSERT INTO t (a) VALUES ('half".to_owned(), "truncated"),
        ("-- PostgreSQL database dump\nSELECT 1;\n".to_owned(), "truncated"),
        ("-- PostgreSQL database cluster dump\n".to_owned(), "pg_dumpall"),
    ] {
        let script = format!("DELETE FROM t;\n{sql}");
        let error = server.restore(&shop, script.as_bytes(), Merge).await.unwrap_err();
        assert!(error.contains(reason), "{sql}: {error}");
        assert_eq!(run(&shop, rows).await, expected, "{sql}");
    }
    let error =
        server.restore(&shop, b"CREATE TABLE u (); INSERT INTO v VALUES (1)", Replace).await;
    assert!(error.unwrap_err().contains("\"v\" does not exist"));

    // A table of contents names the files with the rows. A string in it follows its sign and length.
    let source = server.create().await;
    run(&source, "CREATE TABLE t AS SELECT 1 AS n, 'own' AS a").await;
    let outside = directory(&source, "-Z0", |contents| {
        let end = contents.windows(4).rposition(|part| part == b".dat").unwrap() + 4;
        let start = contents[..end].iter().rposition(|byte| *byte == 0).unwrap() + 1;
        let name = format!("../../../../../../../..{file}");
        contents[start - 4] = name.len().try_into().unwrap();
        contents.splice(start..end, name.bytes());
    });
    let error = server.restore(&shop, &outside.await, Clean).await.unwrap_err();
    assert!(error.contains("pg_restore failed") && error.contains("private"), "{error}");

    // The part that arrives is a valid script.
    let parts = [
        Ok(bytes::Bytes::from("DELETE FROM t;\n".repeat(100_000))),
        Err(std::io::Error::other("cut")),
    ];
    let body = futures_util::stream::iter(parts);
    server.provider.load(&shop, false, |request| request.body_stream(body)).await.unwrap_err();
    server.restore(&shop, b"CREATE TABLE later ()", Merge).await.unwrap();
    assert_eq!(run(&shop, rows).await, expected);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_insert_of_an_archive_changes_nothing() {
    let server = Server::start().await;
    let shop = server.create().await;
    let stale = "CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9'; \
        CREATE TABLE t (n int CHECK (n < most())); INSERT INTO t VALUES (1), (7); \
        CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 5'";
    run(&shop, stale).await;
    let inserts = server.restore(&shop, &pg_dump(&shop, "-Fc --inserts").await, Replace).await;
    assert!(inserts.as_ref().is_err_and(|error| error.contains("not loaded")), "{inserts:?}");
    assert_eq!(run(&shop, "SELECT sum(n)::text FROM t").await, "8");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_in_place_changes_nothing_if_its_client_disconnects() {
    let server = Server::start().await;
    let shop = server.create().await;
    run(&shop, "CREATE TABLE t AS SELECT 8 AS n").await;
    let until_sleeping = async |count: &str| {
        let sleeping =
            "SELECT count(*)::text FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'";
        let started = std::time::Instant::now();
        while query(&superuser(server.port), sleeping).await.unwrap() != [count] {
            assert!(started.elapsed() < TIMEOUT, "the number of restores is not {count}");
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let script = b"TRUNCATE t; SELECT pg_sleep(600);";
    tokio::select! {
        result = server.restore(&shop, script, Merge) => panic!("{result:?}"),
        () = until_sleeping("1") => {}
    }
    until_sleeping("0").await;
    assert_eq!(run(&shop, "SELECT sum(n)::text FROM t").await, "8");
    server.stop().await;
}

/// A newer version of an extension has other configuration tables, as PostGIS 3.6 has in `topology`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_without_rows_needs_neither_its_table_nor_its_columns() {
    let server = Server::start().await;
    let dump = "CREATE TABLE t (id int);\nCOPY t (id, useslargeids) FROM stdin;\n\\.\n\
        COPY topology.newer (id) FROM stdin;\n\\.\nCOPY pg_catalog.pg_am (amname) FROM stdin;\r\n\\.\r\n\
        COPY t (id) FROM stdin;\n7\n\\.\n";
    let database = server.create().await;
    for mode in [Merge, Clean, Replace] {
        assert_eq!(server.restore(&database, dump.as_bytes(), mode).await.unwrap(), "");
        assert_eq!(run(&database, "TABLE t").await, "7");
    }
    let with_rows = b"COPY t (id, useslargeids) FROM stdin;\n1\tt\n\\.\n";
    let refused = server.restore(&database, with_rows, Merge).await.unwrap_err();
    assert!(refused.contains("useslargeids"), "{refused}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_restore_fails_without_an_index_but_not_without_a_comment() {
    let mut server = Server::start().await;
    server.provider = server.provider.clone().requiring_complete_restores();
    let source = server.create().await;
    let target = server.create().await;
    let objects = "CREATE EXTENSION citext; CREATE TABLE users (n int); INSERT INTO users VALUES (1), (2); \
        GRANT SELECT ON users TO PUBLIC; COMMENT ON SCHEMA public IS 'ours'; \
        CREATE FUNCTION key(n int) RETURNS int IMMUTABLE RETURN n; CREATE UNIQUE INDEX one ON users (key(n))";
    run(&source, objects).await;
    let complete = server.dump(&source).await;
    run(&source, "CREATE OR REPLACE FUNCTION key(n int) RETURNS int IMMUTABLE RETURN 0").await;
    let incomplete = server.dump(&source).await;

    for mode in [Merge, Clean, Replace] {
        server.restore(&target, &complete, mode).await.unwrap();
        run(&target, "INSERT INTO users VALUES (3)").await;
        let error = server.restore(&target, &incomplete, mode).await.unwrap_err();
        assert!(
            error.contains("completely: not restored: CREATE UNIQUE INDEX one"),
            "{mode:?}: {error}"
        );
        assert_eq!(run(&target, "SELECT count(*) FROM users").await, "3");
    }
    server.stop().await;
}
