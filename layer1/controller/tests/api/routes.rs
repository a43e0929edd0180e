//! Routes: the documented answers, the rules between routes, and the events that routers follow.

use http::Method;
use kit_http::Request;

use crate::examples::demo;
use crate::support::{Redaction, Server, accepting, send};

#[tokio::test]
async fn routes_are_added_refused_changed_and_deleted() {
    let server = Server::start().await;
    let (app, _) = demo(&server).await;
    let mut ids = Redaction::default();
    ids.redact(&app);
    let body = r#"{"type":"http","service":"demo-web","domain":"www.example.com","drain_backends":true,"sticky":true}"#;
    let made = server.post("/apps/demo/routes", body).await;
    let want = r#"200 {"type":"http","id":"<B>","parent_ref":"controller/apps/<A>","service":"demo-web","leader":false,"created_at":"<t>","updated_at":"<t>","domain":"www.example.com","sticky":true,"path":"/","drain_backends":true,"compress":true}"#;
    assert_eq!(ids.redact(&made.line()), want);
    let path = format!("/apps/demo/routes/http/{}", made.field("id"));
    assert_eq!(server.get(&path).await.body, made.body);

    let plain =
        r#"{"type":"http","service":"demo-web","domain":"www.example.com","drain_backends":true}"#;
    let want = r#"409 {"code":"conflict","message":"Duplicate route","detail":{"type":"http","parent_ref":"controller/apps/<A>","service":"demo-web","leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"www.example.com","drain_backends":true},"retry":false}"#;
    assert_eq!(ids.redact(&server.post("/apps/demo/routes", plain).await.line()), want);
    for (body, code, message) in [
        (r#"{"type":"http","service":"demo-web","domain":"b.example.com"}"#, 400, "Invalid route"),
        (
            r#"{"type":"http","service":"s","domain":"c.example.com","path":"/p"}"#,
            400,
            "Invalid route",
        ),
        (
            r#"{"type":"http","service":"s","domain":"www.example.com","path":"p/"}"#,
            400,
            "Invalid route",
        ),
        (
            r#"{"type":"tcp","service":"demo-tcp","port":80}"#,
            409,
            "Port reserved for HTTP/HTTPS traffic",
        ),
        (
            r#"{"type":"sctp"}"#,
            400,
            "type Enum error. The data must be equal to one of these values [http tcp udp].",
        ),
    ] {
        let answer = server.post("/apps/demo/routes", body).await;
        let said = answer.field("message");
        assert!(answer.status == code && said.starts_with(message), "{body}: {said}");
    }

    let below = r#"{"type":"http","service":"api","domain":"www.example.com","path":"/baz"}"#;
    let below = server.post("/apps/demo/routes", below).await;
    assert_eq!(below.field("path"), "/baz/");
    let want =
        r#"400 {"code":"validation_error","message":"Route has dependent routes","retry":false}"#;
    assert_eq!(server.delete(&path).await.line(), want);

    let change = r#"{"service":"other","domain":"www.example.com"}"#;
    let changed = server.put(&path, change).await;
    assert_eq!((changed.status, changed.field("service")), (200, "other".to_owned()));
    assert_eq!(server.get(&path).await.body, changed.body, "it still belongs to its app");
    let moved = server.put(&path, r#"{"service":"other","domain":"elsewhere.example.com"}"#).await;
    assert_eq!(moved.status, 404, "a route does not change its domain");

    let list = server.get("/apps/demo/routes").await.json();
    assert_eq!(list[0]["id"], below.field("id"), "the newest first");
    assert_eq!(
        server.delete(&format!("/apps/demo/routes/http/{}", below.field("id"))).await.status,
        200
    );
    assert_eq!(server.delete(&path).await.line(), "200 ");
    assert_eq!(server.get(&path).await.status, 404);
    assert_eq!(server.get("/routes").await.body, "[]");
    server.stop().await;
}

#[tokio::test]
async fn tcp_ports_are_given_out_once() {
    let server = Server::start().await;
    demo(&server).await;
    let body = r#"{"type":"tcp","service":"demo-tcp"}"#;
    let first = server.post("/apps/demo/routes", body).await;
    assert_eq!(first.json()["port"], 3000);
    assert_eq!(server.post("/apps/demo/routes", body).await.json()["port"], 3001);
    let path = format!("/apps/demo/routes/tcp/{}", first.field("id"));
    assert_eq!(server.delete(&path).await.status, 200);
    assert_eq!(server.post("/apps/demo/routes", body).await.json()["port"], 3002);
    let explicit = r#"{"type":"tcp","service":"demo-tcp","port":3000}"#;
    assert_eq!(server.post("/apps/demo/routes", explicit).await.json()["port"], 3000);
    let again = server.post("/apps/demo/routes", explicit).await;
    assert_eq!(again.field("message"), "Duplicate route");
    server.stop().await;
}

#[tokio::test]
async fn certificates_must_fit_their_key_and_are_stored_once() {
    kit_tls::install_provider();
    let server = Server::start().await;
    demo(&server).await;
    let authority = |name| {
        let now = kit_clock::Wall::from_epoch(std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap());
        let span = std::time::Duration::from_secs(3600);
        kit_tls::Authority::generate(name, kit_tls::Validity::starting(now, span)).unwrap()
    };
    let (one, two) = (authority("one"), authority("two"));
    let route = |domain: &str, key: String| {
        serde_json::json!({
            "type": "http", "service": "s", "domain": domain,
            "certificate": {"cert": one.cert_pem(), "key": key},
        })
        .to_string()
    };
    let made = server.post("/apps/demo/routes", &route("a.example.com", one.key_pem())).await;
    assert_eq!(made.status, 200, "{made:?}");
    let stored = made.json()["certificate"].clone();
    assert_eq!(stored["cert"], one.cert_pem().trim());
    let path = format!("/apps/demo/routes/http/{}", made.field("id"));
    assert_eq!(server.get(&path).await.body, made.body);
    let same = server.post("/apps/demo/routes", &route("b.example.com", one.key_pem())).await;
    assert_eq!(same.json()["certificate"], stored);
    let wrong = server.post("/apps/demo/routes", &route("c.example.com", two.key_pem())).await;
    assert_eq!(
        wrong.field("message"),
        "Certificate invalid: tls: private key does not match public key"
    );
    let none = server.post("/apps/demo/routes", &route("c.example.com", "x".to_owned())).await;
    assert_eq!(
        none.field("message"),
        "Certificate invalid: tls: failed to find any PEM data in key input"
    );
    let updated =
        server.put(&path, r#"{"service":"s","domain":"a.example.com","leader":true}"#).await;
    assert_eq!(updated.json()["certificate"], stored, "an update without a certificate keeps it");
    server.stop().await;
}

#[tokio::test]
async fn an_app_gets_a_route_of_the_clusters_domain() {
    let server =
        Server::start_with(|config| config.default_route_domain = Some("flynn.test".to_owned()))
            .await;
    let mut ids = Redaction::default();
    let app = server.post("/apps", r#"{"name":"demo"}"#).await;
    ids.redact(&app.field("id"));
    server.post("/apps", r#"{"name":"sys","meta":{"flynn-system-app":"true"}}"#).await;
    let routes = server.get("/routes").await;
    let want = r#"[{"type":"http","id":"<B>","parent_ref":"controller/apps/<A>","service":"demo-web","leader":false,"created_at":"<t>","updated_at":"<t>","domain":"demo.flynn.test","path":"/","drain_backends":true,"compress":true}]"#;
    assert_eq!(ids.redact(&routes.body), want);
    let events = accepting("/events?app_id=demo", "application/json");
    let events = send(&server.http, events).await.json();
    let kinds: Vec<_> =
        events.as_array().unwrap().iter().map(|e| e["object_type"].clone()).collect();
    assert_eq!(kinds, ["route", "app"], "first the app, then its route");
    server.stop().await;
}

#[tokio::test]
async fn a_domain_belongs_to_one_app_in_all_its_spellings() {
    let server = Server::start().await;
    demo(&server).await;
    server.post("/apps", r#"{"name":"other"}"#).await;
    let route = |domain: &str, path: &str| {
        serde_json::json!({"type": "http", "service": "s", "domain": domain, "path": path})
            .to_string()
    };
    for (first, stored, others) in [
        ("Shop.example", "shop.example", ["SHOP.EXAMPLE", "shop.example."]),
        ("*.shop.example.", "*.shop.example", ["*.Shop.Example", "*.SHOP.example."]),
        (
            "B\u{fc}cher.example",
            "xn--bcher-kva.example",
            ["XN--BCHER-KVA.example", "b\u{fc}cher.example."],
        ),
    ] {
        let made = server.post("/apps/demo/routes", &route(first, "")).await;
        assert_eq!((made.status, made.field("domain").as_str()), (200, stored), "{made:?}");
        for other in others {
            let refused = server.post("/apps/other/routes", &route(other, "/")).await;
            let want = format!("Duplicate route: {stored} belongs to app demo");
            assert_eq!((refused.status, refused.field("message")), (409, want), "{other}");
            let again = server.post("/apps/demo/routes", &route(other, "/")).await;
            assert_eq!(again.field("message"), "Duplicate route", "{other}");
        }
        let path = format!("/apps/demo/routes/http/{}", made.field("id"));
        let changed = server.put(&path, &route(others[0], "/")).await;
        assert_eq!((changed.status, changed.field("domain").as_str()), (200, stored));
    }
    // A name that was stored before names had one form.
    server
        .sql(
            "UPDATE routes SET domain = 'b\u{fc}cher.example' WHERE domain = 'xn--bcher-kva.example'",
        )
        .await;
    let refused = server.post("/apps/other/routes", &route("xn--bcher-kva.example", "")).await;
    assert_eq!(refused.status, 409, "{refused:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_refusal_says_what_would_be_right() {
    let server = Server::start().await;
    demo(&server).await;
    for (domain, path, want) in [
        ("https:", "//a.example", "use only the domain, without http:// or https://"),
        (
            "a.example:8443",
            "",
            "use a.example; routes are served on the router's HTTP and HTTPS ports",
        ),
        ("a example", "", "has the invalid character ' '"),
        ("a.*.example", "", "use *.shop.example to match every subdomain of shop.example"),
        (
            "a.example",
            "/blog",
            "a.example has no route; add one for a.example first, then the one for /blog/",
        ),
    ] {
        let body =
            serde_json::json!({"type": "http", "service": "s", "domain": domain, "path": path});
        let refused = server.post("/apps/demo/routes", &body.to_string()).await;
        let said = refused.field("message");
        assert!(refused.status == 400 && said.starts_with("Invalid route: "), "{refused:?}");
        assert!(said.contains(want), "{said}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_certificate_that_browsers_refuse_is_stored_with_a_warning() {
    kit_tls::install_provider();
    let server = Server::start().await;
    demo(&server).await;
    let day = std::time::Duration::from_secs(86_400);
    let long_ago = kit_tls::Validity::starting(kit_clock::Wall::from_epoch(day * 1000), day);
    let authority = kit_tls::Authority::generate("test", long_ago).unwrap();
    let pair = authority.issue(&["a.example"], long_ago).unwrap();
    let body = serde_json::json!({
        "type": "http", "service": "s", "domain": "b.example", "upgrades": ["pinger"], "log_requests": true,
        // Joined without a line break.
        "certificate": {"cert": pair.chain_pem().replace("-----\n-----", "----------"), "key": pair.key_pem()},
    });
    let request = Request::new(Method::POST, "/apps/demo/routes").body(body.to_string());
    let made = server.http.send_raw(request).await.unwrap();
    let warnings: Vec<_> = made.headers().get_all(router_api::WARNING_HEADER).iter().collect();
    assert_eq!(
        warnings,
        [
            "the certificate expired on 1972-09-28: browsers will reject it",
            "the certificate is for a.example, not for b.example: browsers will reject it",
        ]
    );
    let made: serde_json::Value = made.json().await.unwrap();
    let path = format!("/apps/demo/routes/http/{}", made["id"].as_str().unwrap());
    let stored = server.get(&path).await.json();
    assert_eq!(stored["certificate"]["cert"], pair.chain_pem().trim());
    let plain = server.put(&path, r#"{"service":"s","domain":"b.example"}"#).await.json();
    assert_eq!((&plain["upgrades"][0], &plain["log_requests"]), (&"pinger".into(), &true.into()));
    let off = r#"{"service":"s","domain":"b.example","log_requests":false,"upgrades":[]}"#;
    let off = server.put(&path, off).await.json();
    assert_eq!((off.get("upgrades"), off.get("log_requests")), (None, None));
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----";
    let body = serde_json::json!({
        "type": "http", "service": "s", "domain": "c.example",
        "certificate": {"cert": pair.chain_pem(), "key": encrypted},
    });
    let refused = server.post("/apps/demo/routes", &body.to_string()).await;
    let want = "Certificate invalid: tls: the private key is encrypted: ";
    assert!(refused.field("message").starts_with(want), "{refused:?}");
    server.stop().await;
}

#[tokio::test]
async fn only_new_paths_cannot_have_a_query_or_fragment() {
    let server = Server::start().await;
    demo(&server).await;
    let route = |path: &str| {
        serde_json::json!({"type": "http", "service": "s", "domain": "a.example", "path": path})
            .to_string()
    };
    assert_eq!(server.post("/apps/demo/routes", &route("/")).await.status, 200);
    for path in ["/docs?a=1", "/#top"] {
        let refused = server.post("/apps/demo/routes", &route(path)).await;
        assert!(
            refused.status == 400 && refused.field("message").contains("? or #"),
            "{refused:?}"
        );
    }
    let id = server.post("/apps/demo/routes", &route("/old")).await.field("id");
    server.sql("UPDATE routes SET path = '/old?a/' WHERE path = '/old/'").await;
    let path = format!("/apps/demo/routes/http/{id}");
    let stored = server.get(&path).await.json().to_string();
    assert_eq!(server.put(&path, &stored).await.status, 200);
    assert_eq!(server.delete(&path).await.status, 200);
    // An import sends the route as it was exported.
    assert_eq!(server.post("/apps/demo/routes", &stored).await.field("path"), "/old?a/");
    server.stop().await;
}
