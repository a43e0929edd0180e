//! Passwords and allow lists reach every route to the pages that they protect.

use controller_api::{NewBuildDeployment, Route, RouteKind, RouteSummary};
use fixture::{DOMAIN, FakeBackups, FakeBuilder};
use serde_json::{Value, json};

use crate::copy_paths::{migrate_domain, open_pull_request};
use crate::demo::Demo;

async fn start() -> Demo {
    let processes = json!({"web": {"args": ["web"], "service": "demo-web"}});
    Demo::with(json!({ "processes": processes }), json!({"web": 1})).await
}

fn name(route: &Route) -> String {
    RouteSummary::from(route).to_string().replace(DOMAIN, "CLUSTER")
}

/// The app's HTTP routes with their restrictions, sorted.
async fn routes(demo: &Demo, app: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for route in demo.api().app_routes(app).await.unwrap() {
        let settings = route.settings.clone().unwrap_or_default();
        let mut words = vec![name(&route)];
        words.extend(settings.users.into_iter().map(|user| user.name));
        words.extend(settings.allow.iter().map(ToString::to_string));
        words.extend(settings.public.then(|| "public".to_owned()));
        lines.extend((route.kind == RouteKind::Http).then(|| words.join(" ")));
    }
    lines.sort();
    lines
}

