//! Uploaded certificates in a cluster without a CA: no change drops one by accident, and they turn on the redirect.

use std::time::{Duration, SystemTime};

use kit_clock::Wall;
use kit_tls::{Authority, Validity};
use serde_json::{Value, json};

use crate::examples::demo;
use crate::support::{Answer, Server};

const DAY: Duration = Duration::from_secs(86_400);

/// A certificate of a private CA, which expired `days_ago` or else is valid.
pub(crate) fn pair(domain: &str, days_ago: u32) -> Value {
    let start = SystemTime::UNIX_EPOCH.elapsed().unwrap() - DAY * days_ago;
    let validity = Validity::starting(Wall::from_epoch(start), DAY / 2);
    let own = Authority::generate("own", validity).unwrap().issue(&[domain], validity).unwrap();
    json!({ "cert": own.chain_pem().trim(), "key": own.key_pem() })
}

fn body(mut route: Value) -> String {
    route["type"] = json!("http");
    route["service"] = json!("demo-web");
    route["domain"] = json!("shop.test");
    route.to_string()
}

/// Adds a route for `shop.test`, and returns its path in the API.
async fn add(server: &Server, route: Value) -> String {
    let added = server.post("/apps/demo/routes", &body(route)).await;
    format!("/apps/demo/routes/http/{}", added.field("id"))
}

async fn update(server: &Server, path: &str, route: Value) -> Answer {
    server.put(path, &body(route)).await
}

#[tokio::test]
async fn only_an_explicit_removal_drops_a_valid_upload() {
    let server = Server::start().await;
    demo(&server).await;
    let own = pair("shop.test", 0);
    let path = add(&server, json!({ "certificate": own })).await;

    for (change, status, text) in [
        (json!({ "settings": { "auto_certificate": true } }), 400, "cannot request a certificate"),
        (json!({ "certificate": pair("shop.test", 3) }), 400, "the certificate expired on"),
        (json!({ "certificate": pair("other.test", 0) }), 400, "not for shop.test"),
        (json!({ "settings": { "auto_certificate": false } }), 200, ""),
        (json!({ "certificate": {} }), 200, ""),
    ] {
        let response = update(&server, &path, change).await;
        assert!(response.status == status && response.body.contains(text), "{text}: {response:?}");
        assert_eq!(server.get(&path).await.json()["certificate"]["cert"], own["cert"], "{text}");
    }

    let admin = add(&server, json!({ "path": "/admin" })).await;
    let of_path = json!({ "path": "/admin", "settings": { "remove_certificate": true } });
    let refused = update(&server, &admin, of_path).await;
    assert!(refused.body.contains("update the route of the whole domain"), "{refused:?}");

    let removal = json!({ "settings": { "remove_certificate": true } });
    let removed = update(&server, &path, removal).await.ok();
    assert_eq!((&removed["certificate"], &removed["settings"]), (&Value::Null, &Value::Null));
    server.stop().await;
}

#[tokio::test]
async fn a_valid_upload_turns_on_the_redirect_unless_a_user_has_chosen() {
    let server = Server::start().await;
    demo(&server).await;
    let redirect =
        async |path: &str| server.get(path).await.json()["settings"]["https_redirect"].as_bool();
    let off = json!({ "https_redirect": false });
    let root = add(&server, json!({ "certificate": pair("other.test", 0) })).await;
    let docs = add(&server, json!({ "path": "/docs" })).await;
    let hooks = add(&server, json!({ "path": "/hooks", "settings": off })).await;
    assert_eq!([redirect(&root).await, redirect(&docs).await], [None, None]);

    update(&server, &root, json!({ "certificate": pair("shop.test", 0) })).await.ok();
    let blog = add(&server, json!({ "path": "/blog" })).await;
    for (path, expected) in [(&root, true), (&docs, true), (&blog, true), (&hooks, false)] {
        assert_eq!(redirect(path).await, Some(expected), "{path}");
    }

    update(&server, &root, json!({ "settings": off })).await.ok();
    update(&server, &root, json!({ "certificate": pair("shop.test", 0) })).await.ok();
    assert_eq!(redirect(&root).await, Some(false));

    // A route of 0.6.0 has no setting, and an unrelated update gives it none.
    server.sql("UPDATE routes SET settings = '{}'").await;
    let stored = server.get(&root).await.body;
    server.put(&root, &stored).await.ok();
    assert_eq!(redirect(&root).await, None);
    server.stop().await;
}
