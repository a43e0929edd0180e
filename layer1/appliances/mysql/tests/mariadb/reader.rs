//! A read-only login reads its database, and changes nothing.

use appliance_api::provider::{LoginRequest, MoveStep, Provisioned};

use crate::support::{Platform, connect, run, volume};

/// The resource with the credentials of its read-only login.
async fn reader(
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
    platform.stop().await;
}
