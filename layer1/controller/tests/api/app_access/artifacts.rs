//! Who creates artifacts, and which apps may use them.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::Path;
use axum::routing::get;
use axum::{Json, Router};
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use kit_auth::{BuildScope, Credentials, Keys};
use kit_clock::Wall;
use kit_http::Request;
use kit_ids::ArtifactId;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{World, assert_hidden, assert_needs_cluster_admin, assert_ok, image, members};
use crate::support::{KEY, Server, client, database_at_v3, send};
use crate::users::On;

/// Starts a blob store in which builds can read only the layer aa11. It is its own discoverd, whose address is returned.
async fn start_blobstore(tasks: &Tasks) -> String {
    // The blob store's URL has no port, so the test takes a loopback address of its own.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let listener = TcpListener::bind((Ipv4Addr::new(127, high, low, 132), 80)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let instances = vec![discoverd_api::Instance::new("http", &address)];
    let layer = async |Path(name): Path<String>, headers: HeaderMap| {
        let credentials = Credentials::parse(headers[AUTHORIZATION].to_str().unwrap()).unwrap();
        let is_readable = name == "aa11.squashfs" || Keys::parse(KEY).accept(&credentials);
        if is_readable { StatusCode::OK } else { StatusCode::NOT_FOUND }
    };
    let router = Router::new()
        .route("/slugs/layers/{name}", get(layer))
        .route("/services/blobstore/instances", get(async move || Json(instances)));
    kit_http::serve(tasks, listener, kit_http::finish(router)).unwrap();
    address
}

#[tokio::test]
async fn artifacts_belong_to_apps() {
    let tasks = Tasks::root("cluster");
    let discoverd = start_blobstore(&tasks).await;
    let world = World::with_discoverd(tasks, &discoverd).await;
    people_cannot_choose_the_urls_of_artifacts(&world).await;
    the_artifacts_of_other_apps_are_hidden(&world).await;
    an_app_never_gets_the_artifact_that_another_stored_under_its_uri(&world).await;
    a_build_gives_its_slug_to_its_app(&world).await;
    world.stop().await;
}

async fn people_cannot_choose_the_urls_of_artifacts(world: &World) {
    for artifact in [
        json!({"type": "file", "uri": "http://blobstore.discoverd/?dir=/repos", "meta": {"blobstore": "true"}}),
        json!({"type": "flynn", "uri": "http://manifests.test/a.json", "size": 1}),
        image("http://images.test/a"),
    ] {
        for path in ["/artifacts", "/artifacts?app=shop"] {
            assert_needs_cluster_admin(&world.owner.post(path, &artifact.to_string()).await);
        }
    }
}

async fn the_artifacts_of_other_apps_are_hidden(world: &World) {
    let World { server, shop, deployer, .. } = world;
    let mut stack = image("http://images.test/stack");
    let unowned =
        server.post("/artifacts", &image("http://images.test/a").to_string()).await.field("id");
    let release =
        |member: Value| format!(r#"{{"app_id":"{}",{}"#, shop.id, &member.to_string()[1..]);
    let job = json!({"release": shop.release, "artifacts": ["ID"]}).to_string();
    for id in [&world.blog.artifact, &world.controller.artifact, &unowned] {
        for request in [
            (Method::GET, "/artifacts/ID", ""),
            (Method::POST, "/releases", &release(json!({"artifacts": [shop.artifact, "ID"]}))),
            (Method::POST, "/apps/shop/jobs", &job),
        ] {
            assert_hidden(deployer, request, id).await;
        }
    }
    stack["meta"] = json!({"flynn.system-image": "true"});
    let stack = server.post("/artifacts", &stack.to_string()).await.field("id");
    assert_eq!(members(&deployer.get("/artifacts").await, "/id"), [stack.as_str(), &shop.artifact]);
    assert_ok(&world.viewer.get(&format!("/artifacts/{stack}")).await);
    assert_ok(&world.release(json!({"artifacts": [stack, shop.artifact]})).await);
}

async fn an_app_never_gets_the_artifact_that_another_stored_under_its_uri(world: &World) {
    let create = async |app: &str| {
        let mut artifact = image("http://images.test/shared");
        artifact["meta"] = json!({ "for": app });
        world.server.post(&format!("/artifacts?app={app}"), &artifact.to_string()).await
    };
    let (first, second) = (create("blog").await, create("shop").await);
    assert_eq!(second.json()["meta"]["for"], "shop");
    assert_eq!(create("blog").await.field("id"), first.field("id"));
    assert_eq!(create("shop").await.field("id"), second.field("id"));
    assert_eq!(world.release(json!({"artifacts": [first.field("id")]})).await.status, 400);
    assert_ok(&world.release(json!({"artifacts": [second.field("id")]})).await);
    assert_eq!(create("missing").await.status, 400);
}

async fn a_build_gives_its_slug_to_its_app(world: &World) {
    let build = async |id: &ArtifactId, layers: Value, tools: Value| {
        let expires =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(600);
        let app = world.shop.id.parse().unwrap();
        let scope = BuildScope { app, artifact: id.clone(), expires: Wall::from_epoch(expires) };
        let http = client(&world.server.running, &Keys::parse(KEY).mint(&scope).unwrap());
        let slug = json!({
            "id": id, "type": "flynn", "uri": "http://blobstore.discoverd/slugs/images/abc.json",
            "manifest": {"rootfs": [{"layers": layers}]},
            "meta": {"blobstore": "true", "slugbuilder.tools": tools.to_string()},
            "layer_url_template": "http://blobstore.discoverd/slugs/layers/{id}.squashfs",
        });
        let request = Request::new(Method::POST, "/artifacts?app=blog").json(&slug).unwrap();
        assert_ok(&send(&http, request).await);
        world.release(json!({ "artifacts": [id] })).await.status
    };
    let layer = |id: &str, hash: &str| json!([{"id": id, "hashes": {"sha512_256": hash}}]);
    let own = || layer("aa11", "aa11");
    assert_eq!(build(&ArtifactId::random(), own(), own()).await, 200);
    for foreign in [layer("bb22", "bb22"), layer("aa11", "bb22")] {
        let id = ArtifactId::random();
        assert_eq!(build(&id, foreign.clone(), own()).await, 400);
        assert_eq!(build(&id, own(), own()).await, 400, "the stored manifest counts");
        assert_eq!(build(&ArtifactId::random(), own(), foreign).await, 400);
    }
}

/// The statements of a controller that knows no owners.
fn old_release(uri: &str) -> String {
    format!(
        "WITH artifact AS (INSERT INTO artifacts (type, uri) VALUES ('file', '{uri}') RETURNING id), \
           release AS (INSERT INTO releases (app_id) SELECT id FROM apps WHERE name = 'shop' RETURNING id) \
         INSERT INTO release_artifacts SELECT release.id, artifact.id, 0 FROM release, artifact"
    )
}

#[tokio::test]
async fn existing_artifacts_and_those_of_older_controllers_have_owners() {
    let database = database_at_v3().await;
    let before =
        format!("INSERT INTO apps (name) VALUES ('shop'), ('blog'); {}", old_release("/before"));
    database.pool().client().await.unwrap().batch_execute(&before).await.unwrap();
    let server = Server::start_on(database, |_| {}).await;
    server.sql(&old_release("/during")).await;
    for (app, uris) in [("shop", &["/during", "/before"][..]), ("blog", &[])] {
        let user = server.user(app, "deployer", On::App(app)).await;
        assert_eq!(members(&user.get("/artifacts").await, "/uri"), uris);
    }
    server.stop().await;
}
