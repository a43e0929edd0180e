//! Renaming an app, its summary, and the requests of the original client that get special treatment.

use serde_json::{Value, json};

use crate::examples::release;
use crate::support::{Answer, Server};

async fn start() -> Server {
    Server::start_with(|config| config.default_route_domain = Some("d.test".to_owned())).await
}

async fn post(server: &Server, path: &str, body: Value) -> Answer {
    let answer = server.post(path, &body.to_string()).await;
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    answer
}

async fn create(server: &Server, name: &str) -> String {
    post(server, "/apps", json!({"name": name})).await.field("id")
}

async fn rename(server: &Server, app: &str, name: &str) -> Answer {
    server.post(&format!("/apps/{app}/rename"), &json!({"name": name}).to_string()).await
}

/// Creates a release whose process type has this service.
async fn serving(server: &Server, app: &str, process: &str, service: &str) -> Answer {
    let port = json!({"port": 8080, "proto": "tcp", "service": {"name": service}});
    let types = json!({process: {"service": service, "ports": [port]}});
    server.post("/releases", &json!({"app_id": app, "processes": types}).to_string()).await
}

async fn add_route(server: &Server, app: &str, mut route: Value) -> controller_api::Route {
    (route["type"], route["drain_backends"]) = (json!("http"), json!(true));
    server.api().create_route(app, &serde_json::from_value(route).unwrap()).await.unwrap()
}

async fn make_current(server: &Server, app: &str, release: &str) {
    let body = json!({"id": release}).to_string();
    assert_eq!(server.put(&format!("/apps/{app}/release"), &body).await.status, 200);
}

