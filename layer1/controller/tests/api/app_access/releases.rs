//! The fields, services and secrets of releases, and the releases of other apps.

use http::Method;
use kit_http::Request;
use serde_json::{Value, json};

use super::{
    MISSING, SECRET, World, assert_hidden, assert_needs_cluster_admin, assert_ok, assert_refused,
};
use crate::support::{accepting, send, with_header};
use crate::users::On;

#[tokio::test]
async fn releases_are_confined_to_their_app() {
    let world = World::start().await;
    viewers_get_no_secret(&world).await;
    the_releases_of_other_apps_are_hidden(&world).await;
    the_author_is_the_owner_of_the_token(&world).await;
    a_promotion_needs_the_role_on_both_apps(&world).await;
    access_to_the_host_is_refused_even_if_unchanged(&world).await;
    scheduling_fields_pass_only_if_unchanged(&world).await;
    health_checks_stay_within_the_job(&world).await;
    services_are_named_after_the_app(&world).await;
    jobs_cannot_register_in_the_services_of_others(&world).await;
    world.stop().await;
}

fn with_web(process: &Value) -> Value {
    json!({"processes": {"web": process}})
}

async fn viewers_get_no_secret(world: &World) {
    let shop = &world.shop;
    for path in [
        "/releases",
        &format!("/releases/{}", shop.release),
        "/apps/shop/release",
        "/apps/shop/releases",
        "/apps/shop/releases/v1",
        "/apps/shop/info",
        "/apps/shop/processes",
        "/apps/shop/formations/v1?expand=true",
        "/formations?active=true",
        "/active-jobs",
        "/apps/shop/jobs",
        &format!("/apps/shop/jobs/{}", shop.job),
        "/artifacts",
        &format!("/artifacts/{}", shop.artifact),
    ] {
        let (hidden, shown) = (world.viewer.get(path).await, world.deployer.get(path).await);
        assert!(hidden.status == 200 && !hidden.body.contains(SECRET), "{path}: {hidden:?}");
        assert!(shown.body.contains(SECRET), "{path}: {shown:?}");
    }
    assert_eq!(world.viewer.get("/apps/shop/release").await.json()["env"], json!({"KEY": ""}));
    let stream = accepting("/formations?since=2020-01-01T00:00:00Z", "text/event-stream");
    assert_needs_cluster_admin(&send(&world.owner.http, stream).await);
}

