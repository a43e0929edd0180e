//! A read-only login reads its database, and changes nothing.

use appliance_api::provider::{LoginRequest, MoveStep, Provisioned};
use appliance_mongodb::wire::code;
use serde_json::json;

use crate::support::{Cluster, Provider, TIMEOUT, can_run};

/// The resource with the credentials of its read-only login.
pub(crate) async fn reader(
    provider: &Provider,
    resource: &Provisioned,
    request: LoginRequest,
) -> Option<Provisioned> {
    let login = provider.client.login(resource, request).await.unwrap()?;
    let mut reader = resource.clone();
    let variables = [("MONGO_USER", login.user), ("MONGO_PWD", login.password)];
    reader.env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    Some(reader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_login_cannot_write_and_follows_a_rotation() {
    if !can_run() {
        return;
    }
    let cluster = Cluster::start().await;
    let provider = cluster.add_provider(&cluster.add_member("a").await).await;
    let app = provider.create().await;
    assert!(reader(&provider, &app, LoginRequest::GetReadOnly).await.is_none());
    let old = reader(&provider, &app, LoginRequest::AddReadOnly).await.unwrap();
    provider.connect(&app).await.unwrap().insert("items", json!({"_id": 1})).await.unwrap();
    let mut open = provider.connect(&old).await.unwrap();
    assert_eq!(open.documents("items").await.len(), 1);
    let refused = open.insert("items", json!({"_id": 2})).await.unwrap_err();
    assert_eq!(refused.code(), Some(code::UNAUTHORIZED));

    let app = provider.client.rotate(&app).await.unwrap();
    let refused = open.run(json!({"find": "items"})).await.unwrap_err();
    assert_eq!(refused.code(), Some(code::UNAUTHORIZED));
    let new = reader(&provider, &app, LoginRequest::GetReadOnly).await.unwrap();
    assert_eq!(provider.connect(&new).await.unwrap().documents("items").await.len(), 1);

    assert!(reader(&provider, &app, LoginRequest::RemoveReadOnly).await.is_none());
    assert!(provider.connect(&new).await.is_err());

    let added = reader(&provider, &app, LoginRequest::AddReadOnly).await.unwrap();
    assert!(provider.connect(&new).await.is_err(), "a removed login works again");
    reader(&provider, &app, LoginRequest::AddReadOnly).await;
    provider.connect(&added).await.unwrap();
    // A move and a restore keep the password.
    let salt = provider.client.move_step(&app, &MoveStep::Inspect).await.unwrap().read_only_salt;
    reader(&provider, &app, LoginRequest::RemoveReadOnly).await;
    provider.client.restore_read_only_login(&app, salt).await.unwrap();
    provider.client.move_step(&app, &MoveStep::Unlock).await.unwrap();
    assert_eq!(provider.connect(&added).await.unwrap().documents("items").await.len(), 1);
    cluster.tasks.shutdown(TIMEOUT).await;
}
