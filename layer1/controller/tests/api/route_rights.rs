//! The routes that an app's admins may add, and what they see of them.

use std::sync::Arc;

use controller_api::BasicUser;
use serde_json::{Value, json};
use tokio::sync::Barrier;

use crate::engines::add_provider;
use crate::support::{Answer, DEADLINE, Server, serve};
use crate::users::{On, User};

/// The apps `shop` and `docs` of team `red`, and `bank` of team `blue`, with an admin of each team.
async fn start() -> (Server, User, User) {
    let domain = Some("cluster.test".to_owned());
    let server = Server::start_with(|config| config.default_route_domain = domain).await;
    for (team, app) in [("red", "shop"), ("red", "docs"), ("blue", "bank")] {
        server.team_app(team, app).await;
    }
    let red = server.user("red", "admin", On::Team("red")).await;
    let blue = server.user("blue", "admin", On::Team("blue")).await;
    (server, red, blue)
}

/// The body of a route for `DOMAIN` or `DOMAIN/PATH`.
fn site(app: &str, site: &str) -> Value {
    let (domain, path) = site.split_once('/').unwrap_or((site, ""));
    let (path, service) = (format!("/{path}"), format!("{app}-web"));
    json!({"type": "http", "domain": domain, "path": path, "service": service, "drain_backends": true})
}

fn with(mut route: Value, more: &Value) -> Value {
    route.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    route
}

async fn post(user: &User, app: &str, route: &Value) -> Answer {
    user.post(&format!("/apps/{app}/routes"), &route.to_string()).await
}

async fn add(user: &User, app: &str, name: &str) -> Answer {
    post(user, app, &site(app, name)).await
}

async fn add_with_key(server: &Server, app: &str, route: &Value) -> Answer {
    let added = server.post(&format!("/apps/{app}/routes"), &route.to_string()).await;
    assert_eq!(added.status, 200, "{added:?}");
    added
}

fn path_of(app: &str, route: &Answer) -> String {
    format!("/apps/{app}/routes/{}/{}", route.field("type"), route.field("id"))
}

