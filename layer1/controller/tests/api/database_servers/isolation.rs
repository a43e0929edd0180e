//! The MySQL databases of different apps share replicas only with consent.

use controller_api::{
    ConsentRequired, OperationKind, OperationRequest, Risk, ScaleRequest, ServerKind,
    TeamServerChange,
};
use fixture::FakeHost;
use serde_json::{Value, json};

use super::World;

#[tokio::test]
async fn apps_share_replicas_only_with_consent() {
    let world = World::start().await;
    let cluster = &world.cluster;
    let api = cluster.api();
    let to_mysql = r#"UPDATE apps SET meta = meta || '{"flynn-database-provider": "mysql"}'
        WHERE name = 'flynn-postgres-17'"#;
    cluster.sql(to_mysql).await;
    world.providers.lock().forged.insert("env".to_owned(), json!({"MYSQL_PWD": "a".repeat(32)}));
    let add = async |app: &str, options: Value| {
        let mut request = OperationRequest::new(OperationKind::Add, "mysql");
        request.options = serde_json::from_value(options).unwrap();
        let done = world.run(app, &request).await;
        done.error.map_or(Ok(()), Err)?;
        let resource = api.resource("mysql", &done.resource.unwrap()).await.unwrap();
        Ok::<_, String>(api.team_server(&resource.env["FLYNN_MYSQL"]).await.unwrap())
    };
    let shared = add("shop", json!({})).await.unwrap().name;
    assert_eq!(add("blog", json!({})).await.unwrap().name, shared);
    for host in ["host1", "host2"] {
        FakeHost::start_as(host, &cluster.tasks, &cluster.discoverd).await;
    }

    let own = add("bank", json!({})).await.unwrap();
    assert_eq!((own.kind, own.replicas), (ServerKind::Dedicated, 3));

    let release = api.app(&shared).await.unwrap().release.unwrap();
    let growth = ScaleRequest::pending(Some([("postgres".to_owned(), 3)].into()), None);
    let resize = TeamServerChange { replicas: Some(3), ..TeamServerChange::default() };
    for refused in [
        api.put_scale(&shared, &release, &growth).await.unwrap_err(),
        api.change_team_server(&shared, &resize).await.unwrap_err(),
    ] {
        let required = refused.api().and_then(ConsentRequired::from_error);
        assert_eq!(required.map(|required| required.app).as_ref(), Some(&shared), "{refused}");
    }
    api.add_consent(&shared, Risk::SharedDatabaseServer, "").await.unwrap();
    assert_eq!(api.change_team_server(&shared, &resize).await.unwrap().replicas, 3);
    assert!(api.unsafe_apps().await.unwrap().is_empty());

    // This is the state that version 0.6.0 has left.
    api.remove_consent(&shared, Risk::SharedDatabaseServer).await.unwrap();
    let listed = api.unsafe_apps().await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|listed| listed.app.as_str())), ["blog", "shop"]);
    let refused = add("shop", json!({"server": shared})).await.unwrap_err();
    assert!(refused.contains("consent add shared-database-server"), "{refused}");
}
