//! A database is replaced with a verified copy of one on another server, as `flynn pg restore --from` does.

use std::net::Ipv4Addr;
use std::time::Duration;

use appliance_api::provider::{Provisioned, Source, SourceCopy};
use appliance_api::transfer::Transfer;
use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Identity, Validity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_postgres::NoTls;
use tokio_rustls::TlsAcceptor;

use crate::awkward::psql;
use crate::server::{Server, run};
use crate::support::{TIMEOUT, query, superuser};

const WRITES: &str = "the source took writes during the copy";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Its name does not resolve, so only the checked address can be used.
fn source(server: &Server, database: &Provisioned) -> Source {
    Source {
        host: "source.invalid".to_owned(),
        address: Ipv4Addr::LOCALHOST.into(),
        port: server.port,
        user: database.env["PGUSER"].clone(),
        password: database.env["PGPASSWORD"].clone(),
        database: database.env["PGDATABASE"].clone(),
        ssl_mode: "require".to_owned(),
        channel_binding: "prefer".to_owned(),
        accepted_server: None,
    }
}

async fn start(server: &Server, into: &Provisioned, source: &Source, key: &str) -> Transfer {
    assert!(!is_copied_at_last(server, into, key).await);
    let request = SourceCopy { source: source.clone(), key: key.to_owned() };
    server.provider.copy_source(into, &request).await.unwrap()
}

/// Returns the warnings, one on each line, or the error.
async fn finish(copy: Transfer) -> Result<String, String> {
    copy.finish(|_| {}).await.map(|it| it.join("\n")).map_err(|error| error.to_string())
}

