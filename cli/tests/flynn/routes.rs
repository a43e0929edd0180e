//! `flynn route` by domain, its redirects and prefixes, and `flynn maintenance`.

use fixture::On;
use serde_json::{Value, json};

use crate::demo::{Demo, release, text};
use crate::invocation::TestUser;

/// The app has the service `demo-web` and no routes.
async fn start() -> Demo {
    let mut release = release();
    release["processes"]["web"]["service"] = json!("demo-web");
    let demo = Demo::with(release, json!({})).await;
    demo.sql("DELETE FROM routes").await;

    demo
}

async fn routes(demo: &Demo, app: &str) -> Vec<Value> {
    serde_json::from_value(demo.get(&format!("/apps/{app}/routes")).await.ok()).unwrap()
}

async fn newest(demo: &Demo) -> Value {
    routes(demo, "demo").await.remove(0)
}

#[tokio::test]
async fn a_domain_names_exactly_one_route() {
    let demo = start().await;
    let mut ids = Vec::new();
    for (domain, path) in [
        ("a.test", "/"),
        ("a.test", "/docs/"),
        ("*.b.test", "/"),
        ("xn--bcher-kva.test", "/"),
        ("twice.test", "/"),
        ("again.test", "/"),
    ] {
        ids.push(text(&demo.add_route("demo", domain, json!({"path": path})).await["id"]));
    }
    // Earlier versions stored domains as they were typed.
    demo.sql("UPDATE routes SET domain = 'TWICE.test' WHERE domain = 'again.test'").await;
    demo.empty_app("other").await;
    demo.add_route("other", "c.test", json!({})).await;
    demo.add_route("demo", "c.test", json!({"path": "/blog/"})).await;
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
        demo.fails(&format!("-a demo route remove {name}"), want).await;
    }
    demo.assert_unchanged();
    for (name, index) in
        [("a.test/docs", 1), ("A.test.", 0), ("*.b.test", 2), ("bücher.test/", 3), (&ids[5], 5)]
    {
        let mut expected = routes(&demo, "demo").await;
        expected.retain(|route| route["id"] != ids[index]);
        let removed = format!("1| Route {name} removed.");
        demo.check(&format!("-a demo route remove {name}"), 0, &[&removed]).await;
        assert_eq!(routes(&demo, "demo").await, expected);
    }
}

#[tokio::test]
async fn a_removal_names_the_routes_that_depend_on_it() {
    let demo = start().await;
    demo.empty_app("other").await;
    demo.add_route("demo", "a.test", json!({})).await;
    demo.add_route("other", "a.test", json!({"path": "/docs/"})).await;
    demo.add_route("other", "www.a.test", json!({"redirect_to": "a.test"})).await;
    demo.fails("-a demo route remove http:a.test", "first remove a.test/docs (app other)").await;
    demo.succeeds("-a other route remove a.test/docs").await;
    let output = demo.succeeds("-a demo route remove http:a.test").await;
    assert!(output.err.contains("this domain: www.a.test (app other)"), "{output:?}");
}

#[tokio::test]
async fn add_needs_no_type_and_warns_of_unknown_services() {
    let demo = start().await;
    for words in ["", "http", "tpc", "--leader tcp", "https a.test", "a.test --redirect-to ''"] {
        demo.fails(&format!("-a demo route add {words}"), "").await;
    }
    demo.fails("-a demo route add a.test b.test", "error: unexpected argument \"b.test\"\n").await;
    demo.assert_unchanged();
    for words in ["a.test", "--sticky a.test", "a.test -s demo-web", "http a.test"] {
        let output = demo.flynn(&format!("-a demo route add {words}")).await;
        let route = newest(&demo).await;
        TestUser::check(&output, 0, &[&format!("1| http/{}", text(&route["id"]))]);
        assert!(route["domain"] == "a.test" && route["service"] == "demo-web", "{route}");
        demo.succeeds("-a demo route remove a.test").await;
    }
    let warning =
        "2| warning: app demo has no service \"nope\"; the route fails until a job registers it";
    demo.check(
        "-a demo route add -s nope a.test",
        0,
        &["1| http/…", warning, "2| hint: its services: demo-web"],
    )
    .await;
}

