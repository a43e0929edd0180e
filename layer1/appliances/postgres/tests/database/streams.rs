//! The streamed copy of a move: it is exact, has only the owner's rights, and stops for the app and for its client.

use std::io;
use std::time::{Duration, Instant};

use appliance_api::provider::{CopyMode, LoginRequest, MoveStep, ProviderClient, Provisioned};
use appliance_api::transfer::REASON_YIELDED;
use futures_util::TryStreamExt as _;
use kit_http::{ClientError, Request};

use crate::awkward::psql;
use crate::privileges::privileges;
use crate::server::{Mode, Server, run};
use crate::support::{TIMEOUT, query, superuser};

/// The size from which a table's rows travel in batches.
const LARGE: u64 = 256 << 10;

pub(crate) async fn stream(
    provider: &ProviderClient,
    from: &Provisioned,
    to: &Provisioned,
) -> Result<Vec<String>, ClientError> {
    let data = provider.export(from, CopyMode::Locked).await?.into_data();
    let body = |request: Request| request.body_stream(data.map_err(io::Error::other));
    provider.import(to, CopyMode::Locked, body).await?.finish(|_| {}).await
}

async fn as_admin(server: &Server, of: &Provisioned, sql: &str) -> Vec<String> {
    let database = format!("/{}?", of.env["PGDATABASE"]);
    query(&superuser(server.port).replace("/postgres?", &database), sql).await.unwrap()
}