#[tokio::test]
async fn a_rename_copies_the_default_domain_with_its_protection() {
    let server = start().await;
    let id = create(&server, "shop").await;
    make_current(&server, "shop", &serving(&server, &id, "web", "shop-web").await.field("id"))
        .await;
    let settings = json!({"allow": ["192.0.2.0/24"]});
    let admin = json!({"domain": "shop.d.test", "path": "/admin/", "service": "shop-web", "settings": settings});
    add_route(&server, "shop", admin).await;
    // It gets the restricted path too.
    add_route(&server, "shop", json!({"domain": "example.test", "service": "shop-web"})).await;

    let renamed = server.api().rename_app("shop", "store").await.unwrap();
    assert_eq!((renamed.app.name.as_str(), renamed.old_name.as_str()), ("store", "shop"));
    let added: Vec<_> = renamed.added_routes.iter().map(ToString::to_string).collect();
    assert_eq!(added, ["store.d.test", "store.d.test/admin"]);
    assert_eq!((renamed.kept_routes.len(), renamed.services), (4, vec!["shop-web".to_owned()]));
    let routes = server.get("/apps/store/routes").await.json();
    let routes = routes.as_array().unwrap();
    assert!(routes.len() == 6 && routes.iter().all(|route| route["service"] == "shop-web"));
    assert_eq!(routes.iter().filter(|route| route["settings"] == settings).count(), 3);
    let error = server.api().app("shop").await.unwrap_err();
    assert_eq!(error.api().unwrap().message, r#"app "shop" not found: it was renamed to "store""#);

    // The app has the domain of its former name already.
    let back = server.api().rename_app(&id, "shop").await.unwrap();
    assert_eq!((back.added_routes, back.app.former_names), (vec![], vec!["store".to_owned()]));
    // An app without a default route gets none.
    server.sql("UPDATE routes SET deleted_at = now() WHERE domain = 'shop.d.test'").await;
    assert_eq!(server.api().rename_app("shop", "private").await.unwrap().added_routes, []);
    server.stop().await;
}

#[tokio::test]
async fn service_names_derived_from_the_new_name_reach_the_old_services() {
    let server = start().await;
    let (id, other) = (create(&server, "shop").await, create(&server, "other").await);
    assert_eq!(serving(&server, &id, "admin-web", "shop-admin-web").await.status, 200);
    assert_eq!(rename(&server, "shop", "mall").await.status, 200);
    assert_eq!(rename(&server, "mall", "store").await.status, 200);
    // Only the routes know `shop-web` so far.
    assert_eq!(serving(&server, &other, "web", "shop-web").await.status, 400);
    for (process, want) in
        [("web", "shop-web"), ("admin-web", "shop-admin-web"), ("new-web", "store-new-web")]
    {
        let service = format!("store-{process}");
        let stored = serving(&server, &id, process, &service).await.json();
        let stored = &stored["processes"][process];
        assert_eq!([&stored["service"], &stored["ports"][0]["service"]["name"]], [want; 2]);
        let route = json!({"domain": format!("{process}.test"), "service": service});
        assert_eq!(add_route(&server, "store", route).await.service, want);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_refused_rename_changes_nothing() {
    let server = start().await;
    create(&server, "shop").await;
    create(&server, "other").await;
    post(&server, "/apps", json!({"name": "router", "meta": {"flynn-system-app": "true"}})).await;
    add_route(&server, "other", json!({"domain": "taken.d.test", "service": "other-web"})).await;
    let state = async || (server.get("/apps").await.body, server.get("/routes").await.body);
    let before = state().await;
    for (app, name, status, reason) in [
        ("shop", "other", 409, "already exists"),
        ("shop", "taken", 409, "taken.d.test"),
        ("shop", "shop", 400, "already has this name"),
        ("shop", "My_App", 400, "must match"),
        ("shop", "", 400, "name is required"),
        ("shop", &"a".repeat(60), 400, "at most 59"),
        ("router", "free", 400, "part of the platform"),
        ("missing", "free", 404, ""),
    ] {
        let answer = rename(&server, app, name).await;
        assert!(answer.status == status && answer.body.contains(reason), "{name}: {answer:?}");
    }
    assert_eq!(state().await, before);
    server.sql("UPDATE apps SET former_names = ARRAY(SELECT 'n' || generate_series(1, 20)) WHERE name = 'shop'").await;
    assert!(rename(&server, "shop", "free").await.body.contains("20 former names"));
    assert_eq!(rename(&server, "shop", "n7").await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn a_former_name_is_reserved_until_its_app_is_deleted() {
    let server = start().await;
    create(&server, "shop").await;
    let claimed = post(&server, "/apps", json!({"name": "other", "former_names": ["x"]})).await;
    assert_eq!(claimed.json()["former_names"], Value::Null);
    let create_shop = async || server.post("/apps", r#"{"name":"shop"}"#).await;
    let (renamed, created) = tokio::join!(rename(&server, "shop", "store"), create_shop());
    assert_eq!((renamed.status, created.status), (200, 409));
    for refused in [create_shop().await, rename(&server, "other", "shop").await] {
        assert!(refused.body.contains(r#"reserved until app \"store\" is deleted"#), "{refused:?}");
    }
    assert_eq!(server.delete("/apps/store").await.status, 200);
    assert_eq!(create_shop().await.status, 200);
    assert_eq!(server.get("/apps/shop/routes").await.json()[0]["service"], "shop-web");
    server.stop().await;
}

#[tokio::test]
async fn the_summary_names_what_other_apps_depend_on_and_no_secrets() {
    let server = start().await;
    let id = create(&server, "shop").await;
    let (copy, _) = (create(&server, "copy").await, create(&server, "peer").await);
    let current = release(&server, &id, &["web", "worker", "slugbuilder"]).await;
    make_current(&server, "shop", &current).await;
    server.put(&format!("/apps/shop/formations/{current}"), r#"{"processes":{"web":2}}"#).await;
    post(&server, "/providers", json!({"name": "pg", "url": "http://127.0.0.1:1/databases"})).await;
    for (number, apps) in [(1, json!(["shop"])), (2, json!(["shop", "peer"]))] {
        let env = json!({"URL": format!("pg://user:secret{number}@host/db"), "HOST": "host"});
        let body = json!({"external_id": number.to_string(), "env": env, "apps": apps});
        let path = format!("/providers/pg/resources/00000000-0000-4000-8000-00000000000{number}");
        assert_eq!(server.put(&path, &body.to_string()).await.status, 200);
    }
    let env = json!({"OTHER_URL": "pg://user:secret1@host/db?x=1", "HOST": "host"});
    let copied = post(&server, "/releases", json!({"app_id": copy, "env": env})).await;
    make_current(&server, "copy", &copied.field("id")).await;
    let docs = json!({"domain": "shop.d.test", "path": "/docs/", "service": "peer-web"});
    add_route(&server, "peer", docs).await;
    server
        .sql(&format!(
            "INSERT INTO jobs (uuid, app_id, release_id, type, state) \
               SELECT gen_random_uuid(), '{id}', '{current}', 'web', unnest(ARRAY['up', 'down']); \
             INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_type, path) \
               SELECT gen_random_uuid(), 'host1', 'data', unnest(ARRAY['created', 'destroyed']), \
                 '{id}', '{current}', 'web', '/data'"
        ))
        .await;

    let answer = server.get("/apps/shop/info").await;
    let info = answer.json();
    assert_eq!(
        info["processes"],
        json!({"web": {"desired": 2, "up": 1}, "worker": {"desired": 0, "up": 0}})
    );
    let users = |at: usize| {
        json!([info["resources"][at]["shared_with"], info["resources"][at]["referenced_by"]])
    };
    assert_eq!([users(0), users(1)], [json!([[], ["copy"]]), json!([["peer"], []])]);
    let dependent = &info["dependent_routes"][0];
    assert_eq!([&dependent["app"], &dependent["route"]["path"]], ["peer", "/docs"]);
    assert_eq!(info["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(info["release"]["id"], current);
    assert!(info["release"]["env"].is_null() && !answer.body.contains("secret"), "{answer:?}");
    assert_eq!(server.get("/apps/peer/info").await.json()["dependent_routes"], json!([]));
    server.stop().await;
}
