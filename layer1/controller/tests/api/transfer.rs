//! Database tools, exports and imports for users who cannot see the platform's apps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use controller_api::{Artifact, Role};
use futures_util::stream;
use http::{StatusCode, Uri};
use kit_artifact::{Layer, LayerDigest};
use kit_http::Json;
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::examples::release;
use crate::support::{DEADLINE, Server};
use crate::users::{On, User};

type Files = Arc<Mutex<BTreeMap<String, Bytes>>>;

fn layer(content: &[u8]) -> Layer {
    let mut digest = LayerDigest::new();
    digest.update(content);
    digest.finish()
}

/// A blob store that verifies the digests in names, and a discoverd that knows it.
async fn start_blobstore(tasks: &Tasks, files: &Files) -> discoverd_api::Client {
    // The blob store's URL has no port, so the test takes a loopback address of its own.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let ip = std::net::Ipv4Addr::new(127, high, low, 128);
    let listener = tokio::net::TcpListener::bind((ip, 80)).await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let instances = vec![discoverd_api::Instance::new("http", &addr)];
    let (read, written) = (files.clone(), files.clone());
    let read = async move |uri: Uri| {
        read.lock().unwrap().get(uri.path()).cloned().ok_or(StatusCode::NOT_FOUND)
    };
    let write = async move |uri: Uri, body: Bytes| {
        if !uri.path().contains(layer(&body).id.as_str()) {
            return StatusCode::BAD_REQUEST;
        }
        written.lock().unwrap().insert(uri.path().to_owned(), body);
        StatusCode::OK
    };
    let router = Router::new()
        .route("/slugs/{*name}", get(read).put(write))
        .route("/services/blobstore/instances", get(async move || Json(instances.clone())));
    kit_http::serve(tasks, listener, kit_http::finish(router)).unwrap();
    discoverd_api::Client::new(&discoverd_api::Servers::parse(&addr)).unwrap()
}

fn artifact(layers: &Value) -> Value {
    json!({
        "uri": "http://blobstore.discoverd/repos",
        "layer_url_template": "file:///etc/{id}",
        "meta": {
            "kept": "1", "flynn.system-image": "true",
            "slugbuilder.tools": "x", "slugbuilder.dependencies": "x", "slugbuilder.runtimes_verified": "true",
        },
        "manifest": {"rootfs": [{"layers": layers}]},
    })
}

/// Sends the bytes in pieces that do not end where layers do.
async fn upload(user: &User, app: &str, layers: &Value, bytes: &str) -> Result<Artifact, String> {
    let pieces: Vec<_> = bytes.as_bytes().chunks(4).map(Bytes::copy_from_slice).map(Ok).collect();
    let uploaded = user.api().upload_artifact(app, &artifact(layers), stream::iter(pieces)).await;
    uploaded.map_err(|error| error.to_string())
}

