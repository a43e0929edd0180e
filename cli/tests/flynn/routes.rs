//! `flynn route` by domain, its redirects and prefixes, and `flynn maintenance`.

use serde_json::{Value, json};

use crate::answers::*;
use crate::controller::Controller;
use crate::invocation::TestUser;

const MAINTENANCE: &str = "/apps/demo/maintenance";

fn route(number: u32, domain: &str, path: &str) -> Value {
    json!({ "type": "http", "id": job(number), "service": "demo-web", "domain": domain, "path": path })
}

fn path(number: u32) -> String {
    format!("/apps/demo/routes/http/{}", job(number))
}

/// The body of the last request that changed something.
fn sent(controller: &Controller) -> Value {
    let change = controller.changes().pop().expect("a change");
    serde_json::from_str(change.splitn(3, ' ').nth(2).expect("a body")).expect("JSON")
}

#[tokio::test]
async fn a_domain_names_exactly_one_route() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let routes = [
        route(1, "a.test", "/docs/"),
        route(2, "a.test", "/"),
        route(3, "*.b.test", "/"),
        route(4, "c.test", "/blog/"),
        route(5, "twice.test", "/"),
        route(6, "TWICE.test", "/"),
        route(7, "xn--bcher-kva.test", "/"),
    ];
    controller.answer("GET /apps/demo/routes", &json!(routes).to_string());
    for (name, want) in [
        ("www.b.test", "has no route"),
        ("b.test", "has no route"),
        ("a.test/doc", "its routes for this domain: a.test/docs, a.test"),
        ("a.test/docs/x", "has no route"),
        ("c.test", "its routes for this domain: c.test/blog"),
        ("twice.test", "several routes"),
        ("http:a.test", "several routes"),
        ("https://a.test", "use DOMAIN"),
        ("''", "has no route"),
    ] {
        let output = user.flynn(&format!("-a demo route remove {name}")).await;
        assert!(output.status == 1 && output.err.contains(want), "{name}: {output:?}");
    }
    assert_eq!(controller.changes(), Vec::<String>::new());
    for (name, number) in
        [("A.test.", 2), ("a.test/docs", 1), ("*.b.test", 3), ("bücher.test/", 7), (&job(6), 6)]
    {
        let call = format!("DELETE {}", path(number));
        controller.answer(&call, "");
        let output = user.flynn(&format!("-a demo route remove {name}")).await;
        TestUser::check(&output, 0, &[&format!("1| Route {name} removed.")]);
        assert_eq!(controller.changes().pop(), Some(call));
    }
}

#[tokio::test]
async fn a_removal_names_the_routes_that_depend_on_it() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let (root, mut docs) = (route(1, "a.test", "/"), route(2, "a.test", "/docs/"));
    let mut www = route(3, "www.a.test", "/");
    let parent = json!(format!("controller/apps/{Q}"));
    (docs["parent_ref"], www["parent_ref"]) = (parent.clone(), parent);
    www["redirect_to"] = json!("a.test");
    let refusal = r#"{"code":"validation_error","message":"Route has dependent routes"}"#;
    controller
        .answer("GET /apps/demo/routes", &json!([root]).to_string())
        .answer("GET /routes", &json!([root, docs, www]).to_string())
        .answer(&format!("GET /apps/{Q}"), r#"{"name":"other"}"#)
        .answer_status(&format!("DELETE {}", path(1)), 400, refusal)
        .answer(&format!("DELETE {}", path(1)), "");
    for (status, want) in
        [(1, "first remove a.test/docs (app other)"), (0, "this domain: www.a.test (app other)")]
    {
        let output = user.flynn("-a demo route remove http:a.test").await;
        assert!(output.status == status && output.err.contains(want), "{output:?}");
    }
}