/// Deploys a build of `demo` whose `app.json` declares these sites.
async fn declare(demo: &Demo, sites: &[(&str, &str)]) {
    let route = |(domain, path): &(&str, &str)| json!({"type": "http", "domain": domain, "path": path, "process": "web"});
    let uri = format!("http://blobstore.discoverd/{}", kit_ids::ArtifactId::random());
    let manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    let image = json!({"type": "flynn", "uri": uri, "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
    let artifact = demo.post("/artifacts?app=demo", &image.to_string()).await.field("id");
    let settings = json!({"routes": Vec::from_iter(sites.iter().map(route))});
    let build = json!({"build": {"artifact": artifact, "settings": settings}});
    let build: NewBuildDeployment = serde_json::from_value(build).unwrap();
    let deployment = demo.api().deploy_build("demo", &build).await.unwrap();
    assert!(deployment.warnings.is_empty(), "{:?}", deployment.warnings);
    demo.settle("demo").await;
}

async fn compose_up(demo: &Demo, domains: &str) {
    let web = format!("{{image: 'shop:1', expose: [80], x-flynn: {{domains: [{domains}]}}}}");
    let file = demo.user.home.path().join("compose.yaml");
    std::fs::write(file, format!("name: stack\nservices:\n  web: {web}\n")).unwrap();
    demo.succeeds("compose up -y").await;
}

#[tokio::test]
async fn no_way_to_create_a_route_leaves_it_open() {
    for restriction in ["--add-user ann", "--allow 192.0.2.0/24"] {
        let demo = start().await;
        let backups = FakeBackups::start(&demo).await;
        demo.succeeds(&format!("-a demo route add shop.test {restriction}")).await;

        for words in [
            "add www.shop.test",
            "add shop.test/admin --rate-limit 100/m",
            "add api.test -s demo-api",
            "add old.test --redirect-to shop.test",
            "update old.test --no-redirect-to",
            "add open.test --public",
            "add open.test/prefix --strip-prefix",
            "add shop.test/health --public",
            "add tcp --public",
        ] {
            demo.succeeds(&format!("-a demo route {words}")).await;
        }
        demo.fails("-a demo route add tcp", "would bypass the restrictions").await;
        // The dashboard sends the same request.
        demo.add_route("demo", "request.test", json!({})).await;

        demo.empty_app("other").await;
        demo.add_route("other", "moved.test", json!({})).await;
        demo.add_route("other", "shop.test", json!({"path": "/docs/"})).await;
        demo.succeeds("-a other route move moved.test demo").await;

        backups.store(&demo, backups.archive(&demo, 0, |_| {}).await, false).await;
        for words in [
            "-a demo backup restore --name restored",
            "-a demo clone cloned",
            "-a demo export --no-volumes -f e.tar",
            "import -f e.tar -n imported",
            "-a cloned rename renamed",
        ] {
            demo.succeeds(words).await;
        }
        declare(&demo, &[("declared.test", "/")]).await;
        demo.register_dashboard().await;
        demo.post("/apps/demo/forge", r#"{"url": "git@gitlab.test:acme/shop.git"}"#).await.ok();
        open_pull_request(&demo, 1).await;

        // The fake builder cannot build the preview.
        demo.sql(
            "UPDATE builds SET state = 'failed', finished_at = now() WHERE finished_at IS NULL",
        )
        .await;
        let _builder = FakeBuilder::start(&demo).await;
        compose_up(&demo, "first.test").await;
        demo.succeeds(&format!("-a stack-web route update first.test {restriction}")).await;
        compose_up(&demo, "second.test, second.test/api").await;
        migrate_domain(&demo).await;

        let all = demo.api().routes().await.unwrap();
        let names = Vec::from_iter(all.iter().map(name));
        for site in
            "restored.CLUSTER imported.CLUSTER renamed.CLUSTER demo-pr-1.CLUSTER declared.test \
            second.test/api demo.new.test"
                .split_whitespace()
        {
            assert!(names.iter().any(|name| name == site), "{site}: {names:?}");
        }
        let open =
            all.iter().filter(|route| route.kind == RouteKind::Http && !route.restricts_access());
        let mut open = Vec::from_iter(open.map(name));
        open.retain(|site| !site.starts_with("dashboard."));
        open.sort();
        let asked_for = ["open.test", "other.CLUSTER", "other.new.test", "shop.test/health"];
        assert_eq!(open, asked_for, "{restriction}");
    }
}

#[tokio::test]
async fn changes_reach_the_routes_that_share_a_restriction() {
    let demo = start().await;
    let route = async |words: &str| demo.succeeds(&format!("-a demo route {words}")).await;
    let has = async |lines: &str| assert_eq!(routes(&demo, "demo").await.join(", "), lines);
    for words in ["add a.test", "add a.test/api --rate-limit 5/s", "add b.test"] {
        route(words).await;
    }
    let refused = demo.flynn("-a demo route update a.test --add-user ann").await;
    assert!(refused.err.contains("also concerns b.test. Add"), "{refused:?}");
    assert!(!refused.err.contains("Password"), "{refused:?}");
    let kept = route("update a.test --add-user ann --other-routes keep").await;
    assert!(kept.err.contains("a.test/api follows (password of ann)."), "{kept:?}");
    has("a.test ann, a.test/api ann, b.test public, demo.CLUSTER ann").await;

    // A new password replaces the old one everywhere, and a path keeps the user that only it has.
    route("update a.test/api --add-user bot --other-routes keep").await;
    let replaced = route("update a.test --add-user ann").await;
    let password = replaced.err.lines().find_map(|line| line.strip_prefix("Password of ann: "));
    for route in demo.api().app_routes("demo").await.unwrap() {
        let users = route.settings.unwrap_or_default().users;
        let mut ann = users.iter().filter(|user| user.name == "ann");
        assert!(ann.all(|user| user.is(b"ann", password.unwrap().as_bytes())), "{}", route.domain);
    }
    route("update a.test --allow 192.0.2.1").await;
    route("update a.test --allow 192.0.2.2").await;
    let restricted = "a.test ann 192.0.2.2, a.test/api ann bot 192.0.2.2, b.test public, \
        demo.CLUSTER ann 192.0.2.2, demo.CLUSTER/api ann bot 192.0.2.2";
    has(restricted).await;

    // No route loses a restriction that the request does not name.
    let routes = demo.api().app_routes("demo").await.unwrap();
    let root = routes.iter().find(|route| name(route) == "a.test").unwrap();
    let body = json!({"domain": "a.test", "service": "demo-web", "settings": {"hsts": 60}});
    let path = format!("/apps/demo/routes/{}", root.full_id().unwrap());
    let refused = demo.put(&path, &body.to_string()).await;
    assert!(refused.status == 400 && refused.body.contains("update the CLI"), "{refused:?}");
    demo.fails("-a demo route update a.test --remove-user ann", "--other-routes follow").await;
    has(restricted).await;
    route("update a.test --remove-user ann --allow all --other-routes follow").await;
    has("a.test, a.test/api bot, b.test public, demo.CLUSTER, demo.CLUSTER/api bot").await;

    // A declared domain comes and goes with the restricted path, which outlives its own declaration.
    for site in ["a.test", "b.test"] {
        route(&format!("remove {site}")).await;
    }
    declare(&demo, &[("c.test", "/"), ("c.test", "/api")]).await;
    declare(&demo, &[("c.test", "/")]).await;
    has("c.test, c.test/api bot, demo.CLUSTER, demo.CLUSTER/api bot").await;
    route(&format!("remove demo.{DOMAIN}")).await;
    declare(&demo, &[("d.test", "/")]).await;
    has("d.test, d.test/api bot").await;

    // A path that only repeats its domain's password is concerned by a list below a public domain, and keeps the password.
    for words in
        ["update d.test --add-user ann", "add d.test/x --rate-limit 100/m", "add p.test --public"]
    {
        route(words).await;
    }
    demo.fails("-a demo route add p.test/x --allow 192.0.2.1", "also concerns d.test/x. Add").await;
    route("add p.test/x --allow 192.0.2.1 --other-routes follow").await;
    let followed = "d.test ann, d.test/api bot, d.test/x ann 192.0.2.1, p.test public, \
        p.test/api bot, p.test/x 192.0.2.1";
    has(followed).await;
}

#[tokio::test]
async fn the_gaps_of_earlier_versions_are_listed_until_they_are_closed() {
    let demo = start().await;
    let fixes = async || {
        Vec::from_iter(demo.api().unsafe_apps().await.unwrap().into_iter().map(|app| app.fix))
    };
    for words in ["add a.test --add-user ann", "add a.test/api", "add a.test/health --public"] {
        demo.succeeds(&format!("-a demo route {words}")).await;
    }
    assert_eq!(fixes().await, [""; 0]);

    for condition in ["domain <> 'a.test'", "path = '/api/'"] {
        demo.sql(&format!("UPDATE routes SET settings = '{{}}' WHERE {condition}")).await;
        let fix = fixes().await.remove(0);
        demo.succeeds(fix.split('`').nth(1).unwrap().trim_start_matches("flynn ")).await;
        assert_eq!(fixes().await, [""; 0]);
        let closed = ["a.test ann", "a.test/api ann", "a.test/health public", "demo.CLUSTER ann"];
        assert_eq!(routes(&demo, "demo").await, closed);
    }
}

#[tokio::test]
async fn another_app_opens_a_restricted_service_only_on_purpose() {
    let demo = start().await;
    demo.succeeds("-a demo route add a.test --add-user ann").await;
    demo.empty_app("other").await;
    demo.add_route("other", "own.test", json!({})).await;
    for words in ["add x.test", "add own.test/x", "add tcp", "update own.test"] {
        demo.fails(&format!("-a other route {words} -s demo-web"), "add `--public`").await;
    }
    for words in ["add x.test --public", "add x.test/api", "add tcp --public", "add a.test/docs"] {
        demo.succeeds(&format!("-a other route {words} -s demo-web")).await;
    }
    assert_eq!(demo.api().unsafe_apps().await.unwrap(), []);

    // Version 0.6.0 added such routes without `--public`.
    for condition in ["domain = 'x.test'", "type = 'tcp'"] {
        demo.sql(&format!("UPDATE routes SET settings = '{{}}' WHERE {condition}")).await;
        let listed = demo.api().unsafe_apps().await.unwrap();
        assert!(listed.len() == 1 && listed[0].app == "other", "{listed:?}");
        let keep_open = listed[0].fix.split('`').nth(3).unwrap();
        demo.succeeds(keep_open.trim_start_matches("flynn ")).await;
        assert_eq!(demo.api().unsafe_apps().await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_restricted_domain_moves_to_an_open_app_only_with_a_choice() {
    let demo = start().await;
    for (app, choice, default_domain) in
        [("closed", "follow", "closed.CLUSTER ann"), ("open", "keep", "open.CLUSTER public")]
    {
        let web = json!({"args": ["web"], "service": format!("{app}-web")});
        demo.app_with(app, json!({"processes": {"web": web}}), json!({"web": 1})).await;
        let restriction = if app == "closed" { " --add-user ann" } else { "" };
        // The second domain inherits the password from the default domain of `demo`.
        demo.succeeds(&format!("-a demo route add {app}.test{restriction}")).await;
        let words = format!("-a demo route move {app}.test {app}");

        demo.fails(&words, &format!("also concerns {app}.{DOMAIN}. Add")).await;
        assert_eq!(routes(&demo, app).await, [format!("{app}.CLUSTER")]);

        demo.succeeds(&format!("{words} --other-routes {choice}")).await;
        assert_eq!(
            routes(&demo, app).await,
            [default_domain.to_owned(), format!("{app}.test ann")]
        );
    }
}
