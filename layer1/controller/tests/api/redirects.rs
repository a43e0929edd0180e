//! Routes that redirect, strip their prefix, limit requests or compress.

use serde_json::{Value, json};

use crate::examples::demo;
use crate::support::{Answer, Server};

fn body(site: &str, more: &Value) -> String {
    let (domain, path) = site.split_at(site.find('/').unwrap_or(site.len()));
    let mut body = json!({ "type": "http", "service": "demo-web", "domain": domain, "path": path });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body.to_string()
}

async fn add(server: &Server, site: &str, more: Value) -> Answer {
    server.post("/apps/demo/routes", &body(site, &more)).await
}

fn path(route: &Answer) -> String {
    format!("/apps/demo/routes/http/{}", route.field("id"))
}

#[tokio::test]
async fn options_survive_updates_by_older_clients_and_can_be_removed() {
    let server = Server::start().await;
    demo(&server).await;
    add(&server, "a.test", json!({})).await;
    let both = json!({ "redirect_to": "Bücher.test.", "strip_prefix": true });
    let path = path(&add(&server, "a.test/docs", both).await);
    // An update keeps the members that it omits.
    for partial in [json!({ "sticky": true }), json!({ "settings": { "hsts": 300 } })] {
        let route = server.put(&path, &body("a.test/docs", &partial)).await.json();
        assert_eq!(route["redirect_to"], "xn--bcher-kva.test", "{route}");
        assert_eq!(route["strip_prefix"], true, "{route}");
    }
    let off = json!({ "redirect_to": "", "strip_prefix": false });
    let route = server.put(&path, &body("a.test/docs", &off)).await;
    assert_eq!(route.status, 200, "{route:?}");
    assert!(!route.body.contains("redirect_to") && !route.body.contains("strip"), "{route:?}");
    server.stop().await;
}

#[tokio::test]
async fn only_new_routes_of_users_apps_compress_by_default() {
    let server = Server::start().await;
    demo(&server).await;
    let path = path(&add(&server, "a.test", json!({})).await);
    for (sent, want) in [
        (json!({ "sticky": true }), json!(true)),
        (json!({ "compress": false }), Value::Null),
        (json!({ "sticky": true }), Value::Null),
        (json!({ "compress": true }), json!(true)),
    ] {
        assert_eq!(server.put(&path, &body("a.test", &sent)).await.status, 200);
        assert_eq!(server.get(&path).await.json()["compress"], want, "{sent}");
    }
    let imported = json!({ "created_at": "2020-01-01T00:00:00Z" });
    server.post("/apps", r#"{"name":"sys","meta":{"flynn-system-app":"true"}}"#).await;
    for added in [
        add(&server, "b.test", json!({ "compress": false })).await,
        add(&server, "c.test", imported).await,
        server.post("/apps/sys/routes", &body("d.test", &json!({ "service": "sys" }))).await,
    ] {
        assert!(added.status == 200 && !added.body.contains("compress"), "{added:?}");
    }
    let refused = add(&server, "e.test", json!({ "type": "tcp", "compress": true })).await;
    assert!(refused.status == 400 && refused.body.contains("cannot compress"), "{refused:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_rate_limit_is_validated_kept_and_removed() {
    let server = Server::start().await;
    demo(&server).await;
    let path = path(&add(&server, "a.test", json!({ "rate_limit": "100/m" })).await);
    for (sent, want) in [
        (json!({ "settings": { "hsts": 300 } }), json!("100/m")),
        (json!({ "rate_limit": "05/s" }), json!("5/s")),
        (json!({ "rate_limit": "" }), Value::Null),
    ] {
        assert_eq!(server.put(&path, &body("a.test", &sent)).await.status, 200);
        assert_eq!(server.get(&path).await.json()["rate_limit"], want, "{sent}");
    }
    for (sent, want) in [
        (json!({ "rate_limit": "100" }), "for example 100/m"),
        (json!({ "type": "tcp", "rate_limit": "1/s" }), "a tcp route cannot have a rate limit"),
    ] {
        let refused = add(&server, "b.test", sent).await;
        assert!(refused.status == 400 && refused.body.contains(want), "{refused:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn invalid_targets_and_loops_are_refused() {
    let server = Server::start().await;
    demo(&server).await;
    let to = |domain: &str| json!({ "redirect_to": domain });
    let (target, looping) = (Some("must be a domain"), Some("would be redirected in a loop"));
    for (site, more, refusal) in [
        ("a.test", to("https://b.test"), target),
        ("a.test", to("b.test/x"), target),
        ("a.test", to("b.test@c.test"), target),
        ("a.test", to("b.test\r\nSet-Cookie: a"), target),
        ("a.test", to("*.b.test"), target),
        ("a.test", json!({ "strip_prefix": true }), Some("only a route with a path")),
        ("", json!({ "type": "tcp", "redirect_to": "b.test" }), Some("a tcp route cannot")),
        ("a.test", to("A.test"), looping),
        ("a.test", to("b.test"), None),
        ("b.test", to("c.test"), None),
        ("c.test", to("a.test"), looping),
        ("*.test", to("a.test"), looping),
        ("c.test", json!({}), None),
        ("*.test", to("a.test"), None),
        ("c.test/docs", to("a.test"), looping),
        ("c.test/en", json!({ "redirect_to": "c.test", "strip_prefix": true }), None),
        ("*.shop.example", to("shop.example"), None),
        ("d.example", json!({}), None),
        ("d.example/docs", to("e.example"), None),
        ("e.example", to("d.example"), Some("requests for e.example/docs would be")),
    ] {
        let answer = add(&server, site, more).await;
        match refusal {
            Some(text) => {
                assert!(answer.status == 400 && answer.body.contains(text), "{site}: {answer:?}");
            }
            None => assert_eq!(answer.status, 200, "{site}: {answer:?}"),
        }
    }
    let path = path(&add(&server, "e.example", json!({})).await);
    assert_eq!(server.put(&path, &body("e.example", &to("d.example"))).await.status, 400);
    assert!(!server.get(&path).await.body.contains("redirect_to"));
    server.stop().await;
}

#[tokio::test]
async fn the_platforms_routes_cannot_be_redirected() {
    let server =
        Server::start_with(|config| config.default_route_domain = Some("c.test".to_owned())).await;
    demo(&server).await;
    let path = path(&add(&server, "controller.c.test", json!({ "service": "controller" })).await);
    let moved = json!({ "service": "controller", "redirect_to": "b.test" });
    let refused = server.put(&path, &body("controller.c.test", &moved)).await;
    assert!(refused.field("message").contains("part of the platform"), "{refused:?}");
    server.stop().await;
}