#[tokio::test]
async fn add_needs_no_type_and_warns_of_unknown_services() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    controller.answer("POST /apps/demo/routes", &route(1, "a.test", "/").to_string());
    let id = format!("1| http/{}", job(1));
    for words in ["a.test", "--sticky a.test", "a.test -s demo-web", "http a.test"] {
        TestUser::check(&user.flynn(&format!("-a demo route add {words}")).await, 0, &[&id]);
        let sent = sent(&controller);
        assert!(sent["domain"] == "a.test" && sent["service"] == "demo-web", "{sent}");
    }
    let warning =
        "2| warning: app demo has no service \"nope\"; the route fails until a job registers it";
    TestUser::check(&user.flynn("-a demo route add -s nope a.test").await, 0, &[&id, warning]);
    let count = controller.changes().len();
    for words in ["", "http", "tpc", "--leader tcp", "https a.test", "a.test --redirect-to ''"] {
        assert_eq!(user.flynn(&format!("-a demo route add {words}")).await.status, 1, "{words}");
    }
    let two = user.flynn("-a demo route add a.test b.test").await;
    assert_eq!(two.err, "error: unexpected argument \"b.test\"\n");
    let old = user.flynn("-a demo route add a.test --redirect-to b.test").await;
    assert!(old.status == 1 && old.err.contains("update the cluster"), "{old:?}");
    assert_eq!(controller.changes().len(), count);
}

#[tokio::test]
async fn redirects_and_prefixes_are_set_listed_and_removed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let mut stored = route(1, "a.test", "/docs/");
    (stored["redirect_to"], stored["strip_prefix"]) = (json!("b.test"), json!(true));
    stored["certificate"] = json!({ "cert": "public", "key": "private" });
    stored["settings"] =
        json!({ "users": [{ "name": "ann", "salt": "private", "digest": "private" }] });
    let text = stored.to_string();
    controller
        .answer(&format!("GET {MAINTENANCE}"), "{}")
        .answer("GET /apps/demo/routers", "{}")
        .answer("GET /apps/demo/routers", r#"{"unconfirmed":["the router on host2 is too old"]}"#)
        .answer("POST /apps/demo/routes", &text)
        .answer("GET /apps/demo/routes", &format!("[{text}]"))
        .answer(&format!("GET {}", path(1)), &text)
        .answer(&format!("PUT {}", path(1)), &text);
    for (words, status, want) in [
        ("add a.test/docs --redirect-to b.test --strip-prefix", 0, json!(["b.test", true])),
        ("update a.test/docs --sticky", 0, json!(["b.test", true])),
        ("update a.test/docs --no-redirect-to --no-strip-prefix", 0, json!(["", false])),
        ("update a.test/docs --redirect-to c.test", 1, json!(["c.test", true])),
    ] {
        let output = user.flynn(&format!("-a demo route {words}")).await;
        assert_eq!(
            (output.status, output.err.contains("host2")),
            (status, status == 1),
            "{output:?}"
        );
        let sent = sent(&controller);
        assert_eq!(json!([sent["redirect_to"], sent["strip_prefix"]]), want, "{words}");
    }
    let table = user.flynn("-a demo route").await.out;
    assert!(table.contains("PATH    CERTIFICATE  OPTIONS\n"), "{table}");
    assert!(table.ends_with("  redirect-to=b.test,strip-prefix,password\n"), "{table}");
    let listed: Value =
        serde_json::from_str(&user.flynn("-a demo route --json").await.out).unwrap();
    assert_eq!(listed[0]["redirect_to"], "b.test");
    assert!(
        listed[0]["certificate"]["cert"] == "public" && !listed.to_string().contains("private")
    );
}

#[tokio::test]
async fn restrictions_are_listed() {
    let controller = demo().await;
    let mut stored = route(1, "a.test", "/admin/");
    let user = json!({"name": "ann", "salt": "", "digest": ""});
    stored["settings"] = json!({"users": [user], "allow": ["192.0.2.0/24"]});
    controller.answer("GET /apps/demo/routes", &format!("[{stored}]"));
    let listed = TestUser::with(&controller).flynn("-a demo route").await;
    assert!(listed.out.ends_with("  password,allow-list\n"), "{listed:?}");
}

