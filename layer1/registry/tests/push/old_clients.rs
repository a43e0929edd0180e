//! `flynn docker push` of the original's clients: each layer by its digest, then the manifest.

use axum::http::{Method, StatusCode};
use kit_oci::Digest;
use serde_json::{Value, json};

use crate::image::archive;
use crate::world::World;

#[tokio::test]
async fn legacy_api_matches_the_original() {
    let world = World::start().await;
    let tar = archive(&["a"]);
    let digest = Digest::sha256(&tar);
    let path = format!("/layer/{}", digest.hex());
    let missing = world.send(Method::GET, &path, "").await;
    assert_eq!(
        (missing.status, &missing.body[..]),
        (StatusCode::NOT_FOUND, &b"404 page not found\n"[..])
    );
    let made = world.send(Method::POST, &path, tar.clone()).await.json();
    let file = world.files.get(&format!("/tarreceive/layers/{}.squashfs", digest.hex())).unwrap();
    assert_eq!((&made["id"], &made["length"]), (&json!(digest.hex()), &json!(file.len())));
    assert_eq!(made["meta"], json!({"tar.layer_id": digest.hex()}));
    assert_eq!(world.send(Method::GET, &path, "").await.json(), made);

    let altered = format!("/layer/{}", Digest::sha256(b"other").hex());
    let refused = world.send(Method::POST, &altered, tar).await;
    assert_eq!(refused.status, StatusCode::INTERNAL_SERVER_ERROR);

    let manifest = json!({
        "_type": "application/vnd.flynn.image.manifest.v1+json",
        "entrypoints": {"_default": {"args": ["/a"]}},
        "rootfs": [{"layers": [made]}],
    });
    let artifact = world.send(Method::POST, "/artifact", manifest.to_string()).await.json();
    assert_eq!((&artifact["type"], &artifact["manifest"]), (&json!("flynn"), &manifest));
    assert_eq!(artifact["meta"], json!({"blobstore": "true"}));
    let template = artifact["layer_url_template"].as_str().unwrap_or_default();
    assert!(template.ends_with("/tarreceive/layers/{id}.squashfs"), "{template}");
    let uri = artifact["uri"].as_str().unwrap_or_default();
    let name = uri.find("/tarreceive/images/").map(|at| &uri[at..]).unwrap_or_default();
    let stored: Value = serde_json::from_slice(&world.files.get(name).unwrap()).unwrap();
    assert_eq!(stored, manifest);
    assert_eq!(world.send(Method::GET, "/other", "").await.status, StatusCode::NOT_FOUND);
    world.stop().await;
}
