//! Successful pushes, deployments and build tokens.

use axum::http::header::{LOCATION, RANGE};
use axum::http::{Method, StatusCode};
use kit_auth::{BuildScope, Keys};
use kit_clock::{Clock as _, SystemClock};
use kit_http::Request;
use kit_oci::{Descriptor, Digest, Index, OCI_INDEX, OCI_MANIFEST, Platform};
use kit_units::Bytes;
use registry::Limits;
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
    assert_eq!(state.orders[0], json!({"web": 1}));

    let second = Image::new(&[&["run", "old"], &["new", ".wh.old"]], &run);
    assert_eq!(world.push(NAME, "v2", &second).await.status, StatusCode::CREATED);
    assert_eq!(world.files.stored(first.tars[0].hex()), 2, "the file and its description, once");
    let again = world.push(NAME, "v2", &second).await;
    assert_eq!(again.status, StatusCode::CREATED, "{again:?}");
    let orders = world.controller.state().orders.clone();
    assert_eq!(orders.len(), 2, "what runs already is not deployed again");
    assert_eq!(orders[1], json!({}), "counts are those of the app");
    world.stop().await;
}

#[tokio::test]
async fn an_unverified_layer_is_converted_again_and_keeps_its_file() {
    let world = World::start().await;
    let image = Image::new(&[&["run"]], &json!({"Cmd": ["/run"]}));
    let (tar, corrupt) = (image.tars[0].hex(), b"corrupt");
    let path = |id: &str, kind| format!("/tarreceive/layers/{id}.{kind}");
    let described = json!({
        "id": tar, "type": "application/vnd.flynn.image.squashfs.v1", "length": corrupt.len(),
        "hashes": {"sha512_256": "0".repeat(64)}, "meta": {"tar.layer_id": tar},
    });
    world.files.put(&path(tar, "squashfs"), corrupt.to_vec());
    world.files.put(&path(tar, "json"), described.to_string().into_bytes());
    assert_eq!(world.push(NAME, "latest", &image).await.status, StatusCode::CREATED);
    let artifact = world.controller.state().artifacts[0].clone();
    let layer = &artifact["manifest"]["rootfs"][0]["layers"][0];
    assert_eq!(layer["id"], layer["hashes"]["sha512_256"]);
    let file = world.files.get(&path(layer["id"].as_str().unwrap(), "squashfs")).unwrap();
    assert!(file.starts_with(b"hsqs"));
    assert_eq!(
        world.files.get(&path(tar, "squashfs")).unwrap(),
        &corrupt[..],
        "old releases use it"
    );
    world.stop().await;
}

#[tokio::test]
async fn an_older_layer_is_converted_again_only_if_it_has_high_ids() {
    let world = World::start().await;
    let archives = [0, 1_516_583_083].map(|uid| {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o600);
        header.set_uid(uid);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, "run", std::io::empty()).unwrap();
        archive.into_inner().unwrap()
    });
    let image = Image::from_archives(&archives, &json!({"Cmd": ["/run"]}), "amd64");
    for tar in image.tars.iter().map(|tar| tar.hex()) {
        let described = json!({
            "id": tar, "type": "application/vnd.flynn.image.squashfs.v1", "length": 3,
            "hashes": {"sha512_256": tar}, "meta": {"tar.layer_id": tar}, "verified": true,
        });
        world.files.put(&format!("/tarreceive/layers/{tar}.squashfs"), b"old".to_vec());
        world.files.put(&format!("/tarreceive/layers/{tar}.json"), described.to_string().into());
    }
    for tag in ["first", "second"] {
        assert_eq!(world.push(NAME, tag, &image).await.status, StatusCode::CREATED);
    }
    let artifact = world.controller.state().artifacts[0].clone();
    let layers = &artifact["manifest"]["rootfs"][0]["layers"];
    assert_eq!(layers[0]["id"], image.tars[0].hex());
    assert_ne!(layers[1]["id"], image.tars[1].hex());
    assert_eq!(world.files.stored(".squashfs"), 1);
    world.stop().await;
}

#[tokio::test]
async fn push_waits_for_other_deployments() {
    let world = World::start().await;
    world.controller.state().conflicts = 2;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let answer = world.push(APP, "latest", &image).await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
    let state = world.controller.state().clone();
    assert_eq!((state.releases.len(), state.orders.len(), state.conflicts), (1, 1, 0));
    world.stop().await;
}

#[tokio::test]
async fn interrupted_upload_resumes() {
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
    let early = world.request(part(5)).await;
    assert_eq!(early.error(), "416 BLOB_UPLOAD_INVALID: invalid range: expected offset 10");
    let rest = world.request(part(10)).await;
    assert_eq!((rest.status, rest.header(&RANGE)), (StatusCode::ACCEPTED, "0-22"));
    let end = format!("{path}?digest={}", Digest::sha256(&blob));
    assert_eq!(world.send(Method::PUT, &end, "").await.status, StatusCode::CREATED);
    assert_eq!(world.send(Method::GET, path, "").await.status, StatusCode::NOT_FOUND);
    world.stop().await;
}