#[tokio::test]
async fn a_rate_limit_is_set_listed_and_removed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let mut stored = route(1, "a.test", "/");
    let ignored = stored.to_string();
    stored["rate_limit"] = json!("100/m");
    let text = stored.to_string();
    controller
        .answer("GET /apps/demo/routers", "{}")
        .answer("POST /apps/demo/routes", &text)
        .answer("POST /apps/demo/routes", &ignored)
        .answer("GET /apps/demo/routes", &format!("[{text}]"))
        .answer(&format!("GET {}", path(1)), &text)
        .answer(&format!("PUT {}", path(1)), &text);
    for (words, want) in [
        ("add a.test --rate-limit 100/m", "100/m"),
        ("update a.test --sticky", "100/m"),
        ("update a.test --rate-limit 5/s", "5/s"),
        ("update a.test --rate-limit 0", ""),
    ] {
        let output = user.flynn(&format!("-a demo route {words}")).await;
        assert_eq!(output.status, 0, "{output:?}");
        assert_eq!(sent(&controller)["rate_limit"], want, "{words}");
    }
    assert!(user.flynn("-a demo route").await.out.ends_with("  rate-limit=100/m\n"));
    for (words, want) in [
        ("update a.test --rate-limit 100", "for example 100/m"),
        ("add a.test --rate-limit 100/m", "does not support --rate-limit"),
    ] {
        let output = user.flynn(&format!("-a demo route {words}")).await;
        assert!(output.status == 1 && output.err.contains(want), "{output:?}");
    }
}

#[tokio::test]
async fn maintenance_mode_is_shown_and_switched() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let old = ["2| error: this cluster has no maintenance mode", "2| hint: update the cluster"];
    TestUser::check(&user.flynn("-a demo maintenance").await, 1, &old);
    let on = r#"{"enabled":true,"page":"<p>"}"#;
    controller
        .answer(&format!("GET {MAINTENANCE}"), on)
        .answer(&format!("PUT {MAINTENANCE}"), on)
        .answer(&format!("PUT {MAINTENANCE}"), r#"{"enabled":true}"#)
        .answer(
            &format!("PUT {MAINTENANCE}"),
            r#"{"unconfirmed":["the router on host2 is down"]}"#,
        );
    TestUser::check(&user.flynn("-a demo maintenance").await, 0, &["1| on"]);
    let shown: Value =
        serde_json::from_str(&user.flynn("-a demo maintenance --json").await.out).unwrap();
    assert_eq!(shown, json!({ "enabled": true, "since": null, "page": "<p>" }));

    let from_stdin = "-a demo maintenance on --page -";
    for page in [String::new(), "x".repeat(64 * 1024 + 1)] {
        assert_eq!(user.flynn_answering(from_stdin, &page).await.status, 1);
    }
    assert_eq!(controller.changes(), Vec::<String>::new());
    let own = "2| Maintenance mode is on for demo, with its own page.";
    TestUser::check(&user.flynn_answering(from_stdin, "<p>").await, 0, &[own]);
    assert_eq!(sent(&controller), json!({ "enabled": true, "page": "<p>" }));
    assert_eq!(user.flynn("-a demo maintenance on --default-page").await.status, 0);
    assert_eq!(sent(&controller), json!({ "enabled": true, "page": "" }));
    let off = user.flynn("-a demo maintenance off").await;
    assert_eq!(sent(&controller), json!({ "enabled": false }));
    let want = "error: maintenance mode is off, but not all routers have applied it:\n  the router on host2";
    assert!(off.status == 1 && off.err.starts_with(want), "{off:?}");
}

#[tokio::test]
async fn export_and_import_keep_the_options_and_the_page() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let mut stored = route(1, "a.test", "/docs/");
    (stored["redirect_to"], stored["strip_prefix"]) = (json!("b.test"), json!(true));
    stored["rate_limit"] = json!("100/m");
    controller
        .answer("GET /apps/demo", &json!({ "id": A, "name": "demo" }).to_string())
        .answer("GET /apps/demo/routes", &json!([stored]).to_string())
        .answer(&format!("GET {MAINTENANCE}"), r#"{"enabled":true,"page":"page"}"#)
        .answer("POST /apps", &json!({ "id": Q, "name": "copy" }).to_string())
        .answer("PUT /apps/copy/maintenance", "{}")
        .answer("POST /apps/copy/routes", &stored.to_string());
    for words in ["-a demo export -f e.tar", "import -f e.tar -n copy --routes"] {
        let output = user.flynn(words).await;
        assert_eq!(output.status, 0, "{output:?}");
    }
    let page = r#"PUT /apps/copy/maintenance {"enabled":false,"page":"page"}"#.to_owned();
    assert!(controller.changes().contains(&page), "{:?}", controller.changes());
    let route = sent(&controller);
    assert!(route["redirect_to"] == "b.test" && route["strip_prefix"] == true, "{route}");
    assert_eq!(route["rate_limit"], "100/m");
}
