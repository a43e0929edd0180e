//! Rejected pushes report the reason and leave nothing behind.

use axum::http::header::WWW_AUTHENTICATE;
use axum::http::{Method, StatusCode};
use kit_http::{Client, Request};
use kit_oci::{Digest, OCI_MANIFEST};
use kit_units::Bytes;
use registry::Limits;
use serde_json::json;

use crate::controller::NAME;
use crate::image::{Image, archive};
use crate::world::{Reply, World};

#[tokio::test]
async fn the_upload_api_of_0_6_names_its_replacement() {
    let world = World::start().await;
    let refused = world.send(Method::GET, "/layer/0", "").await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(refused.json()["message"].as_str().unwrap().contains("flynn deploy --image"));
    assert_eq!(world.send(Method::GET, "/other", "").await.status, StatusCode::NOT_FOUND);
    world.stop().await;
}

#[tokio::test]
async fn requests_require_the_key() {
    let world = World::start().await;
    let stranger = Client::builder(&world.url).key("wrong").build().unwrap();
    let request =
        async |path: &str| Reply::read(stranger.send_raw(Request::get(path)).await.unwrap()).await;
    let refused = request("/v2/").await;
    assert_eq!(refused.header(&WWW_AUTHENTICATE), "Basic realm=\"Flynn\"");
    assert!(refused.error().starts_with("401 UNAUTHORIZED: docker login needs"), "{refused:?}");
    let scheme = axum::http::HeaderName::from_static("x-forwarded-proto");
    let plain = Request::get("/v2/").header(scheme, "http").unwrap();
    let refused = Reply::read(stranger.send_raw(plain).await.unwrap()).await;
    assert!(refused.error().starts_with("403 DENIED: plain HTTP is refused"), "{refused:?}");
    let let_in = world.send(Method::GET, "/v2/", "").await;
    assert_eq!(let_in.header("docker-distribution-api-version"), "registry/2.0");
    assert_eq!(let_in.status, StatusCode::OK);
    world.stop().await;
}

#[tokio::test]
async fn missing_and_system_apps_are_rejected() {
    let world = World::start().await;
    for (name, want) in [
        ("shop", "404 NAME_UNKNOWN: app \"shop\" not found: create it with `flynn create shop`"),
        ("router", "403 DENIED: cannot push to router: it is a system app"),
    ] {
        let path = format!("/v2/{name}/blobs/uploads/");
        assert_eq!(world.send(Method::POST, &path, "").await.error(), want);
    }
    world.stop().await;
}

#[tokio::test]
async fn digest_mismatches_are_rejected() {
    let world = World::start().await;
    let digest = Digest::sha256(b"right");
    let answer = world.blob(NAME, b"wrong", &digest).await;
    let want = format!(
        "400 DIGEST_INVALID: digest mismatch: expected {digest}, got {}",
        Digest::sha256(b"wrong")
    );
    assert_eq!(answer.error(), want);

    let mut image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let name = digest.to_string();
    let named = world.manifest(NAME, &name, OCI_MANIFEST, image.manifest.clone()).await;
    assert!(named.error().starts_with("400 DIGEST_INVALID"));
    let early = world.manifest(NAME, "latest", OCI_MANIFEST, image.manifest.clone()).await;
    assert!(early.error().starts_with("400 MANIFEST_BLOB_UNKNOWN"), "{early:?}");

    let other = Image::new(&[&["b"]], &json!({"Cmd": ["/a"]}));
    // The configuration of one image with the layer of another.
    let text = String::from_utf8(image.manifest).unwrap();
    let (right, wrong) = (&image.layers[0], &other.layers[0]);
    let text = text.replace(Digest::sha256(right).hex(), Digest::sha256(wrong).hex());
    image.manifest = text.into_bytes();
    image.layers = other.layers;
    let answer = world.push(NAME, "latest", &image).await;
    let want = "400 MANIFEST_INVALID: layer 1: digest mismatch";
    assert!(answer.error().starts_with(want), "{answer:?}");
    assert_nothing_stored(&world);
    world.stop().await;
}

#[tokio::test]
async fn hostile_layers_are_refused_and_leave_nothing() {
    let limits = Limits { entries: 5, unpacked: Bytes::mib(1), ..Limits::default() };
    let world = World::start_with(limits).await;
    let many: Vec<_> = (0..6).map(|number| format!("f{number}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    for (layer, want) in [
        (archive(&["a/../../b"]), "invalid path \"a/../../b\": it escapes"),
        (archive(&many), "the layer has more than 5 files"),
        (vec![0; 2 << 20], "the layer unpacks to more than 1MB"),
        (b"no archive at all".to_vec(), "invalid tar archive"),
    ] {
        let image = Image::from_archives(&[layer], &json!({"Cmd": ["/a"]}), "amd64");
        let answer = world.push(NAME, "latest", &image).await;
        let want = format!("400 MANIFEST_INVALID: layer 1: {want}");
        assert!(answer.error().starts_with(&want), "{}", answer.error());
    }
    assert_nothing_stored(&world);
    world.stop().await;
}

#[tokio::test]
async fn a_failed_deployment_is_reported_and_its_tag_is_not_set() {
    let world = World::start().await;
    world.controller.state().error = Some("web job failed to start: exit status 1");
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    let answer = world.push(NAME, "latest", &image).await;
    let want = "403 DENIED: the image was stored, but not deployed: web job failed to start: exit status 1. \
        Last log lines:\n    no config\nhint: the build is kept. Setting a variable";
    assert!(answer.error().starts_with(want), "{answer:?}");
    let tag = format!("/v2/{NAME}/manifests/latest");
    assert_eq!(world.send(Method::GET, &tag, "").await.status, StatusCode::NOT_FOUND);
    world.controller.state().error = None;
    assert_eq!(world.push(NAME, "latest", &image).await.status, StatusCode::CREATED);
    world.stop().await;
}

fn assert_nothing_stored(world: &World) {
    assert_eq!(world.files.below("/tarreceive/"), Vec::<String>::new());
    let state = world.controller.state();
    assert_eq!((state.artifacts.len(), state.releases.len()), (0, 0));
}
