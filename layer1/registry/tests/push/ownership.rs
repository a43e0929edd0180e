//! An app has access only to the blobs and layers that it uploaded.

use axum::http::{Method, StatusCode};
use kit_oci::{Descriptor, Digest, Manifest, OCI_CONFIG, OCI_LAYER_GZIP, OCI_MANIFEST};
use serde_json::json;

use crate::controller::{APP, NAME};
use crate::image::Image;
use crate::world::World;

#[tokio::test]
async fn a_digest_gives_no_access_to_the_blob_of_another_app() {
    let world = World::start().await;
    let image = Image::new(&[&["private"]], &json!({"Cmd": ["/a"]}));
    assert_eq!(world.push(NAME, "latest", &image).await.status, StatusCode::CREATED);
    let digest = Digest::sha256(&image.layers[0]);
    for method in [Method::GET, Method::HEAD] {
        let read = world.send(method, &format!("/v2/second/blobs/{digest}"), "").await;
        assert_eq!(read.status, StatusCode::NOT_FOUND);
    }
    let mount = format!("/v2/second/blobs/uploads/?mount={digest}&from={NAME}");
    assert_eq!(world.send(Method::POST, &mount, "").await.status, StatusCode::ACCEPTED);
    let named = world.manifest("second/x", "a", OCI_MANIFEST, image.manifest.clone()).await;
    assert!(named.error().contains("was not pushed before the manifest"), "{named:?}");
    // An app that has the bytes shares the layer.
    assert_eq!(world.push("second/x", "a", &image).await.status, StatusCode::CREATED);
    assert_eq!(world.files.stored(&format!("{}.squashfs", image.tars[0].hex())), 1);
    world.stop().await;
}

#[tokio::test]
async fn a_layer_is_not_reused_for_a_wrong_diff_id() {
    let world = World::start().await;
    let run = json!({"Cmd": ["/a"]});
    let first = Image::new(&[&["private"]], &run);
    assert_eq!(world.push(NAME, "latest", &first).await.status, StatusCode::CREATED);
    let mut wrong = Image { config: first.config.clone(), ..Image::new(&[&["other"]], &run) };
    let layers = vec![Descriptor::from_bytes(OCI_LAYER_GZIP, &wrong.layers[0])];
    let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &wrong.config), layers);
    wrong.manifest = serde_json::to_vec(&manifest).unwrap();
    let refused = world.push("second/x", "a", &wrong).await;
    assert!(refused.error().contains("layer 1"), "{refused:?}");
    assert_eq!(world.controller.state().artifacts.len(), 1);
    world.stop().await;
}

#[tokio::test]
async fn images_stored_without_upload_records_can_be_pulled_and_tagged() {
    let world = World::start().await;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    assert_eq!(world.push(NAME, "latest", &image).await.status, StatusCode::CREATED);
    let records = format!("/repos/images/apps/{APP}/uploads/");
    assert_eq!(world.files.below(&records).len(), 2);
    for name in world.files.below(&records) {
        world.files.remove(&format!("{records}{name}"));
    }
    let path = format!("/v2/{NAME}/blobs/{}", Digest::sha256(&image.layers[0]));
    assert_eq!(world.send(Method::GET, &path, "").await.body, image.layers[0][..]);
    let tagged = world.manifest(NAME, "v2", OCI_MANIFEST, image.manifest.clone()).await;
    assert_eq!(tagged.status, StatusCode::CREATED, "{tagged:?}");
    world.stop().await;
}