#[tokio::test]
async fn an_import_gets_only_the_layers_that_it_uploads() {
    let (tasks, files) = (Tasks::root("transfer"), Files::default());
    let discoverd = Some(start_blobstore(&tasks, &files).await);
    let server = Server::start_with(|config| config.discoverd = discoverd).await;
    server.team_app("shop", "shop").await;
    server.team_app("blog", "blog").await;
    let owner = server.user("owner", "deployer", On::App("shop")).await;
    let stranger = server.user("stranger", "deployer", On::App("blog")).await;

    // A layer of a container image has the digest of its tar as its ID.
    let (secret, base) = (layer(b"secret"), layer(b"the base"));
    let mut layers = json!([secret, base]);
    layers[1]["id"] = json!("aa11");
    layers[1]["meta"] = json!({"tar.layer_id": "aa11"});
    layers[1]["hashes"]["sha256"] = json!("bb22");
    let created = upload(&owner, "shop", &layers, "secretthe base").await.unwrap();
    assert_eq!(created.manifest.as_ref().unwrap()["rootfs"][0]["layers"], json!([secret, base]));
    assert_eq!(json!(created.meta), json!({"kept": "1", "blobstore": "true"}));
    assert_eq!(created.layer_url_template, "http://blobstore.discoverd/slugs/layers/{id}.squashfs");
    let manifest = created.uri.strip_prefix("http://blobstore.discoverd").unwrap();
    assert!(files.lock().unwrap().contains_key(manifest), "{created:?}");
    let id = created.id.unwrap();
    let download =
        |app: &str, layer: &Layer| format!("/apps/{app}/artifacts/{id}/layers/{}", layer.id);
    assert_eq!(owner.get(&download("shop", &base)).await.line(), "200 the base");
    // The app's audit log also has the downloads of cluster admins.
    assert_eq!(server.get(&download("shop", &secret)).await.line(), "200 secret");
    let entry = server.get("/audit?app=shop&count=1").await.json()[0].clone();
    assert_eq!(entry["request"], format!("GET {}", download("shop", &secret)));

    // The stranger knows the artifact's ID and the digests.
    assert_eq!(stranger.get(&download("blog", &secret)).await.status, 404);
    let own = upload(&stranger, "blog", &json!([base]), "the base").await.unwrap().id.unwrap();
    let through_own = format!("/apps/blog/artifacts/{own}/layers/{}", secret.id);
    assert_eq!(stranger.get(&through_own).await.status, 404);
    let with = |member: &str, value: Value| {
        let mut layers = json!([secret]);
        layers[0][member] = value;
        layers
    };
    for (layers, bytes, reason) in [
        (json!([secret]), "", "the upload ends within layer"),
        (json!([secret]), "guess!", "digest mismatch"),
        (json!([base]), "the base and more", "longer than the layers"),
        (with("length", json!(0)), "", "only squashfs layers"),
        (with("type", json!("other")), "", "only squashfs layers"),
        (with("hashes", json!({"sha512_256": "aa11"})), "", "only squashfs layers"),
        (with("length", json!(33_u64 << 30)), "", "at most 256 layers and 32 GiB"),
    ] {
        let error = upload(&stranger, "blog", &layers, bytes).await.unwrap_err();
        assert!(error.contains(reason), "{layers} {bytes}: {error}");
    }
    for body in ["", "x\n", "[]\n", "{}\n"] {
        assert_eq!(stranger.post("/apps/blog/artifacts", body).await.status, 400, "{body}");
    }
    assert_eq!(stranger.api().artifacts().await.unwrap().len(), 1);

    // Each upload that reached the blob store is cleaned up unless an artifact uses its files.
    let db = server.database.pool().client().await.unwrap();
    let cleanups = "SELECT 1 FROM worker_jobs WHERE run_at > now() + interval '1 hour'";
    assert_eq!(db.query(cleanups, &[]).await.unwrap().len(), 5);
    drop(db);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn deployers_get_the_platforms_images_without_its_variables() {
    let server = Server::start().await;
    server.team_app("shop", "shop").await;
    let deployer = server.user("deployer", "deployer", On::App("shop")).await;
    let viewer = server.user("viewer", "viewer", On::Team("shop")).await;
    assert_eq!(viewer.api().role_on_app("shop").await.unwrap(), Role::Viewer);
    assert_eq!(server.api().role_on_app("shop").await.unwrap(), Role::ClusterAdmin);
    assert_eq!(deployer.api().run_image("shop").await.unwrap().artifact, None);

    let system_app = async |name: &str| {
        let body = json!({"name": name, "meta": {"flynn-system-app": "true"}});
        server.post("/apps", &body.to_string()).await.field("id")
    };
    let postgres = release(&server, &system_app("postgres").await, &["postgres"]).await;
    let image = server.get(&format!("/releases/{postgres}")).await.json()["artifacts"][0].clone();
    let body = json!({
        "app_id": system_app("gitreceive").await, "artifacts": [image],
        "env": {"SLUGRUNNER_18_IMAGE_ID": image},
    });
    let gitreceive = server.post("/releases", &body.to_string()).await.field("id");
    for (app, id) in [("postgres", &postgres), ("gitreceive", &gitreceive)] {
        let set = server.put(&format!("/apps/{app}/release"), &json!({"id": id}).to_string()).await;
        assert_eq!(set.status, 200, "{set:?}");
    }

    assert_eq!(deployer.get("/apps/shop/run-image").await.json(), json!({"artifact": image}));
    let tools = deployer.api().database_tools("shop", "postgres").await.unwrap();
    assert_eq!((json!(tools.id), json!(tools.artifacts)), (json!(postgres), json!([image])));
    assert!(tools.env.is_empty() && tools.processes.is_empty(), "{tools:?}");
    assert_eq!(viewer.get("/apps/shop/database-tools/postgres").await.status, 403);
    for servers in ["gitreceive", "shop", "missing"] {
        assert_eq!(
            deployer.get(&format!("/apps/shop/database-tools/{servers}")).await.line(),
            "404 "
        );
    }
    server.stop().await;
}
