//! Loading a cluster backup: no row is lost, no app blocks another one, and no app's code runs as a superuser.

use std::io::Cursor;

use appliance_postgres::load::{LoadError, load_cluster};
use kit_tasks::Tasks;
use serde_json::Value;

use crate::single_server::{known_volume, provisioner, start, until_running};
use crate::support::{PASSWORD, TIMEOUT, connection, free_port, query, superuser};

/// A partition whose row no longer belongs to it.
pub(crate) const UNLOADABLE: &str = "
    CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
    CREATE TABLE parted (a int) PARTITION BY LIST (f(a));
    CREATE TABLE broken PARTITION OF parted FOR VALUES IN (1);
    INSERT INTO parted VALUES (0);
    CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2; END';
    CREATE TABLE intact AS SELECT 7";

/// Rows that pass their constraints only within this transaction, and objects that are hard to parse or load.
const SHOP: &str = r#"
    CREATE EXTENSION citext;
    CREATE DOMAIN future AS timestamptz CHECK (VALUE >= now());
    CREATE TABLE offers (until timestamptz CHECK (until >= now()), also future, n int CONSTRAINT positive CHECK (n > 0));
    COMMENT ON CONSTRAINT positive ON offers IS 'it''s;
\connect postgres';
    CREATE TABLE child (CONSTRAINT positive CHECK (n > 0)) INHERITS (offers);
    CREATE TABLE parts (n int, until timestamptz CHECK (until >= now())) PARTITION BY LIST (n);
    CREATE TABLE part PARTITION OF parts DEFAULT;
    INSERT INTO offers VALUES (now(), now(), 1);
    INSERT INTO child VALUES (now(), now(), 2);
    INSERT INTO parts VALUES (1, now());
    CREATE FUNCTION is_super() RETURNS bool LANGUAGE sql BEGIN ATOMIC
        SELECT CASE WHEN rolsuper THEN true ELSE false END FROM pg_roles WHERE rolname = session_user; END;
    CREATE TABLE guarded (id serial PRIMARY KEY, word citext CHECK (NOT is_super()));
    INSERT INTO guarded (word) VALUES (E'\\.\n');
    CREATE MATERIALIZED VIEW loaded_by AS SELECT is_super();
    CREATE MATERIALIZED VIEW ratio AS SELECT 1 / (2 - n) FROM ONLY offers;
    UPDATE ONLY offers SET n = 2;
    CREATE FUNCTION fold(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1::citext::text)';
    CREATE TABLE people (name text, folded text GENERATED ALWAYS AS (fold(name)) STORED);
    INSERT INTO people VALUES ('Ada');
    SELECT lo_from_bytea(4242, 'large')"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_format_1_backup_restores_despite_problems_in_app_databases() {
    let (data, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    until_running(&start(data.path(), port, &tasks).await).await;
    let provider = provisioner(port, &tasks).await;
    let create = async || provider.post_json::<_, Value>("/databases", &Value::Null).await.unwrap();
    let (controller, blobs) = (create().await, create().await);
    let (shop, broken) = (create().await, create().await);
    let variable = |of: &Value, name: &str| of["env"][name].as_str().unwrap().to_owned();
    let run =
        async |of: &Value, sql: &str| query(&variable(of, "DATABASE_URL"), sql).await.unwrap();
    run(&controller, "CREATE TABLE apps AS SELECT 'shop'").await;
    run(&blobs, "CREATE TABLE files AS SELECT 'slug'").await;
    run(&shop, SHOP).await;
    run(&broken, UNLOADABLE).await;
    let (name, owner) = (variable(&shop, "PGDATABASE"), variable(&shop, "PGUSER"));
    let by_operator = format!(
        r#"CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw;
        CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw;
        CREATE USER MAPPING FOR "{owner}" SERVER remote;
        GRANT USAGE ON FOREIGN SERVER remote TO "{owner}";
        CREATE FOREIGN TABLE far (n int) SERVER remote; ALTER FOREIGN TABLE far OWNER TO "{owner}";
        ALTER DATABASE "{name}" SET work_mem = '7MB';
        ALTER DATABASE "{name}" SET default_transaction_read_only = on;
        ALTER DATABASE "{name}" SET flynn.disk_full = on"#
    );
    query(&superuser(port).replace("/postgres?", &format!("/{name}?")), &by_operator)
        .await
        .unwrap();

    let platform = [variable(&controller, "PGDATABASE"), variable(&blobs, "PGDATABASE")];
    let mut dump = tokio::process::Command::new("bash");
    dump.args(["-c", include_str!("format_1.sh"), "backup"]).args(&platform);
    dump.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "flynn"), ("PGPASSWORD", PASSWORD)]);
    dump.env("PATH", format!("{}:/usr/bin:/bin", kit_pg::test_server::programs().display()));
    dump.env("PGDATABASE", "postgres").env("PGPORT", port.to_string());
    let dump = dump.output().await.unwrap();
    assert!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
    let server = connection(port);
    let load = async |platform: &[String], bytes: &[u8]| {
        load_cluster(&tasks, &server, platform, Cursor::new(bytes.to_vec())).await
    };

    let interrupted = load(&platform, &dump.stdout[..dump.stdout.len() * 3 / 4]).await;
    assert!(matches!(interrupted, Err(LoadError::Read(_))), "{interrupted:?}");
    let empty = load(&[], b"").await;
    assert!(matches!(empty, Err(LoadError::NoDatabase)), "{empty:?}");
    let reports = load(&platform, &dump.stdout).await.unwrap();
    assert_eq!(run(&controller, "TABLE apps").await, ["shop"]);
    assert_eq!(run(&blobs, "TABLE files").await, ["slug"]);
    assert_eq!(run(&broken, "TABLE intact").await, ["7"]);
    let (of_shop, of_broken): (Vec<_>, Vec<_>) = reports.iter().partition(|it| it.database == name);
    assert!(of_broken[0].errors[0].contains("COPY public.broken"), "{reports:#?}");
    assert_eq!((of_shop[0].errors.len(), of_shop[0].warnings.len()), (0, 4), "{reports:#?}");
    for object in ["offers_until_check", "parts_until_check", "future_check", "VIEW public.ratio"] {
        assert!(of_shop[0].warnings.iter().any(|it| it.contains(object)), "{reports:#?}");
    }
    for (sql, expected) in [
        ("SELECT (SELECT count(*) FROM offers) + (SELECT count(*) FROM parts)", "3"),
        ("SELECT count(*) FROM pg_constraint WHERE NOT convalidated", "5"),
        ("SELECT count(*) FROM pg_constraint WHERE conname = 'positive' AND conislocal", "2"),
        ("SELECT count(*) FROM pg_description WHERE description LIKE 'it''s;%postgres'", "1"),
        ("TABLE loaded_by", "f"),
        ("SELECT folded FROM people", "ada"),
        ("SELECT word FROM guarded", "\\.\n"),
        ("INSERT INTO guarded DEFAULT VALUES RETURNING id", "2"),
        ("SELECT encode(lo_get(4242), 'escape')", "large"),
        ("SELECT count(*) FROM pg_foreign_table, dblink_get_connections()", "1"),
        ("SELECT has_database_privilege('public', current_database(), 'CONNECT')", "f"),
        ("SHOW work_mem", "7MB"),
    ] {
        assert_eq!(run(&shop, sql).await, [expected], "{sql}");
    }

    let lock_out = format!("ALTER ROLE \"{owner}\" SET local_preload_libraries = missing");
    query(&superuser(port), &lock_out).await.unwrap();
    let script = format!(
        "CREATE DATABASE other;\nALTER DATABASE other OWNER TO \"{owner}\";\nCREATE TABLE public.t (n int);\n\
         COPY public.t (n, newer) FROM stdin;\n\\.\nCOPY public.missing (n) FROM stdin;\n1\n\\.\nCOPY public.t (n) FROM stdin;\n2\n\\.\n"
    );
    let reports = load(&[], script.as_bytes()).await.unwrap();
    assert_eq!(reports[0].errors.len(), 1, "{reports:#?}");
    let other = superuser(port).replace("/postgres?", "/other?");
    assert_eq!(query(&other, "TABLE t").await.unwrap(), ["2"]);

    let strict = [platform[0].clone(), variable(&broken, "PGDATABASE")];
    let refused = load(&strict, &dump.stdout).await;
    assert!(matches!(refused, Err(LoadError::Platform { .. })), "{refused:?}");
    tasks.shutdown(TIMEOUT).await;
}
