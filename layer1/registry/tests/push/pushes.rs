//! Pushes that succeed: what is deployed, what is stored only, what is not done twice.

use axum::http::header::{LOCATION, RANGE};
use axum::http::{Method, StatusCode};
use kit_auth::{BuildScope, Keys};
use kit_clock::{Clock as _, SystemClock};
use kit_http::Request;
use kit_oci::{Descriptor, Digest, Index, OCI_INDEX, OCI_MANIFEST, Platform};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::controller::{APP, NAME};
use crate::image::Image;
use crate::world::World;

#[tokio::test]
async fn a_pushed_image_is_deployed_and_the_next_one_replaces_it() {
    let world = World::start().await;
    let run = json!({"Cmd": ["/run"], "ExposedPorts": {"3000/tcp": {}}, "User": "web"});
    let first = Image::new(&[&["run", "old"]], &run);
    let answer = world.push(NAME, "latest", &first).await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
    assert_eq!(answer.header("docker-content-digest"), first.digest().to_string());
    let state = world.controller.state().clone();
    let artifact = &state.artifacts[0];
    assert_eq!(answer.header("flynn-artifact"), artifact["id"]);
    let start = &artifact["manifest"]["entrypoints"]["_default"];
    assert_eq!((&start["args"], &start["user"]), (&json!(["/run"]), &json!("web")));
    let layer = &artifact["manifest"]["rootfs"][0]["layers"][0];
    let file = world.files.get(&format!("/tarreceive/layers/{}.squashfs", first.tars[0].hex()));
    assert_eq!(
        (&layer["id"], &layer["length"]),
        (&json!(first.tars[0].hex()), &json!(file.unwrap().len()))
    );
    let web = &state.releases[0]["processes"]["web"];
    assert_eq!((&web["ports"][0]["port"], &web["service"]), (&json!(3000), &json!("demo-web")));
    assert_eq!(state.orders[0]["processes"], json!({"web": 1}));

    let second = Image::new(&[&["run", "old"], &["new", ".wh.old"]], &run);
    assert_eq!(world.push(NAME, "v2", &second).await.status, StatusCode::CREATED);
    assert_eq!(world.files.stored(first.tars[0].hex()), 2, "the file and its description, once");
    let again = world.push(NAME, "v2", &second).await;
    assert_eq!(again.status, StatusCode::CREATED, "{again:?}");
    let orders = world.controller.state().orders.clone();
    assert_eq!(orders.len(), 2, "what runs already is not deployed again");
    assert_eq!(orders[1].get("processes"), None, "counts are those of the app");
    world.stop().await;
}

#[tokio::test]
async fn a_push_goes_on_where_others_changed_the_app_meanwhile() {
    let world = World::start().await;
    world.controller.state().conflicts = 2;
    world.controller.state().taken_service = "demo-web";
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let answer = world.push(APP, "latest", &image).await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
    let state = world.controller.state().clone();
    assert_eq!((state.releases.len(), state.orders.len()), (3, 1));
    let web = &state.releases[2]["processes"]["web"];
    assert_eq!(web["service"], "demo--web");
    assert_eq!(web["ports"][0]["service"]["name"], "demo--web");
    world.stop().await;
}

#[tokio::test]
async fn an_interrupted_upload_goes_on() {
    let world = World::start().await;
    let blob = b"first half, second half".to_vec();
    let begun = world.send(Method::POST, "/v2/demo/blobs/uploads/", "").await;
    let path = begun.header(&LOCATION);
    let half = format!(
        "PATCH {path} HTTP/1.1\r\nHost: x\r\nAuthorization: {BASIC}\r\nContent-Length: 22\r\n\r\n"
    );
    cut_off(&world.url, &format!("{half}first half")).await;
    let there = world.send(Method::GET, path, "").await;
    assert_eq!((there.status, there.header(&RANGE)), (StatusCode::NO_CONTENT, "0-9"));
    let part = |first: usize| {
        let request = Request::new(Method::PATCH, path).body(blob[10..].to_vec());
        request.header(axum::http::header::CONTENT_RANGE, &format!("{first}-22")).unwrap()
    };
    let early = world.ask(part(5)).await;
    assert_eq!(early.error(), "416 BLOB_UPLOAD_INVALID: the next byte of this upload is 10");
    let rest = world.ask(part(10)).await;
    assert_eq!((rest.status, rest.header(&RANGE)), (StatusCode::ACCEPTED, "0-22"));
    let end = format!("{path}?digest={}", Digest::of(&blob));
    assert_eq!(world.send(Method::PUT, &end, "").await.status, StatusCode::CREATED);
    assert_eq!(world.send(Method::GET, path, "").await.status, StatusCode::NOT_FOUND);
    world.stop().await;
}