async fn until_true(server: &Server, condition: &str) {
    let sql = format!("SELECT {condition}");
    let poll = async {
        while query(&superuser(server.port), &sql).await.unwrap() != ["t"] {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect(condition);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn awkward_data_is_copied_from_a_read_only_source() {
    let server = Server::start().await;
    let shop = server.create().await;
    let copy = server.create().await;
    psql(&shop, "postgres.sql").await;
    run(&shop, "DROP SCHEMA stale CASCADE").await;
    run(&copy, "CREATE TABLE only_here ()").await;
    let expected = psql(&shop, "postgres-fingerprint.sql").await;
    server.alter_role(&shop, "BYPASSRLS").await;
    server.alter_role(&shop, "SET default_transaction_read_only = on").await;
    let source = source(&server, &shop);
    assert!(server.provider.inspect_source(&source).await.unwrap().bytes > 0);
    assert_eq!(finish(start(&server, &copy, &source, "a").await).await.as_deref(), Ok(""));
    let found = psql(&copy, "postgres-fingerprint.sql").await;
    let differs = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
    assert!(found == expected, "{differs:#?}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_complete_and_equal_copy_replaces_the_database() {
    let server = Server::start().await;
    let provider = &server.provider;
    let heroku = server.create().await;
    let copy = server.create().await;
    server.alter_role(&heroku, "SUPERUSER").await;
    let objects = r#"CREATE SCHEMA _heroku; CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext;
        CREATE TABLE users (id serial, email heroku_ext.citext); INSERT INTO users (email) VALUES ('Ada');
        CREATE TABLE "it's
\! false %s" ();
        CREATE FUNCTION _heroku.create_ext() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER log_create_ext ON ddl_command_end EXECUTE FUNCTION _heroku.create_ext()"#;
    run(&heroku, objects).await;
    server.alter_role(&heroku, "NOSUPERUSER").await;
    let source = source(&server, &heroku);
    let emails =
        async || run(&copy, "SELECT email FROM users WHERE email <> 'x' ORDER BY id").await;

    let wrong = |change: fn(&mut Source)| {
        let mut wrong = source.clone();
        change(&mut wrong);
        wrong
    };
    for (wrong, cause) in [
        (wrong(|it| it.password = "guessed".to_owned()), "password authentication failed"),
        (
            wrong(|it| it.database = "host=/tmp".to_owned()),
            r#"database "host=/tmp" does not exist"#,
        ),
        (wrong(|it| it.ssl_mode = "verify-full".to_owned()), "certificate"),
    ] {
        let error = provider.inspect_source(&wrong).await.unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains(&wrong.password), "{error}");
    }

    Box::pin(check_unverified_servers(&server, &source)).await;

    // The lock holds a copy after it has taken its snapshot, and has read the sequence.
    let (writer, connection) =
        tokio_postgres::connect(&heroku.env["DATABASE_URL"], NoTls).await.unwrap();
    server.tasks.spawn_until_stop("writer", async move { drop(connection.await) });
    let start_held = async |key| {
        writer.batch_execute("BEGIN; LOCK users").await.unwrap();
        let running = start(&server, &copy, &source, key).await;
        until_true(&server, "count(*) = 2 FROM pg_locks WHERE NOT granted").await;
        running
    };
    let running = start_held("first").await;
    writer.batch_execute("INSERT INTO users (email) VALUES ('Bob'); COMMIT").await.unwrap();
    let warnings = finish(running).await.unwrap();
    assert!(warnings.starts_with("skipping Heroku's") && warnings.contains(WRITES), "{warnings}");
    assert_eq!(emails().await, "Ada");
    assert!(provider.is_source_copied(&copy, "first").await.unwrap());

    drop(start_held("abandoned").await);
    assert!(!is_copied_at_last(&server, &copy, "abandoned").await);
    writer.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(emails().await, "Ada");

    let warnings = finish(start(&server, &copy, &source, "second").await).await.unwrap();
    assert!(!warnings.contains(WRITES), "{warnings}");
    assert_eq!(emails().await, "Ada\nBob");

    // The source's code runs in the copy, but only with the owner's rights.
    let check = |body: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION touch() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN \
               IF current_database() LIKE 'staged%' THEN {body}; END IF; RETURN true; END $$"
        )
    };
    run(&heroku, &check("NULL")).await;
    run(&heroku, "CREATE MATERIALIZED VIEW touched AS SELECT touch()").await;
    for (body, cause) in [
        ("UPDATE public.users SET email = 'Eve' WHERE id = 1", "table public.users has 2 rows"),
        ("PERFORM setval('public.users_id_seq', 1)", "sequence public.users_id_seq has"),
        ("PERFORM lo_create(7)", "the list of large objects has 1 rows"),
    ] {
        run(&heroku, &check(body)).await;
        let error = finish(start(&server, &copy, &source, "altered").await).await.unwrap_err();
        assert!(error.contains("differs from its source") && error.contains(cause), "{error}");
    }
    run(&heroku, &check("PERFORM pg_read_file('PG_VERSION')")).await;
    assert_eq!(emails().await, "Ada\nBob");
    assert!(provider.is_source_copied(&copy, "second").await.unwrap());
    let warnings = finish(start(&server, &copy, &source, "third").await).await.unwrap();
    assert!(warnings.contains("permission denied for function pg_read_file"), "{warnings}");
    until_true(&server, "count(*) = 0 FROM pg_database WHERE datname ~ '^(staged|replaced)_'")
        .await;

    server.alter_role(&heroku, "SUPERUSER").await;
    let newer = "ALTER FUNCTION pg_catalog.current_setting(text) RENAME TO real_setting; \
        CREATE FUNCTION pg_catalog.current_setting(text) RETURNS text RETURN '990000'";
    run(&heroku, newer).await;
    let error = provider.inspect_source(&source).await.unwrap_err().to_string();
    assert!(
        error.contains("runs PostgreSQL 99") && error.contains("pg:backups:capture"),
        "{error}"
    );
    server.stop().await;
}

/// Accepts one connection as a server that asks for the password in clear text. Returns all that it gets in response.
async fn ask_for_password(listener: &TcpListener, identity: &Identity) -> Vec<u8> {
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.read_u64().await.unwrap();
    stream.write_all(b"S").await.unwrap();
    let acceptor = TlsAcceptor::from(kit_tls::server_config(identity).unwrap());
    let exchange = async {
        let mut stream = acceptor.accept(stream).await?;
        let length = stream.read_u32().await?;
        stream.read_exact(&mut vec![0; length as usize - 4]).await?;
        stream.write_all(b"R\0\0\0\x08\0\0\0\x03").await?;
        stream.flush().await?;
        let mut response = Vec::new();
        stream.read_buf(&mut response).await.map(|_| response)
    };
    exchange.await.unwrap_or_default()
}

async fn check_unverified_servers(server: &Server, real: &Source) {
    let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(3600));
    let authority = Authority::generate("test", validity).unwrap();
    let issue = || authority.issue(&["source.invalid"], validity).unwrap();
    let known = issue();
    let other = issue();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    // Returns the server that a refusal names, and whether the password was sent. Each connection gets one certificate.
    let inspect = async |accepted_server: Option<String>, certificates: &[&Identity]| {
        let source =
            Source { port, password: "s3cret".to_owned(), accepted_server, ..real.clone() };
        let serve = async {
            let mut received = Vec::new();
            for identity in certificates {
                received.extend(ask_for_password(&listener, identity).await);
            }
            String::from_utf8_lossy(&received).contains("s3cret")
        };
        let both = async { tokio::join!(server.provider.inspect_source(&source), serve) };
        let (inspected, has_password) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
        let error = inspected.unwrap_err();
        (error.api().and_then(Source::unverified_server).map(str::to_owned), has_password)
    };

    let (fingerprint, has_password) = inspect(None, &[&known]).await;
    assert!(fingerprint.is_some() && !has_password);
    let (changed, has_password) = inspect(fingerprint.clone(), &[&other]).await;
    assert!(changed.is_some() && changed != fingerprint && !has_password);
    assert_eq!(inspect(fingerprint.clone(), &[&known, &other]).await, (None, false));
    assert_eq!(inspect(fingerprint, &[&known, &known]).await, (None, true));

    let unencrypted = Source { ssl_mode: "disable".to_owned(), ..real.clone() };
    let refused = server.provider.inspect_source(&unencrypted).await.unwrap_err();
    let accepted_server = refused.api().and_then(Source::unverified_server).map(str::to_owned);
    assert_eq!(accepted_server, Some(format!("unencrypted:source.invalid:{}", real.port)));
    server.provider.inspect_source(&Source { accepted_server, ..unencrypted }).await.unwrap();
}

/// The provider reports a conflict until it has released the resource.
async fn is_copied_at_last(server: &Server, copy: &Provisioned, key: &str) -> bool {
    let poll = async {
        loop {
            match server.provider.is_source_copied(copy, key).await {
                Err(error) if error.is_conflict() => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result.unwrap(),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("the copy stops")
}