/// The `Authorization` header with the cluster key.
const BASIC: &str = "Basic OmNsdXN0ZXIta2V5";

/// Sends a truncated request and waits until the server closes the connection.
async fn cut_off(url: &str, beginning: &str) {
    let address = url.strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(beginning.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    // The response does not matter.
    drop(connection.read_to_end(&mut Vec::new()).await);
}

#[tokio::test]
async fn monolithic_uploads_and_mounts_work() {
    let world = World::start().await;
    let digest = Digest::sha256(b"blob");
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
async fn index_deploys_the_host_platform() {
    let world = World::start().await;
    let run = json!({"Cmd": ["/a"]});
    let mut parts = Vec::new();
    let host = Platform::host();
    for architecture in ["s390x", host.architecture.as_str()] {
        let archive = crate::image::archive(&[architecture]);
        let image = Image::from_archives(&[archive], &run, architecture);
        let name = image.digest().to_string();
        let answer = world.push(NAME, &name, &image).await;
        assert_eq!((answer.status, answer.header("flynn-artifact")), (StatusCode::CREATED, ""));
        let platform = Platform { architecture: architecture.to_owned(), ..host.clone() };
        let part = Descriptor::from_bytes(OCI_MANIFEST, &image.manifest);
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
    let want = "400 MANIFEST_INVALID: the image is built for linux/s390x, but the hosts run linux/";
    assert!(other.error().starts_with(want), "{other:?}");
    world.stop().await;
}

#[tokio::test]
async fn other_repositories_and_builds_do_not_deploy() {
    let world = World::start().await;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let stored = world.push("demo/cache", "latest", &image).await;
    assert_eq!(stored.status, StatusCode::CREATED, "{stored:?}");
    let first = stored.header("flynn-artifact").to_owned();

    let token = token(&world.keys, ARTIFACT);
    let path = format!("/v2/{APP}/manifests/abc");
    let put = |path: &str| {
        let request = Request::new(Method::PUT, path).body(image.manifest.clone());
        request.header(axum::http::header::AUTHORIZATION, &format!("Bearer {token}")).unwrap()
    };
    let built = world.request(put(&path)).await;
    assert_eq!(built.header("flynn-artifact"), ARTIFACT, "{built:?}");
    assert_ne!(first, ARTIFACT);
    let state = world.controller.state().clone();
    assert_eq!((state.artifacts.len(), state.orders.len()), (2, 0));
    let elsewhere = world.request(put("/v2/router/manifests/abc")).await;
    assert!(
        elsewhere.error().starts_with("404 NAME_UNKNOWN: app \"router\" not found"),
        "{elsewhere:?}"
    );
    world.files.end_builds();
    let late = world.request(put(&path)).await;
    assert_eq!(
        late.error(),
        "401 UNAUTHORIZED: the token was revoked because its build has finished"
    );
    world.stop().await;
}

#[tokio::test]
async fn a_build_token_has_an_upload_quota() {
    let world = World::start_with(Limits { build_quota: Bytes::mib(4), ..Limits::default() }).await;
    let send = async |build: &str, request: Request| {
        let bearer = format!("Bearer {}", token(&world.keys, build));
        world.request(request.header(axum::http::header::AUTHORIZATION, &bearer).unwrap()).await
    };
    let upload = |blob: &[u8]| {
        let path = format!("/v2/demo/blobs/uploads/?digest={}", Digest::sha256(blob));
        Request::new(Method::POST, &path).body(blob.to_vec())
    };
    let read = |blob: &[u8]| Request::get(&format!("/v2/demo/blobs/{}", Digest::sha256(blob)));
    let exceeded = "413 SIZE_INVALID: the build has exceeded its upload quota of 4MB";

    // A request costs 1 MiB plus its body, so the last byte of the second blob exceeds the quota.
    let (first, second) = (vec![1; 1 << 20], vec![2; (1 << 20) + 1]);
    assert_eq!(send(ARTIFACT, upload(&first)).await.status, StatusCode::CREATED);
    assert_eq!(send(ARTIFACT, upload(&second)).await.error(), exceeded);
    assert_eq!(send(ARTIFACT, upload(b"")).await.error(), exceeded);
    assert_eq!(send(ARTIFACT, read(&second)).await.status, StatusCode::NOT_FOUND);
    assert_eq!(send(ARTIFACT, read(&first)).await.status, StatusCode::OK);

    // Another build has its own quota, and the cluster key has none.
    let other = "0f0e0d0c-3333-4222-8333-abcdefabcdef";
    for _ in 0..4 {
        assert_eq!(send(other, upload(b"")).await.status, StatusCode::CREATED);
    }
    assert_eq!(send(other, upload(b"")).await.error(), exceeded);
    assert_eq!(world.request(upload(&vec![3; 5 << 20])).await.status, StatusCode::CREATED);
    world.stop().await;
}

#[tokio::test]
async fn converted_layers_count_against_the_quota() {
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    // Enough for the manifest's request and no more.
    let build_quota = Bytes((1 << 20) + image.manifest.len() as u64);
    let world = World::start_with(Limits { build_quota, ..Limits::default() }).await;
    assert_eq!(
        world.push(NAME, &image.digest().to_string(), &image).await.status,
        StatusCode::CREATED
    );
    let bearer = format!("Bearer {}", token(&world.keys, ARTIFACT));
    let tag = Request::new(Method::PUT, "/v2/demo/manifests/abc").body(image.manifest.clone());
    let refused =
        world.request(tag.header(axum::http::header::AUTHORIZATION, &bearer).unwrap()).await;
    assert!(refused.error().contains("exceeded its upload quota"), "{refused:?}");
    assert!(world.controller.state().artifacts.is_empty());
    world.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_wait_gets_its_responses_early() {
    let limits = Limits { response: std::time::Duration::from_millis(10), ..Limits::default() };
    let world = World::start_with(limits).await;
    world.files.hold(Some("PUT /repos/images/blobs"));
    let image = Image::new(&[&["/ko-app/a"]], &json!({"Cmd": ["/ko-app/a"]}));
    let early = world.push(NAME, "v1", &image).await;
    assert_eq!(early.status, StatusCode::CREATED, "{early:?}");
    assert_eq!(early.header("docker-content-digest"), image.digest().to_string());
    assert!(early.header("warning").contains("flynn deployment"), "{early:?}");
    world.files.hold(None);
    let tag = format!("/repos/images/apps/{APP}/tags/~/v1");
    crate::collection::until(|| world.files.get(&tag).is_some()).await;
    assert_eq!(world.controller.state().orders.len(), 1);

    // A client that waits gets the result, here of a deployment that takes longer than the limit.
    world.controller.state().error = Some("listens on 0.0.0.0:3000; expected 0.0.0.0:8080");
    let other = Image::new(&[&["b"]], &json!({"Cmd": ["/b"]}));
    world.push("demo/deploy", "latest", &other).await;
    let put = Request::new(Method::PUT, "/v2/demo/manifests/v2").body(other.manifest.clone());
    let failed = world.request_as("docker/28.2.2 go/go1.24.3", put).await.error();
    assert!(failed.starts_with("403") && failed.contains("flynn env set PORT="), "{failed}");
    world.stop().await;
}

#[tokio::test]
async fn only_a_build_can_use_its_apps_former_name() {
    let world = World::start().await;
    let bearer = format!("Bearer {}", token(&world.keys, ARTIFACT));
    for (name, want) in [("unknown", StatusCode::NOT_FOUND), ("former", StatusCode::ACCEPTED)] {
        let path = format!("/v2/{name}/blobs/uploads/");
        let post =
            Request::new(Method::POST, &path).header(axum::http::header::AUTHORIZATION, &bearer);
        assert_eq!(world.request(post.unwrap()).await.status, want, "{name}");
        assert_eq!(world.send(Method::POST, &path, "").await.status, StatusCode::NOT_FOUND);
    }
    world.stop().await;
}

#[tokio::test]
async fn builds_leave_upload_slots_for_others() {
    let world = World::start_with(Limits { uploads: 8, ..Limits::default() }).await;
    let begin = async |build: usize| {
        let token = token(&world.keys, &format!("0f0e0d0c-3333-4222-8333-{build:012}"));
        let post = Request::new(Method::POST, "/v2/demo/blobs/uploads/");
        let post = post.header(axum::http::header::AUTHORIZATION, &format!("Bearer {token}"));
        world.request(post.unwrap()).await.status.as_u16()
    };
    for (build, want) in
        [(0, 202), (0, 429), (1, 202), (2, 202), (3, 202), (4, 202), (5, 202), (6, 429)]
    {
        assert_eq!(begin(build).await, want, "build {build}");
    }
    let with_key = world.send(Method::POST, "/v2/demo/blobs/uploads/", "").await;
    assert_eq!(with_key.status, StatusCode::ACCEPTED);
    world.stop().await;
}

const ARTIFACT: &str = "0f0e0d0c-2222-4222-8333-abcdefabcdef";

fn token(keys: &Keys, build: &str) -> String {
    let now = SystemClock::start().wall().since_epoch();
    let expires = kit_clock::Wall::from_epoch(now + std::time::Duration::from_secs(60));
    let scope = BuildScope { app: APP.parse().unwrap(), artifact: build.parse().unwrap(), expires };
    keys.mint(&scope).unwrap()
}