#[tokio::test]
async fn redirects_and_prefixes_are_set_listed_and_removed() {
    let demo = start().await;
    demo.add_route("demo", "a.test", json!({})).await;
    for (words, want) in [
        ("add a.test/docs --redirect-to b.test --strip-prefix", json!(["b.test", true])),
        ("update a.test/docs --sticky --add-user ann", json!(["b.test", true])),
    ] {
        demo.succeeds(&format!("-a demo route {words}")).await;
        let route = newest(&demo).await;
        assert_eq!(json!([route["redirect_to"], route["strip_prefix"]]), want, "{words}");
    }
    let rows = demo.succeeds("-a demo route").await.rows();
    assert!(rows[0].ends_with(" PATH CERTIFICATE OPTIONS"), "{rows:?}");
    assert!(rows[1].ends_with(" redirect-to=b.test,strip-prefix,password"), "{rows:?}");
    let digest = text(&newest(&demo).await["settings"]["users"][0]["digest"]);
    let listed = demo.json("-a demo route --json").await;
    assert!(
        listed[0]["redirect_to"] == "b.test" && !listed.to_string().contains(&digest),
        "{listed}"
    );

    demo.succeeds("-a demo route update a.test/docs --no-redirect-to --no-strip-prefix").await;
    assert!(
        demo.succeeds("-a demo route").await.rows()[1].ends_with("/docs/ password"),
        "options are left"
    );
    demo.start_old_router().await;
    demo.fails("-a demo route update a.test/docs --redirect-to c.test", "the router on host2")
        .await;
    assert_eq!(newest(&demo).await["redirect_to"], "c.test");
}

#[tokio::test]
async fn the_key_of_a_certificate_is_not_listed() {
    let demo = start().await;
    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let certificate = json!({"cert": pair.cert.pem(), "key": pair.signing_key.serialize_pem()});
    demo.add_route("demo", "a.test", json!({"certificate": certificate})).await;
    assert!(
        demo.succeeds("-a demo route").await.rows()[0].ends_with(" PATH CERTIFICATE"),
        "no column"
    );
    let listed = demo.json("-a demo route --json").await.to_string();
    assert!(listed.contains("BEGIN CERTIFICATE") && !listed.contains("PRIVATE KEY"), "{listed}");
}

#[tokio::test]
async fn restrictions_are_listed() {
    let demo = start().await;
    demo.succeeds("-a demo route add a.test --add-user ann --allow 192.0.2.0/24").await;
    let listed = demo.flynn("-a demo route").await;
    assert!(listed.out.ends_with("  password,allow-list\n"), "{listed:?}");
}

#[tokio::test]
async fn every_change_waits_for_the_routers() {
    let demo = start().await;
    demo.start_old_router().await;
    for (words, change) in [
        ("add a.test", "saved"),
        ("add tcp --public", "saved"),
        ("update a.test --add-user ann", "saved"),
        ("remove a.test", "removed"),
    ] {
        let error = format!("the route is {change}, but not all routers have applied it");
        demo.fails(&format!("-a demo route {words}"), &error).await;
    }
}

#[tokio::test]
async fn a_rate_limit_is_set_listed_and_removed() {
    let demo = start().await;
    for (words, want) in [
        ("add a.test --rate-limit 100/m", "rate-limit=100/m"),
        ("update a.test --sticky", "rate-limit=100/m"),
        ("update a.test --rate-limit 5/s", "rate-limit=5/s"),
        ("update a.test --rate-limit 0", "/"),
    ] {
        demo.succeeds(&format!("-a demo route {words}")).await;
        let listed = demo.flynn("-a demo route").await;
        assert!(listed.out.ends_with(&format!("  {want}\n")), "{words}: {listed:?}");
    }
    demo.fails("-a demo route update a.test --rate-limit 100", "for example 100/m").await;
}

#[tokio::test]
async fn compression_is_switched_and_survives_an_export() {
    let demo = start().await;
    demo.empty_app("shop").await;
    for words in [
        "-a shop route add new.test",
        "-a shop route add on.test --no-compress",
        "-a shop route update on.test --compress",
        "-a shop route add off.test",
        "-a shop route update off.test --no-compress",
        "-a shop route update shop.example.test --no-compress",
        "-a shop route add shop.test",
        "-a shop export -f e.tar",
        "-a shop delete -y",
        "import -f e.tar -n copy --routes",
    ] {
        demo.succeeds(words).await;
    }
    let routes = routes(&demo, "copy").await;
    let find = |domain: &str| routes.iter().find(|route| route["domain"] == domain).unwrap();
    let settings = ["new.test", "on.test", "off.test"].map(|domain| &find(domain)["compress"]);
    assert_eq!(json!(settings), json!([true, true, null]));
    assert_eq!(find("copy.example.test")["compress"], Value::Null);
}