async fn the_releases_of_other_apps_are_hidden(world: &World) {
    for other in [&world.blog, &world.controller] {
        for request in [
            (Method::GET, "/releases/ID", ""),
            (Method::GET, "/apps/shop/releases/ID", ""),
            (Method::DELETE, "/apps/shop/releases/ID", ""),
            (Method::PUT, "/apps/shop/release", r#"{"id":"ID"}"#),
            (Method::POST, "/apps/shop/deploy", r#"{"id":"ID"}"#),
            (Method::PUT, "/apps/shop/formations/ID", r#"{"processes":{"web":1}}"#),
            (Method::GET, "/apps/shop/formations/ID?expand=true", ""),
            (Method::DELETE, "/apps/shop/formations/ID", ""),
            (
                Method::PUT,
                "/apps/shop/scale/ID",
                r#"{"state":"pending","new_processes":{"web":1}}"#,
            ),
            (Method::POST, "/apps/shop/volumes?release=ID&type=web&path=/a", ""),
        ] {
            assert_hidden(&world.owner, request, &other.release).await;
        }
        for request in [
            (Method::POST, "/releases", r#"{"app_id":"ID"}"#),
            (Method::GET, "/apps/ID/release", ""),
        ] {
            assert_hidden(&world.owner, request, &other.id).await;
        }
    }
    let own = json!({"app_id": world.shop.id}).to_string();
    assert_refused(&world.viewer.post("/releases", &own).await, 403, "the role deployer");
    assert_needs_cluster_admin(&world.release(json!({ "id": MISSING })).await);

    // A cluster admin can run another app's release in the app, which does not publish its variables.
    let path = format!("/apps/shop/formations/{}", world.blog.release);
    assert_ok(&world.server.put(&path, r#"{"processes":{"web":1}}"#).await);
    let expanded = world.deployer.get(&format!("{path}?expand=true")).await;
    assert!(expanded.status == 200 && !expanded.body.contains(SECRET), "{expanded:?}");
}

async fn the_author_is_the_owner_of_the_token(world: &World) {
    let body = json!({"app_id": world.shop.id, "env": {"NEW": SECRET}});
    for (http, author) in
        [(&world.server.http, "claimed"), (&world.deployer.http, "dev@example.com")]
    {
        let request = Request::new(Method::POST, "/releases").json(&body).unwrap();
        let created = send(http, with_header(request, "flynn-author", "claimed")).await;
        assert_eq!(created.field("author"), author);
    }
    let detail = world.audited("Create a release").await;
    assert_eq!((&detail["release"], &detail["variables"]), (&json!("v3"), &json!(["KEY", "NEW"])));
    assert!(!detail.to_string().contains(SECRET), "{detail}");
}

async fn a_promotion_needs_the_role_on_both_apps(world: &World) {
    let World { server, blog, .. } = world;
    let live = server.team_app("a", "live").await;
    world
        .set_release(&blog.id, json!({"artifacts": [blog.artifact], "env": {"OF_BLOG": "1"}}))
        .await;
    let promote = (Method::POST, "/apps/live/promote", r#"{"from":"ID"}"#);
    assert_hidden(&world.owner, promote, &blog.id).await;
    let user = server.user("promoter", "deployer", On::App("live")).await;
    server.grant(&user.email, "viewer", On::Team("b")).await;
    let promote = async || user.post("/apps/live/promote", r#"{"from":"blog"}"#).await;
    assert_refused(&promote().await, 403, "the role deployer");
    server.grant(&user.email, "deployer", On::App("blog")).await;
    // Rights on both apps do not make one app's artifact the other's.
    let by_hand = json!({"app_id": live, "artifacts": [blog.artifact]}).to_string();
    assert_refused(&user.post("/releases", &by_hand).await, 400, "does not exist");
    let promoted = promote().await;
    assert!(promoted.body.contains(r#""event":"deployment""#), "{promoted:?}");
    assert!(promoted.body.contains("promoter@example.com") && !promoted.body.contains("OF_BLOG"));
    assert_ok(&user.post("/releases", &by_hand).await);
}

async fn access_to_the_host_is_refused_even_if_unchanged(world: &World) {
    for process in [
        json!({"host_network": true}),
        json!({"host_pid_namespace": true}),
        json!({"mounts": [{"target": "/", "location": "/host"}]}),
        json!({"profiles": ["kvm"]}),
        json!({"linux_capabilities": ["CAP_SYS_ADMIN"]}),
        json!({"allowed_devices": [{"allow": true}]}),
        json!({"writeable_cgroups": true}),
        json!({"service": "logaggregator"}),
    ] {
        world.set_release(&world.shop.id, with_web(&process)).await;
        assert_needs_cluster_admin(&world.release(with_web(&process)).await);
    }
    assert_ok(&world.release(with_web(&json!({"linux_capabilities": ["CAP_CHOWN"]}))).await);
}

async fn scheduling_fields_pass_only_if_unchanged(world: &World) {
    for release in [
        with_web(&json!({"omni": true})),
        with_web(&json!({"resurrect": true})),
        with_web(&json!({"service": "given"})),
        json!({"meta": {"flynn-system-plan": "1"}}),
    ] {
        assert_needs_cluster_admin(&world.release(release.clone()).await);
        world.set_release(&world.shop.id, release.clone()).await;
        assert_ok(&world.release(release).await);
    }
    world.set_release(&world.shop.id, with_web(&json!({"omni": true}))).await;
    assert_needs_cluster_admin(
        &world.release(json!({"processes": {"other": {"omni": true}}})).await,
    );
}

async fn health_checks_stay_within_the_job(world: &World) {
    let release = |path: &str, host: &str| {
        let check = json!({"type": "https", "path": path, "host": host});
        with_web(&json!({"ports": [{"service": {"name": "shop-web", "check": check}}]}))
    };
    for (path, host) in [("http://other.test/", ""), ("/a\r\nb", ""), ("/", "other.test/a")] {
        assert_refused(&world.release(release(path, host)).await, 400, "health check");
    }
    assert_ok(&world.release(release("/up", "shop.example.com")).await);
}

async fn services_are_named_after_the_app(world: &World) {
    let named = async |name: &str| {
        let in_port =
            world.release(with_web(&json!({"ports": [{"service": {"name": name}}]}))).await;
        let in_process = world.release(with_web(&json!({ "service": name }))).await;
        assert_eq!(in_port.status, in_process.status, "{name}");
        in_port
    };
    for name in ["flynn-host", "router-api", "blog-web", "unused", "shops", "shop-api--web"] {
        assert_needs_cluster_admin(&named(name).await);
    }
    world.server.team_app("b", "shop-api").await;
    for name in ["shop-api", "shop-api-web", "shop-api-later"] {
        let refused = named(name).await;
        assert_refused(&refused, 400, "belongs to another app");
        // A push reads the service from the error, and tries `APP--TYPE` instead.
        let detail = json!({"field": "processes", "service": name, "app": null});
        assert_eq!(refused.json()["detail"], detail);
    }
    for name in ["shop", "shop-admin-web", "shop--api-web"] {
        assert_ok(&named(name).await);
    }
}

async fn jobs_cannot_register_in_the_services_of_others(world: &World) {
    let api = world.server.get("/apps/shop-api").await.field("id");
    let processes =
        json!({"db": {"service": "shop-api-db"}, "peer": {"register": true}, "cron": {}});
    world.set_release(&api, json!({ "processes": processes })).await;
    for (name, register, status) in [
        ("api-db", false, 400),
        ("api-peer", false, 400),
        ("api", false, 400),
        ("api--web", true, 400),
        ("api-web", true, 400),
        ("api-cron", true, 400),
        ("api-web", false, 200),
        ("api-cron", false, 200),
        ("worker", true, 200),
    ] {
        let response = world.release(json!({"processes": {name: {"register": register}}})).await;
        assert_eq!(response.status, status, "{name} {register}: {response:?}");
    }
    // The jobs of shop's type api-cron can now register there.
    let late = json!({"app_id": api, "processes": {"cron": {"service": "shop-api-cron"}}});
    assert_refused(&world.server.post("/releases", &late.to_string()).await, 400, "belongs to app");
}
