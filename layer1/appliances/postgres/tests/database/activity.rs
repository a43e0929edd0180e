//! Sessions, slow queries, and the logins besides the owner's.

use std::time::{Duration, Instant};

use appliance_api::provider::{LoginRequest, MoveStep, Provisioned};
use tokio_postgres::error::SqlState;

use crate::server::Server;
use crate::single_server::{APP_CONNECTIONS, provisioner};
use crate::streams::stream;
use crate::support::{TIMEOUT, query, superuser};

async fn run(resource: &Provisioned, sql: &str) -> Vec<String> {
    query(&resource.env["DATABASE_URL"], sql).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_at_its_limit_reports_it_and_still_has_a_console() {
    let server = Server::start().await;
    let provider = &server.provider;
    let (shop, other) = (server.create().await, server.create().await);
    server.alter_role(&shop, &format!("CONNECTION LIMIT {APP_CONNECTIONS}")).await;
    let mut leaked = Vec::new();
    for _ in 0..APP_CONNECTIONS {
        let connected = tokio_postgres::connect(&shop.env["DATABASE_URL"], tokio_postgres::NoTls);
        leaked.push(connected.await.unwrap());
    }
    assert!(provider.usage(&shop).await.unwrap().problem.unwrap().contains("flynn pg kill"));
    let sessions = provider.sessions(&shop).await.unwrap();
    assert_eq!((sessions.len(), sessions[0].state.as_str()), (leaked.len(), "idle"));

    let console = server.login(&shop, LoginRequest::Console).await.unwrap();
    let created = "CREATE TABLE t AS SELECT pg_sleep(0.2)::text; SELECT tableowner FROM pg_tables WHERE tablename = 't'";
    assert_eq!(query(&console, created).await.unwrap(), [shop.env["PGUSER"].clone()]);
    let slow = provider.slow_queries(&shop).await.unwrap();
    assert!(slow[0].query.contains("pg_sleep") && slow[0].max_ms >= 200.0, "{slow:?}");
    assert!(provider.slow_queries(&other).await.unwrap().is_empty());

    let first = Some(sessions[0].id.as_str());
    assert_eq!(provider.close_sessions(&other, first).await.unwrap().count, 0);
    assert_eq!(provider.close_sessions(&other, None).await.unwrap().count, 0);
    assert!(provider.close_sessions(&shop, Some("1 OR true")).await.is_err());
    assert_eq!(provider.close_sessions(&shop, first).await.unwrap().count, 1);
    assert!(provider.close_sessions(&shop, None).await.unwrap().count >= leaked.len() - 1);
    provider.rotate(&shop).await.unwrap();
    assert!(query(&console, "SELECT 1").await.is_err(), "a console outlives a rotation");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_login_cannot_break_dumps_or_copies() {
    let server = Server::start().await;
    let provider = &server.provider;
    let (shop, copy, other) = (server.create().await, server.create().await, server.create().await);
    let reader = server.login(&shop, LoginRequest::AddReadOnly).await.unwrap();
    let store = "BEGIN READ WRITE; SELECT lo_from_bytea(0, 'x'); COMMIT";
    let is_denied = async |url: &str| {
        let refused = query(url, store).await.err();
        refused.is_some_and(|it| it.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE))
    };
    assert!(is_denied(&reader).await);

    // A provider that starts confines the logins of version 0.5.0.
    let admin =
        superuser(server.port).replace("/postgres?", &format!("/{}?", shop.env["PGDATABASE"]));
    let as_before = "DELETE FROM pg_init_privs WHERE objoid = 'lo_from_bytea'::regproc; \
                     UPDATE pg_proc SET proacl = NULL WHERE proname = 'lo_from_bytea'";
    query(&admin, as_before).await.unwrap();
    query(&reader, store).await.unwrap();
    provisioner(server.port, &server.tasks).await;
    let read_all = "SELECT lo_get(oid) FROM pg_largeobject_metadata";
    let started = Instant::now();
    while query(&shop.env["DATABASE_URL"], read_all).await.is_err() {
        assert!(started.elapsed() < TIMEOUT, "the owner cannot read a large object");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(is_denied(&reader).await);
    run(&shop, store).await;

    let defaults = format!(
        "BEGIN READ WRITE; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC, \"{}\"; COMMIT",
        other.env["PGUSER"]
    );
    query(&reader, &defaults).await.unwrap();
    let copied_reader = server.login(&copy, LoginRequest::AddReadOnly).await.unwrap();
    let warnings = provider.copy(&copy, &shop).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(warnings, [""; 0]);
    let original = provider.move_step(&shop, &MoveStep::Checksum).await.unwrap();
    let copied = provider.move_step(&copy, &MoveStep::Checksum).await.unwrap();
    assert_eq!([original.differences(&copied), original.obstacles.clone()].concat(), [""; 0]);
    assert!(is_denied(&copied_reader).await);
    let moved = server.create().await;
    server.login(&moved, LoginRequest::AddReadOnly).await;
    assert_eq!(stream(provider, &shop, &moved).await.unwrap(), [""; 0]);
    let streamed = provider.move_step(&moved, &MoveStep::Checksum).await.unwrap();
    assert_eq!(original.differences(&streamed), [""; 0]);

    // The functions stay withheld after the login's removal, but not in a copy.
    server.login(&shop, LoginRequest::RemoveReadOnly).await;
    provider.copy(&other, &shop).await.unwrap().finish(|_| {}).await.unwrap();
    let original = provider.move_step(&shop, &MoveStep::Checksum).await.unwrap();
    let copied = provider.move_step(&other, &MoveStep::Checksum).await.unwrap();
    assert_eq!(original.differences(&copied), [""; 0]);

    // The CLI's dumps connect like this.
    let dump = format!("{}?options=-cpg_stat_statements.track%3Dnone", other.env["DATABASE_URL"]);
    query(&dump, "SELECT 1").await.unwrap();
    assert_eq!(provider.slow_queries(&other).await.unwrap(), []);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_login_reads_old_and_new_tables_until_it_is_removed() {
    let server = Server::start().await;
    let provider = &server.provider;
    let shop = server.create().await;
    let login = async |of: &Provisioned, request| server.login(of, request).await;
    run(&shop, "CREATE TABLE old AS SELECT 1 AS n").await;
    run(
        &shop,
        "CREATE FUNCTION wipe() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'DELETE FROM old'",
    )
    .await;
    assert_eq!(login(&shop, LoginRequest::GetReadOnly).await, None);
    let reader = login(&shop, LoginRequest::AddReadOnly).await.unwrap();
    run(&shop, "CREATE SCHEMA s; CREATE TABLE s.new AS SELECT 2 AS n").await;
    assert_eq!(query(&reader, "TABLE old; TABLE s.new").await.unwrap(), ["1", "2"]);
    for change in [
        "DELETE FROM old",
        "DROP TABLE s.new",
        "CREATE TABLE mine ()",
        "TABLE pg_authid",
        "SELECT wipe()",
    ] {
        assert!(query(&reader, &format!("BEGIN READ WRITE; {change}")).await.is_err(), "{change}");
    }

    let shop = provider.rotate(&shop).await.unwrap();
    assert!(query(&reader, "SELECT 1").await.is_err(), "its password outlives a rotation");
    // The target of a move is loaded with a temporary password.
    let mut staged = shop.clone();
    staged.env.insert("PGPASSWORD".to_owned(), "0a".repeat(16));
    let reader = login(&shop, LoginRequest::GetReadOnly).await.unwrap();
    let salt = provider.move_step(&shop, &MoveStep::Inspect).await.unwrap().read_only_salt;
    login(&shop, LoginRequest::RemoveReadOnly).await;
    provider.restore_read_only_login(&staged, salt).await.unwrap();
    provider.move_step(&shop, &MoveStep::Unlock).await.unwrap();
    assert_eq!(login(&shop, LoginRequest::GetReadOnly).await.as_ref(), Some(&reader));
    assert_eq!(query(&reader, "TABLE s.new").await.unwrap(), ["2"]);
    provider.reset(&shop).await.unwrap().finish(|_| {}).await.unwrap();
    run(&shop, "CREATE TABLE later AS SELECT 3 AS n").await;
    assert_eq!(query(&reader, "TABLE later").await.unwrap(), ["3"]);

    let owner = &shop.env["PGUSER"];
    run(&shop, &format!("CREATE POLICY few ON later AS RESTRICTIVE TO \"{owner}_read\"")).await;
    let refusal = provider.login(&shop, LoginRequest::RemoveReadOnly).await.unwrap_err();
    assert!(refusal.to_string().contains("few on public.later"), "{refusal}");
    run(&shop, "DROP POLICY few ON later").await;
    assert_eq!(login(&shop, LoginRequest::RemoveReadOnly).await, None);
    assert!(query(&reader, "SELECT 1").await.is_err());
    let left = "SELECT rolname FROM pg_roles WHERE rolname LIKE '%\\_read' AND rolcanlogin";
    assert_eq!(query(&superuser(server.port), left).await.unwrap(), [""; 0]);

    // A login of version 0.5.0 has no comment.
    let unsalted = login(&shop, LoginRequest::RestoreReadOnly { salt: 0 }).await.unwrap();
    let uncomment = format!("COMMENT ON ROLE \"{owner}_read\" IS NULL");
    query(&superuser(server.port), &uncomment).await.unwrap();
    let mut removed = vec![reader];
    let mut current = unsalted;
    for _ in 0..2 {
        assert_eq!(login(&shop, LoginRequest::AddReadOnly).await.as_ref(), Some(&current));
        login(&shop, LoginRequest::RemoveReadOnly).await;
        removed.push(current);
        current = login(&shop, LoginRequest::AddReadOnly).await.unwrap();
        assert_eq!(query(&current, "TABLE later").await.unwrap(), ["3"]);
        for url in &removed {
            assert!(query(url, "SELECT 1").await.is_err(), "a removed login works again");
        }
    }
    server.stop().await;
}