/// The cluster's key as the header of a request has it.
const BASIC: &str = "Basic OmNsdXN0ZXIta2V5";

/// Sends the beginning of a request and waits until the server has given it up.
async fn cut_off(url: &str, beginning: &str) {
    let address = url.strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(beginning.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    // Whatever it answers, and whether it answers.
    drop(connection.read_to_end(&mut Vec::new()).await);
}

#[tokio::test]
async fn blobs_come_in_one_request_or_from_another_repository() {
    let world = World::start().await;
    let digest = Digest::of(b"blob");
    let mount = format!("/v2/demo/blobs/uploads/?mount={digest}&from=other");
    assert_eq!(world.send(Method::POST, &mount, "").await.status, StatusCode::ACCEPTED);
    let whole = format!("/v2/demo/blobs/uploads/?digest={digest}");
    assert_eq!(world.send(Method::POST, &whole, "blob").await.status, StatusCode::CREATED);
    let mounted = world.send(Method::POST, &mount, "").await;
    assert_eq!(mounted.status, StatusCode::CREATED);
    assert_eq!(mounted.header(&LOCATION), format!("/v2/demo/blobs/{digest}"));
    world.stop().await;
}

#[tokio::test]
async fn of_an_index_the_image_for_the_hosts_is_deployed() {
    let world = World::start().await;
    let run = json!({"Cmd": ["/a"]});
    let mut parts = Vec::new();
    let host = Platform::host();
    for architecture in ["s390x", host.architecture.as_str()] {
        let archive = crate::image::archive(&[architecture]);
        let image = Image::of_archives(&[archive], &run, architecture);
        let name = image.digest().to_string();
        let answer = world.push(NAME, &name, &image).await;
        assert_eq!((answer.status, answer.header("flynn-artifact")), (StatusCode::CREATED, ""));
        let platform = Platform { architecture: architecture.to_owned(), ..host.clone() };
        let part = Descriptor::of(OCI_MANIFEST, &image.manifest);
        parts.push((image, Descriptor { platform: Some(platform), ..part }));
    }
    assert!(world.controller.state().orders.is_empty(), "parts of an index deploy nothing");
    let index = Index::new(parts.iter().map(|(_, part)| part.clone()).collect());
    let index = serde_json::to_vec(&index).unwrap();
    let answer = world.manifest(NAME, "latest", OCI_INDEX, index).await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
    let artifact = world.controller.state().artifacts[0].clone();
    let layer = &artifact["manifest"]["rootfs"][0]["layers"][0]["id"];
    assert_eq!(layer, parts[1].0.tars[0].hex());
    let other = world.manifest(NAME, "other", OCI_MANIFEST, parts[0].0.manifest.clone()).await;
    let want = "400 MANIFEST_INVALID: the image is made for linux/s390x, the hosts are linux/";
    assert!(other.error().starts_with(want), "{other:?}");
    world.stop().await;
}

#[tokio::test]
async fn other_repositories_of_an_app_and_builds_store_only() {
    let world = World::start().await;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let stored = world.push("demo/cache", "latest", &image).await;
    assert_eq!(stored.status, StatusCode::CREATED, "{stored:?}");
    let first = stored.header("flynn-artifact").to_owned();

    let token = token(&world.keys, APP);
    let path = format!("/v2/{APP}/manifests/abc");
    let put = |path: &str| {
        let request = Request::new(Method::PUT, path).body(image.manifest.clone());
        request.header(axum::http::header::AUTHORIZATION, &format!("Bearer {token}")).unwrap()
    };
    let built = world.ask(put(&path)).await;
    assert_eq!(built.header("flynn-artifact"), ARTIFACT, "{built:?}");
    assert_ne!(first, ARTIFACT);
    let state = world.controller.state().clone();
    assert_eq!((state.artifacts.len(), state.orders.len()), (2, 0));
    let elsewhere = world.ask(put("/v2/router/manifests/abc")).await;
    assert!(elsewhere.error().starts_with("403 DENIED: this token is only good"), "{elsewhere:?}");
    world.files.end_builds();
    let late = world.ask(put(&path)).await;
    assert_eq!(late.error(), "401 UNAUTHORIZED: the build of this token has ended");
    world.stop().await;
}

const ARTIFACT: &str = "0f0e0d0c-2222-4222-8333-abcdefabcdef";

fn token(keys: &Keys, app: &str) -> String {
    let now = SystemClock::start().wall().since_epoch();
    let expires = kit_clock::Wall::from_epoch(now + std::time::Duration::from_secs(60));
    let scope =
        BuildScope { app: app.parse().unwrap(), artifact: ARTIFACT.parse().unwrap(), expires };
    keys.mint(&scope).unwrap()
}
