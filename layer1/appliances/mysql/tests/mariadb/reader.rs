//! The logins besides the owner's, and slow queries.

use appliance_api::provider::{LoginRequest, MoveStep, Provisioned};
use appliance_mysql::wire::Connection;

use crate::support::{APP_CONNECTIONS, Platform, connect, run, until, volume};

/// The resource with the credentials of another login.
pub(crate) async fn reader(
    platform: &Platform,
    resource: &Provisioned,
    request: LoginRequest,
) -> Option<Provisioned> {
    let login = platform.provider.login(resource, request).await.unwrap()?;
    let mut reader = resource.clone();
    let variables = [("MYSQL_USER", login.user), ("MYSQL_PWD", login.password)];
    reader.env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    Some(reader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_login_cannot_write_and_follows_a_rotation() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let app = platform.create().await;
    assert!(reader(&platform, &app, LoginRequest::GetReadOnly).await.is_none());
    let old = reader(&platform, &app, LoginRequest::AddReadOnly).await.unwrap();
    run(&app, "CREATE TABLE t AS SELECT 1 AS a").await.unwrap();
    assert_eq!(run(&old, "SELECT a FROM t").await.unwrap(), ["1"]);
    for sql in ["INSERT INTO t VALUES (2)", "DELETE FROM t", "DROP TABLE t"] {
        assert_eq!(run(&old, sql).await.unwrap_err().code(), Some(1142), "{sql}");
    }
    assert_eq!(platform.provider.usage(&app).await.unwrap().problem, None);

    let mut open = connect(&old).await.unwrap();
    assert!(!platform.provider.sessions(&app).await.unwrap().is_empty());
    let mut app = platform.provider.rotate(&app).await.unwrap();
    assert!(open.execute("SELECT 1").await.is_err());
    assert!(connect(&old).await.is_err());
    connect(&reader(&platform, &app, LoginRequest::GetReadOnly).await.unwrap()).await.unwrap();
    // The target of a move gets its final password last.
    app.env.insert("MYSQL_PWD".to_owned(), "0a".repeat(16));
    platform.provider.move_step(&app, &MoveStep::Unlock).await.unwrap();
    let new = reader(&platform, &app, LoginRequest::GetReadOnly).await.unwrap();
    assert_eq!(run(&new, "SELECT a FROM t").await.unwrap(), ["1"]);

    assert!(reader(&platform, &app, LoginRequest::RemoveReadOnly).await.is_none());
    assert!(connect(&new).await.is_err());

    let added = reader(&platform, &app, LoginRequest::AddReadOnly).await.unwrap();
    assert!(connect(&new).await.is_err(), "a removed login works again");
    reader(&platform, &app, LoginRequest::AddReadOnly).await;
    connect(&added).await.unwrap();
    // A move and a restore keep the password.
    let salt = platform.provider.move_step(&app, &MoveStep::Inspect).await.unwrap().read_only_salt;
    reader(&platform, &app, LoginRequest::RemoveReadOnly).await;
    platform.provider.restore_read_only_login(&app, salt).await.unwrap();
    platform.provider.move_step(&app, &MoveStep::Unlock).await.unwrap();
    assert_eq!(run(&added, "SELECT a FROM t").await.unwrap(), ["1"]);
    platform.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consoles_dumps_and_slow_queries_work_at_the_connection_limit() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let (app, other, provider) =
        (platform.create().await, platform.create().await, &platform.provider);
    let mut leaked = Vec::new();
    for _ in 0..APP_CONNECTIONS {
        leaked.push(connect(&app).await.unwrap());
    }
    assert_eq!(connect(&app).await.unwrap_err().code(), Some(1226));
    let open = async |resource| {
        let login = reader(&platform, resource, LoginRequest::Console).await.unwrap();
        (connect(&login).await.unwrap(), login)
    };
    let is_revoked = async |(mut session, login): (Connection, Provisioned)| {
        session.execute("SELECT 1").await.is_err() && connect(&login).await.is_err()
    };
    let mut console = open(&app).await;
    console.0.execute("CREATE TABLE orders AS SELECT 1 AS a").await.unwrap();
    let use_other = format!("USE `{}`", other.env["MYSQL_DATABASE"]);
    for sql in ["CREATE VIEW v AS SELECT 1", "DROP TABLE orders", &use_other] {
        assert!(console.0.execute(sql).await.unwrap_err().to_string().contains("denied"), "{sql}");
    }

    leaked[0].query("SELECT a FROM orders WHERE a = 7").await.unwrap();
    until("the statement is counted", async || {
        let slow = provider.slow_queries(&app).await.unwrap();
        slow.iter().any(|it| it.query.ends_with("`orders` WHERE `a` = ?") && it.total_ms > 0.0)
    })
    .await;
    platform.dump(&other).await;
    provider.move_step(&other, &MoveStep::Checksum).await.unwrap();
    assert_eq!(provider.slow_queries(&other).await.unwrap(), []);
    let all = run(&other, "SELECT * FROM performance_schema.events_statements_summary_by_digest");
    assert_eq!(all.await.unwrap_err().code(), Some(1142));

    platform.restore(&app, platform.dump(&app).await).await.unwrap();
    assert!(is_revoked(console).await);
    let console = open(&app).await;
    provider.move_step(&app, &MoveStep::Lock).await.unwrap();
    assert!(
        provider.login(&app, LoginRequest::Console).await.is_err() && is_revoked(console).await
    );
    provider.move_step(&app, &MoveStep::Unlock).await.unwrap();
    let console = open(&app).await;
    provider.rotate(&app).await.unwrap();
    assert!(
        provider.login(&app, LoginRequest::Console).await.is_err() && is_revoked(console).await
    );
    let console = open(&other).await;
    platform.http.delete(&format!("/databases?id={}", other.id)).await.unwrap();
    assert!(is_revoked(console).await);
    platform.stop().await;
}