/// Waits until a database has, or has no, other session that matches a condition.
async fn until_session(server: &Server, of: &Provisioned, condition: &str, exists: bool) {
    let name = &of.env["PGDATABASE"];
    let sessions =
        format!("SELECT 1 FROM pg_stat_activity WHERE datname = '{name}' AND {condition}");
    let started = Instant::now();
    while query(&superuser(server.port), &sessions).await.unwrap().is_empty() == exists {
        assert!(started.elapsed() < TIMEOUT, "{condition} is not {exists}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Makes every table large, by adding empty pages to its file.
async fn pad_tables(server: &Server, of: &Provisioned) {
    let files = "SELECT current_setting('data_directory') || '/' || pg_relation_filepath(oid) \
                 FROM pg_class WHERE oid >= 16384 AND relkind = 'r'";
    for path in as_admin(server, of, files).await {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.set_len(file.metadata().unwrap().len().max(LARGE)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn awkward_data_is_streamed_exactly_and_a_changed_row_is_found() {
    let server = Server::start().await;
    let provider = &server.provider;
    let step = async |on: &Provisioned, step| provider.move_step(on, &step).await.unwrap();
    let create = async || {
        let created = server.create().await;
        server.login(&created, LoginRequest::AddReadOnly).await;
        created
    };
    let shop = create().await;
    psql(&shop, "postgres.sql").await;
    psql(&shop, "postgres-privileges.sql").await;

    let expected = psql(&shop, "postgres-fingerprint.sql").await;
    let copy = create().await;
    let warnings = stream(provider, &shop, &copy).await.unwrap();
    for name in ["stale_check", "stale_column", "stale_index", "stale_key", "stale_view"] {
        assert!(warnings.iter().any(|it| it.contains(name)), "{name}: {warnings:#?}");
    }
    assert!(psql(&copy, "postgres-fingerprint.sql").await == expected);

    let name = &shop.env["PGDATABASE"];
    let changes =
        format!("DROP SCHEMA stale CASCADE; COMMENT ON DATABASE \"{name}\" IS 'it''s; ours'");
    run(&shop, &changes).await;
    pad_tables(&server, &shop).await;
    let granted = privileges(&shop).await;
    let expected = psql(&shop, "postgres-fingerprint.sql").await;
    // One table has several batches, and one of its rows several pieces.
    let bulk = "CREATE TABLE bulk AS SELECT n, repeat(md5(n::text), CASE n WHEN 7 THEN 300000 ELSE 30 END) AS body \
                FROM generate_series(1, 10000) n; ALTER TABLE bulk ADD PRIMARY KEY (n)";
    run(&shop, bulk).await;
    step(&shop, MoveStep::Lock).await;
    let original = step(&shop, MoveStep::Checksum).await;
    let copy = create().await;
    assert_eq!(stream(provider, &shop, &copy).await.unwrap(), [""; 0]);
    step(&copy, MoveStep::Finish(original.clone())).await;
    assert_eq!(original.differences(&step(&copy, MoveStep::Checksum).await), [""; 0]);
    let comment = "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()";
    assert_eq!(run(&copy, comment).await, "it's; ours");

    run(&copy, "UPDATE bulk SET body = upper(body) WHERE n = 9000").await;
    let found = original.differences(&step(&copy, MoveStep::Checksum).await);
    assert!(
        found.len() == 1 && found[0].starts_with("table public.bulk has 10000 rows"),
        "{found:?}"
    );
    let error = stream(provider, &shop, &copy).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "validation_error: cannot move data into a database that has some"
    );

    run(&copy, "DROP TABLE bulk").await;
    let found = psql(&copy, "postgres-fingerprint.sql").await;
    let differs = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
    assert!(found == expected, "{differs:#?}");
    let copied = privileges(&copy).await;
    assert_eq!(Vec::from_iter(copied.symmetric_difference(&granted)), [""; 0]);

    // A dump keeps the database's comment too, and so does an undo that reopens the removed source.
    let small = server.create().await;
    let name = &small.env["PGDATABASE"];
    run(&small, &format!("CREATE TABLE t (); COMMENT ON DATABASE \"{name}\" IS '$$ 5%'")).await;
    let restored = server.create().await;
    server.restore(&restored, &server.dump(&small).await, Mode::Replace).await.unwrap();
    assert_eq!(run(&restored, comment).await, "$$ 5%");
    server.api.delete(&format!("/databases?id={}", small.id)).await.unwrap();
    let undo = serde_json::json!({ "restore": small.id });
    let reopened = server.api.post_json("/databases", &undo).await.unwrap();
    assert_eq!(run(&reopened, comment).await, "$$ 5%");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_confined_explained_and_stopped() {
    let server = Server::start().await;
    streams_have_only_the_rights_of_the_owner(&server).await;
    a_function_without_a_search_path_is_named(&server).await;
    a_rehearsal_yields_to_the_app(&server).await;
    a_dropped_table_interrupts_a_rehearsal(&server).await;
    privileges_of_large_objects_have_no_limit(&server).await;
    an_abandoned_import_stops_its_statements(&server).await;
    a_replaced_worker_cannot_reopen_a_copy(&server).await;
    server.stop().await;
}

fn piece(text: &str) -> Vec<u8> {
    [&u32::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

async fn streams_have_only_the_rights_of_the_owner(server: &Server) {
    let target = server.create().await;
    let batch = |statement: &str| [vec![0], piece(statement), piece("1\n"), piece("")].concat();
    for (stream, expected) in [
        ([b"ALTER ROLE CURRENT_USER SUPERUSER;\n\0", &piece("")[..]].concat(), "permission denied"),
        (b"\\! id\n\0".to_vec(), "meta-command"),
        (batch("SELECT 1"), "invalid stream"),
        (batch("COPY t FROM stdin; COPY t FROM stdin"), "multiple commands"),
        (b"\0\xff\xff\xff\xff".to_vec(), "invalid stream"),
        (b"SELECT 1;\n".to_vec(), "invalid stream"),
        (b"SELECT 1;\n\0".to_vec(), "was interrupted"),
    ] {
        let import = server.provider.import(&target, CopyMode::Locked, |it| it.body(stream));
        let result = import.await.unwrap().finish(|_| {}).await;
        let text = result.map_or_else(|error| error.to_string(), |warnings| warnings.concat());
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

async fn a_function_without_a_search_path_is_named(server: &Server) {
    let shop = server.create().await;
    let schema = "CREATE EXTENSION unaccent; CREATE TABLE t (name text); INSERT INTO t VALUES ('é'); \
        CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql SET search_path = public AS 'SELECT unaccent($1)'; \
        CREATE FUNCTION other(text) RETURNS text IMMUTABLE LANGUAGE plpgsql SET search_path = public \
          AS 'BEGIN RETURN unaccent($1); END'; \
        CREATE INDEX ON t (plain(name)); CREATE INDEX ON t (other(name)); \
        ALTER FUNCTION plain RESET ALL; ALTER FUNCTION other RESET ALL";
    run(&shop, schema).await;
    let warnings = stream(&server.provider, &shop, &server.create().await).await.unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:#?}");
    for warning in &warnings {
        run(&shop, warning.split_once(", run ").expect(warning).1).await;
    }
    assert_eq!(stream(&server.provider, &shop, &server.create().await).await.unwrap(), [""; 0]);
}

async fn a_rehearsal_yields_to_the_app(server: &Server) {
    let shop = server.create().await;
    // It is small on disk, but more than the buffers of the connections hold.
    let table =
        "CREATE TABLE t AS SELECT repeat('x', 1000000) AS body FROM generate_series(1, 100)";
    run(&shop, table).await;
    let unread = server.provider.export(&shop, CopyMode::Rehearsal).await.unwrap();
    until_session(server, &shop, "query LIKE 'COPY public.t %'", true).await;
    run(&shop, "SET lock_timeout = '30s'; INSERT INTO t VALUES ('new'); TRUNCATE t").await;
    let error = unread.finish(|_| {}).await.unwrap_err();
    assert_eq!(error.api().and_then(|it| it.reason()), Some(REASON_YIELDED), "{error}");
}

async fn a_dropped_table_interrupts_a_rehearsal(server: &Server) {
    let shop = server.create().await;
    run(&shop, "CREATE TABLE t ()").await;
    // The export has its snapshot when it waits for the table.
    let migration = "DO $$ BEGIN LOCK TABLE t; FOR attempt IN 1..1200 LOOP \
          EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE relation = 't'::regclass AND NOT granted); \
          PERFORM pg_sleep(0.05); END LOOP; DROP TABLE t; END $$";
    let export = async {
        until_session(server, &shop, "wait_event = 'PgSleep'", true).await;
        let export = server.provider.export(&shop, CopyMode::Rehearsal).await.unwrap();
        export.finish(|_| {}).await.unwrap_err()
    };
    let (_, error) = tokio::join!(as_admin(server, &shop, migration), export);
    assert_eq!(error.api().and_then(|it| it.reason()), Some(REASON_YIELDED), "{error}");
    assert!(error.to_string().contains("does not exist"), "{error}");
}

async fn privileges_of_large_objects_have_no_limit(server: &Server) {
    let target = server.create().await;
    // These take as much memory as those of 100,000 objects.
    let grant = format!("GRANT SELECT ON LARGE OBJECT 7 TO PUBLIC {};\n", " ".repeat(1 << 20));
    let start = format!(
        "ALTER DATABASE shop OWNER TO \"{}\";\nSELECT lo_create(7);\nCREATE TABLE t (n int);\nCREATE INDEX ON t (n);\n",
        target.env["PGUSER"]
    );
    let stream = [start.as_bytes(), grant.repeat(33).as_bytes(), b"\0", &piece("")].concat();
    let import = server.provider.import(&target, CopyMode::Locked, |it| it.body(stream));
    assert_eq!(import.await.unwrap().finish(|_| {}).await.unwrap(), [""; 0]);
    let public =
        "SELECT privilege_type FROM pg_largeobject_metadata, aclexplode(lomacl) WHERE grantee = 0";
    assert_eq!(run(&target, public).await, "SELECT");
}

async fn an_abandoned_import_stops_its_statements(server: &Server) {
    let shop = server.create().await;
    let schema = "CREATE TABLE t AS SELECT 1 AS n; \
        CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'; CREATE INDEX ON t (slow(n)); \
        CREATE OR REPLACE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 FROM pg_sleep(600)'";
    run(&shop, schema).await;
    let with_token =
        |token| ProviderClient::new(server.api.clone(), &format!("/databases?fence={token}"));
    for is_replaced in [false, true] {
        let target = server.create().await;
        let worker = with_token(1);
        worker.fence(&target.id).await.unwrap();
        let mut copy = Box::pin(stream(&worker, &shop, &target));
        tokio::select! {
            result = &mut copy => panic!("{result:?}"),
            () = until_session(server, &target, "wait_event = 'PgSleep'", true) => {}
        }
        if is_replaced {
            with_token(2).fence(&target.id).await.unwrap();
            let error = (&mut copy).await.unwrap_err();
            assert!(error.to_string().contains("another worker"), "{error}");
        }
        drop(copy);
        until_session(server, &target, "backend_type = 'client backend'", false).await;
        server.api.delete(&format!("/databases?id={}&now=true", target.id)).await.unwrap();
    }
}

async fn a_replaced_worker_cannot_reopen_a_copy(server: &Server) {
    let old = server.create().await;
    server.api.delete(&format!("/databases?id={}", old.id)).await.unwrap();
    ProviderClient::new(server.api.clone(), "/databases?fence=2").fence(&old.id).await.unwrap();
    let request = serde_json::json!({ "restore": old.id });
    let reopen = async |token: u8| -> Result<Provisioned, ClientError> {
        server.api.post_json(&format!("/databases?fence={token}"), &request).await
    };
    let error = reopen(1).await.unwrap_err();
    assert!(error.to_string().contains("another worker"), "{error}");
    assert_eq!(reopen(2).await.unwrap().id, old.id);
}
