//! A load that cannot create an object changes nothing, unless the app has consented to that.

use controller_api::{ConsentRequired, OperationKind, OperationRequest, Risk, Timestamp};
use fixture::TestCluster;

use super::interruptions::start_backup_service;
use super::world::{DATA, World};

#[tokio::test]
async fn a_consent_allows_one_incomplete_restore_or_fork() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let api = cluster.api();
    let id = world.resource.id.as_ref().unwrap();
    world.provider().omit("the index users_email");
    let restore = async |clean| {
        let started = api.load_dump("postgres", id, clean, None, |request| request.body("new"));
        started.await.unwrap().finish(|_| {}).await
    };
    let data = || world.provider().connect(&world.url).unwrap().data;

    for clean in [None, Some(true)] {
        let refused = restore(clean).await.unwrap_err();
        let required = ConsentRequired::from_error(refused.api().unwrap()).unwrap();
        assert_eq!((required.app.as_str(), required.risk), ("a-owner", Risk::IncompleteRestore));
        assert!(refused.to_string().contains("the index users_email"), "{refused}");
        assert_eq!(data(), DATA);
    }
    api.add_consent(&world.owner, Risk::IncompleteRestore, "").await.unwrap();
    restore(None).await.unwrap();
    assert_eq!(data(), b"new");

    let fork = world.request(OperationKind::Fork);
    let before = world.snapshot().await;
    let error = world.run(&world.owner, &fork).await.error.unwrap();
    assert!(error.ends_with("a-owner consent add incomplete-restore`, and try again"), "{error}");
    assert_eq!(world.snapshot().await, before);
    api.add_consent(&world.owner, Risk::IncompleteRestore, "").await.unwrap();
    assert_eq!(world.run(&world.owner, &fork).await.error, None);
    assert!(api.consents(&world.owner).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_refusal_names_the_providers_fix() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let detail = serde_json::json!({"reason": "incomplete", "fix": "Remove the login"});
    let refusal = kit_http::ApiError::validation_plain("a table is hidden").with_detail(detail);
    world.provider().fail_next(fixture::Call::Restore, refusal);

    let api = cluster.api();
    let id = world.resource.id.as_ref().unwrap();
    let started = api.load_dump("postgres", id, None, None, |request| request.body("new"));
    let refused = started.await.unwrap().finish(|_| {}).await.unwrap_err().to_string();

    assert!(refused.contains("hidden. Remove the login. To accept this risk"), "{refused}");
}

#[tokio::test]
async fn a_consent_allows_one_incomplete_point_in_time_restore() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let api = cluster.api();
    start_backup_service(&cluster, &["the index users_email"]).await;
    let mut request = OperationRequest::new(OperationKind::Recover, "postgres");
    request.database = world.resource.env.get("PGDATABASE").cloned();
    request.at = Some(Timestamp(chrono::Utc::now()));

    let before = world.snapshot().await;
    let error = world.run(&world.owner, &request).await.error.unwrap();
    assert!(error.contains("the index users_email"), "{error}");
    assert!(error.contains("a-owner consent add incomplete-restore"), "{error}");
    assert_eq!(world.snapshot().await, before);

    api.add_consent(&world.owner, Risk::IncompleteRestore, "").await.unwrap();
    assert_eq!(world.run(&world.owner, &request).await.error, None);
    assert!(api.consents(&world.owner).await.unwrap().is_empty());
}