#[tokio::test]
async fn maintenance_mode_is_shown_and_switched() {
    let demo = start().await;
    demo.add_route("demo", "a.test", json!({})).await;
    let from_stdin = "-a demo maintenance on --page -";
    for page in [String::new(), "x".repeat(64 * 1024 + 1)] {
        assert_eq!(demo.user.flynn_answering(from_stdin, &page).await.status, 1);
    }
    demo.assert_unchanged();

    let own = "2| Maintenance mode is on for demo, with its own page.";
    TestUser::check(&demo.user.flynn_answering(from_stdin, "<p>").await, 0, &[own]);
    demo.check("-a demo maintenance", 0, &["1| on"]).await;
    let shown = demo.json("-a demo maintenance --json").await;
    assert!(
        shown["enabled"] == true && shown["page"] == "<p>" && shown["since"].is_string(),
        "{shown}"
    );
    demo.succeeds("-a demo maintenance on --default-page").await;
    assert_eq!(demo.json("-a demo maintenance --json").await["page"], Value::Null);
    demo.start_old_router().await;
    let want = "error: maintenance mode is off, but not all routers have applied it:\n  the router on host2";
    demo.fails("-a demo maintenance off", want).await;
    demo.check("-a demo maintenance", 0, &["1| off"]).await;
}

#[tokio::test]
async fn export_and_import_keep_the_options_and_the_page() {
    let demo = start().await;
    demo.empty_app("shop").await;
    demo.add_route("demo", "a.test", json!({})).await;
    let options = json!({"path": "/docs/", "redirect_to": "b.test", "strip_prefix": true, "rate_limit": "100/m"});
    demo.add_route("shop", "a.test", options.clone()).await;
    demo.put("/apps/shop/maintenance", r#"{"enabled":true,"page":"page"}"#).await.ok();
    for words in
        ["-a shop export -f e.tar", "-a shop delete -y", "import -f e.tar -n copy --routes"]
    {
        demo.succeeds(words).await;
    }
    let maintenance = demo.json("-a copy maintenance --json").await;
    assert!(maintenance["enabled"] == true && maintenance["page"] == "page", "{maintenance}");
    let routes = routes(&demo, "copy").await;
    let route = routes.iter().find(|route| route["domain"] == "a.test").unwrap();
    assert!(
        options.as_object().unwrap().iter().all(|(name, value)| route[name] == *value),
        "{route}"
    );
}

#[tokio::test]
async fn check_fails_until_the_domain_points_to_the_cluster() {
    let demo = start().await;
    demo.fails("-a demo route check", "has no HTTP route").await;
    demo.add_route("demo", "my_shop.co.uk", json!({})).await;
    demo.resolver.add_zone("my_shop.co.uk");
    demo.resolver.add_zone(fixture::DOMAIN);
    demo.resolver.set(&format!("controller.{}", fixture::DOMAIN), &["203.0.113.1"]);
    let output = demo.flynn("-a demo route check").await;
    assert!(output.status == 1 && output.err.contains("failed for my_shop.co.uk"), "{output:?}");
    assert!(output.out.contains("my_shop.co.uk A 203.0.113.1"), "{output:?}");
    assert!(output.out.contains("refuse names with an underscore"), "{output:?}");

    demo.resolver.set("my_shop.co.uk", &["203.0.113.1"]);
    let output = demo.succeeds("-a demo route check --json my_shop.co.uk").await;
    let checks: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(checks["my_shop.co.uk"]["dns"], "correct");
}

#[tokio::test]
async fn a_user_that_is_added_again_has_a_new_password() {
    let demo = start().await;
    demo.add_route("demo", "a.test", json!({})).await;
    demo.succeeds("-a demo route update a.test --add-user bob").await;
    let mut passwords = Vec::new();
    for _ in 0..2 {
        let output = demo.succeeds("-a demo route update a.test --add-user ann").await;
        let password = output.err.lines().find_map(|line| line.strip_prefix("Password of ann: "));
        passwords.push(password.unwrap().to_owned());
        let route = demo.api().app_routes("demo").await.unwrap().remove(0);
        let users = route.settings.unwrap().users;
        let is_valid =
            |password: &&String| users.iter().any(|it| it.is(b"ann", password.as_bytes()));
        assert_eq!(Vec::from_iter(passwords.iter().filter(is_valid)), [passwords.last().unwrap()]);
        demo.succeeds("-a demo route update a.test --remove-user ann").await;
    }
}

#[tokio::test]
async fn the_hint_for_a_taken_domain_moves_it_and_names_no_hidden_app() {
    let mut demo = start().await;
    let release = json!({"processes": {"web": {"args": ["web"], "service": "next-web"}}});
    demo.app_with("next", release, json!({"web": 1})).await;
    demo.add_route("demo", "shop.test", json!({})).await;
    let refused = demo.flynn("-a next route add SHOP.test").await;
    let (_, command) = refused.err.trim().split_once("can move it: flynn ").unwrap();
    assert_eq!(command, "-a demo route move shop.test next");
    demo.check(command, 0, &["1| Moved shop.test to next."]).await;
    assert_eq!(routes(&demo, "next").await[0]["domain"], "shop.test");

    demo.log_in("admin", On::App("demo")).await;
    let refused = demo.flynn("-a demo route add shop.test").await;
    assert!(
        refused.err.contains("-a OTHER-APP route move") && !refused.err.contains("next"),
        "{refused:?}"
    );
}