#[tokio::test]
async fn a_route_points_only_to_a_service_of_its_app() {
    let (server, red, _) = start().await;
    server.team_app("blue", "shop-pay").await;
    server.team_app("red", "flynn").await;
    let own = add(&red, "shop", "shop.example").await;
    assert_eq!(own.json()["restricted"], true, "{own:?}");
    for service in ["discoverd", "postgres-api", "bank-web", "docs-web", "shop-pay-web", "unused"] {
        let http = with(site("shop", "new.example"), &json!({"service": service}));
        let changed = with(own.json(), &json!({"service": service})).to_string();
        for response in [
            post(&red, "shop", &http).await,
            post(&red, "shop", &json!({"type": "tcp", "service": service})).await,
            red.put(&path_of("shop", &own), &changed).await,
        ] {
            assert_eq!(response.status, 403, "{service}: {response:?}");
        }
    }
    let tcp = |service: &str| json!({"type": "tcp", "service": service});
    assert_eq!(post(&red, "flynn", &tcp("flynn-host")).await.status, 403);
    assert_eq!(post(&red, "shop", &tcp("shop-/../flynn-host")).await.status, 400);

    // A route to a service that does not exist yet must not publish a later app.
    assert_eq!(post(&red, "shop", &tcp("shop-next-web")).await.status, 200);
    let next = server.team_app("blue", "shop-next").await;
    assert_eq!(server.get("/apps/shop-next/routes").await.json()[0]["service"], "shop-next--web");
    let release = json!({"app_id": next, "processes": {"web": {"service": "shop-next-web"}}});
    assert_eq!(server.post("/releases", &release.to_string()).await.status, 400);

    let granted =
        with(site("shop", "blobs.example"), &json!({"service": "blobstore", "restricted": true}));
    let granted = add_with_key(&server, "shop", &granted).await;
    let sticky = with(granted.json(), &json!({"sticky": true})).to_string();
    let kept = red.put(&path_of("shop", &granted), &sticky).await;
    assert_eq!((kept.status, &kept.json()["restricted"]), (200, &Value::Null), "{kept:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_new_route_does_not_deadlock_with_a_new_release() {
    let (server, red, _) = start().await;
    // A release that is being created locks its app, and then the service names.
    let pool = server.database.pool();
    let mut client = pool.client().await.unwrap();
    let release = client.transaction().await.unwrap();
    release.batch_execute("SELECT 1 FROM apps WHERE name = 'shop' FOR UPDATE").await.unwrap();
    let lock_names = async {
        let watcher = pool.client().await.unwrap();
        let waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' \
             AND datname = current_database() AND query ~ 'apps|services'";
        while watcher.query(waits, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let lock = "SELECT pg_try_advisory_xact_lock(hashtextextended('service names', 0))";
        let is_free: bool = release.query_one(lock, &[]).await.unwrap().get(0);
        release.commit().await.unwrap();
        is_free
    };
    let both = async { tokio::join!(add(&red, "shop", "shop.example"), lock_names) };
    let (added, is_free) = tokio::time::timeout(DEADLINE, both).await.expect("the route waits");
    assert!(is_free, "the route holds the service names while it waits for the app");
    assert_eq!(added.status, 200, "{added:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_domain_belongs_to_one_team() {
    let (server, red, blue) = start().await;
    assert_eq!(add(&red, "shop", "bücher.example").await.status, 200);
    for (app, domain) in
        [("shop", "*.shop.example"), ("shop", "*.next.cluster.test"), ("docs", "*")]
    {
        add_with_key(&server, app, &site(app, domain)).await;
    }
    add_with_key(&server, "docs", &site("docs", "*.cluster.test")).await;
    for (name, status) in [
        ("bücher.example", 409),
        ("XN--BCHER-KVA.example.", 409),
        ("Bücher.example/login", 409),
        ("bücher.example//", 409),
        ("bücher.example:443", 400),
        ("shop.example", 409),
        ("a.b.shop.example", 409),
        ("*.shop.example/login", 409),
        ("*/login", 409),
        ("shop.cluster.test/login", 409),
        ("*", 403),
        ("*.bank.example", 403),
        ("192.0.2.1", 403),
        ("cluster.test", 403),
        ("Future.cluster.test.", 403),
        ("api.bank.cluster.test", 403),
        ("git.cluster.test", 403),
        ("dashboard.cluster.test", 403),
        ("controller.cluster.test/apps", 400),
        ("bank.cluster.test/api", 200),
        ("myshop.example", 200),
    ] {
        let response = add(&blue, "bank", name).await;
        assert_eq!(response.status, status, "{name}: {response:?}");
        assert!(
            !response.body.contains("app shop") && !response.body.contains("red"),
            "{response:?}"
        );
    }
    let redirect = with(site("bank", "www.shop.example"), &json!({"redirect_to": "bank.example"}));
    assert_eq!(post(&blue, "bank", &redirect).await.status, 409);

    for round in 0..5 {
        let domain = format!("race{round}.example");
        let (first, second) = tokio::join!(add(&red, "shop", &domain), add(&blue, "bank", &domain));
        assert_eq!(first.status + second.status, 200 + 409, "{first:?} {second:?}");
    }

    for (name, status) in [("status", 403), ("images", 403), ("next", 409), ("fresh", 200)] {
        let response = blue.post("/apps", &json!({"name": name}).to_string()).await;
        assert_eq!(response.status, status, "{name}: {response:?}");
    }
    assert_eq!(server.get("/apps/next").await.status, 404);
    assert_eq!(blue.post("/apps/fresh/rename", r#"{"name":"next"}"#).await.status, 409);
    assert_eq!(blue.get("/apps/fresh/routes").await.json()[0]["domain"], "fresh.cluster.test");
    server.stop().await;
}

#[tokio::test]
async fn a_path_of_a_domain_needs_its_apps_admin_and_keeps_the_apps_in_one_team() {
    let (server, red, _) = start().await;
    let writer = server.user("writer", "admin", On::App("docs")).await;
    assert_eq!(add(&red, "shop", "shop.example").await.status, 200);
    assert_eq!(add(&writer, "docs", "shop.example/login").await.status, 409);
    server.grant(&writer.email, "deployer", On::App("shop")).await;
    assert_eq!(add(&writer, "docs", "shop.example/login").await.status, 403);
    let given = add(&red, "docs", "shop.example/docs").await;
    for (change, status) in [(json!({"sticky": true}), 200), (json!({"path": "/login"}), 403)] {
        let body = with(given.json(), &change).to_string();
        assert_eq!(writer.put(&path_of("docs", &given), &body).await.status, status, "{change}");
    }

    let owner = server.user("owner", "admin", On::App("shop")).await;
    assert_eq!(add(&owner, "shop", "shop.example/docs").await.field("message"), "Duplicate route");
    let named = add(&red, "shop", "shop.example/docs").await.field("message");
    assert!(named.ends_with("belongs to app docs"), "{named}");
    let listed = owner.get("/routes").await.json();
    let domains: Vec<_> = listed.as_array().unwrap().iter().map(|route| &route["domain"]).collect();
    assert_eq!(domains, ["shop.example", "shop.cluster.test"]);
    assert_eq!(owner.get(&path_of("shop", &given)).await.status, 404);

    let move_docs = async || server.put("/apps/docs/team", r#"{"team":"blue"}"#).await;
    assert!(move_docs().await.body.contains("shares the domain shop.example with app shop"));
    red.delete(&path_of("docs", &given)).await;
    add_with_key(&server, "shop", &site("shop", "*.shop.example")).await;
    let below = add(&red, "docs", "help.shop.example").await;
    assert!(move_docs().await.body.contains("shares the domain help.shop.example"));
    red.delete(&path_of("docs", &below)).await;
    assert_eq!(move_docs().await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn keys_and_digests_are_kept_but_not_returned() {
    kit_tls::install_provider();
    let (server, red, blue) = start().await;
    let day = std::time::Duration::from_secs(86_400);
    let validity = kit_tls::Validity::starting(kit_clock::Wall::from_epoch(day * 1000), day);
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    let pair = authority.issue(&["shop.example"], validity).unwrap();
    let user = BasicUser::new("ann", "secret", [7; 16]);
    let secrets = json!({"certificate": {"cert": pair.chain_pem(), "key": pair.key_pem()}, "settings": {"users": [user]}});
    let added = post(&red, "shop", &with(site("shop", "shop.example"), &secrets)).await;
    let path = path_of("shop", &added);
    let before = server.get(&path).await.json();
    assert!(before["certificate"]["key"].as_str().unwrap().contains("PRIVATE KEY"), "{before}");

    let read = red.get(&path).await;
    let mut without_settings = read.json();
    without_settings.as_object_mut().unwrap().remove("settings");
    for response in [
        red.put(&path, &read.body).await,
        red.put(&path, &added.body).await,
        red.put(&path, &without_settings.to_string()).await,
        red.get("/routes").await,
        red.get("/apps/shop/routes").await,
        added,
    ] {
        let body = &response.body;
        assert!(body.contains("BEGIN CERTIFICATE") && body.contains("ann"), "{response:?}");
        assert!(!body.contains("PRIVATE KEY") && !body.contains(&user.digest), "{response:?}");
    }
    let after = server.get(&path).await.json();
    assert_eq!(
        (&after["certificate"], &after["settings"]),
        (&before["certificate"], &before["settings"])
    );
    assert_eq!(red.put(&path, &read.body.replace("\"ann\"", "\"bob\"")).await.status, 400);

    // Neither the certificate's ID nor its public part gives another route its key.
    let certificate = &read.json()["certificate"];
    let copied = with(site("bank", "bank.example"), &json!({"certificate": certificate}));
    assert_eq!(post(&blue, "bank", &copied).await.status, 400);
    let by_id = with(copied, &json!({"certificate": {"id": certificate["id"]}}));
    let by_id = path_of("bank", &post(&blue, "bank", &by_id).await);
    assert_eq!(server.get(&by_id).await.json()["certificate"], Value::Null);

    let ordered = add(&red, "shop", "auto.example").await;
    server
        .sql("INSERT INTO managed_certificates SELECT 'auto.example', id FROM certificates")
        .await;
    let tcp = json!({"type": "tcp", "service": "bank-web", "drain_backends": true});
    let tcp = post(&blue, "bank", &tcp).await;
    let disguised = with(tcp.json(), &json!({"domain": "auto.example", "path": "/"})).to_string();
    let disguised = blue.put(&path_of("bank", &tcp), &disguised).await;
    assert_eq!((disguised.status, &disguised.json()["certificate"]), (200, &Value::Null));
    red.delete(&path_of("shop", &ordered)).await;
    let same_team = add(&red, "docs", "auto.example").await;
    assert_eq!(same_team.json()["managed_certificate"]["issued"], true, "{same_team:?}");
    red.delete(&path_of("docs", &same_team)).await;
    let other_team = add(&blue, "bank", "auto.example").await;
    assert_eq!(other_team.json()["managed_certificate"]["issued"], false, "{other_team:?}");
    server.stop().await;
}

#[tokio::test]
async fn tcp_ports_are_limited_in_range_and_number() {
    let (server, red, blue) = start().await;
    let tcp =
        |app: &str, port: u16| json!({"type": "tcp", "service": format!("{app}-db"), "port": port});
    for port in [22, 2999, 3501] {
        assert_eq!(post(&red, "shop", &tcp("shop", port)).await.status, 403, "{port}");
    }
    let first = post(&red, "shop", &tcp("shop", 3500)).await;
    for (port, status) in [(1113, 403), (3499, 200)] {
        let changed = red.put(&path_of("shop", &first), &tcp("shop", port).to_string()).await;
        assert_eq!(changed.status, status, "{changed:?}");
    }
    for _ in 1..20 {
        assert_eq!(post(&red, "docs", &tcp("docs", 0)).await.status, 200);
    }
    let refused = post(&red, "shop", &tcp("shop", 0)).await;
    assert!(refused.body.contains("more than 20 TCP and UDP routes"), "{refused:?}");
    assert_eq!(post(&blue, "bank", &tcp("bank", 0)).await.status, 200);
    server.grant(&blue.email, "admin", On::Team("red")).await;
    assert_eq!(blue.put("/apps/bank/team", r#"{"team":"red"}"#).await.status, 403);
    add_with_key(&server, "shop", &tcp("shop", 2222)).await;
    server.stop().await;
}

#[tokio::test]
async fn a_route_that_is_added_during_a_deletion_does_not_outlive_its_app() {
    let ((server, red, _), tasks) = (start().await, kit_tasks::Tasks::root("provider"));
    let (barrier, demo) = (Arc::new(Barrier::new(2)), server.team_app("red", "demo").await);
    let held = barrier.clone();
    let remove = async move || {
        held.wait().await;
        held.wait().await;
    };
    let provider = axum::Router::new().route("/db", axum::routing::delete(remove));
    add_provider(
        &server,
        "slow",
        &format!("http://{}/db", serve(&tasks, provider).await),
        &["one"],
    )
    .await;
    let add_late = async {
        barrier.wait().await;
        let added = add(&red, "demo", "late.example").await;
        barrier.wait().await;
        added
    };
    let both = async { tokio::join!(red.delete("/apps/demo"), add_late) };
    let (deleted, added) = tokio::time::timeout(DEADLINE, both).await.unwrap();
    assert_eq!((deleted.status, added.status), (200, 200), "{deleted:?} {added:?}");
    assert!(!server.get("/routes").await.body.contains(&demo));
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn routes_have_limits_that_spare_existing_ones() {
    let (server, red, _) = start().await;
    let root = site("shop", "shop.example");
    let id = post(&red, "shop", &root).await.field("id");
    let names = vec!["a"; 17];
    for (more, want) in [
        (json!({"path": "/a".repeat(513)}), "at most 1024 bytes"),
        (
            json!({"path": "/a", "certificate": {"cert": "c".repeat(32_769), "key": "k"}}),
            "at most 32768",
        ),
        (
            json!({"path": "/a", "certificate": {"cert": "c", "key": "k".repeat(16_385)}}),
            "at most 16384",
        ),
        (json!({"type": "tcp", "upgrades": names}), "up to 16"),
    ] {
        let refused = post(&red, "shop", &with(root.clone(), &more)).await;
        assert!(refused.body.contains(want), "{want}: {}", refused.status);
    }

    let copy = async |count: u32, path: &str| {
        let columns = "type, parent_ref, service, domain, drain_backends";
        let query = format!(
            "INSERT INTO routes ({columns}, path) SELECT {columns}, {path} \
             FROM routes, generate_series(1, {count}) AS number WHERE id = '{id}'"
        );
        server.sql(&query).await;
    };
    // The app has its default route too.
    copy(997, "'/' || number || '/'").await;
    assert_eq!(post(&red, "shop", &site("shop", "last.example")).await.status, 200);
    let refused = post(&red, "shop", &site("shop", "more.example")).await;
    assert!(refused.status == 429 && refused.body.contains("1000 routes"), "{refused:?}");
    let added = server.post("/apps/shop/routes", &site("shop", "more.example").to_string()).await;
    assert_eq!(added.status, 200, "{added:?}");

    let long = format!("/{}/", "a".repeat(2000));
    copy(1, &format!("'{long}'")).await;
    copy(1, "'/' || repeat('b', 2000) || '/'").await;
    let large = "jsonb_build_object('unknown', repeat('x', 9000000))";
    server.sql(&format!("UPDATE routes SET settings = {large} WHERE path LIKE '/bb%'")).await;
    let routes = red.get("/apps/shop/routes").await.json();
    let stored = routes.as_array().unwrap().iter().find(|route| route["path"] == long).unwrap();
    let path = format!("/apps/shop/routes/http/{}", stored["id"].as_str().unwrap());
    let put = async |more: Value| red.put(&path, &with(stored.clone(), &more).to_string()).await;
    assert_eq!(put(json!({"sticky": true})).await.status, 200);
    let refused = put(json!({"settings": {"allow": ["192.0.2.1"]}})).await;
    assert!(refused.status == 429 && refused.body.contains("8 MiB"), "{refused:?}");
    server.stop().await;
}
