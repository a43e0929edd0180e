//! Pulls return exactly what was pushed.

use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, LINK, RANGE};
use axum::http::{Method, StatusCode};
use kit_http::Request;
use kit_oci::{Digest, OCI_MANIFEST};
use serde_json::json;

use crate::controller::NAME;
use crate::image::Image;
use crate::world::World;

#[tokio::test]
async fn images_are_pulled_by_tag_and_digest() {
    let world = World::start().await;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    for tag in ["b", "a", "c"] {
        assert_eq!(world.push(NAME, tag, &image).await.status, StatusCode::CREATED);
    }
    let digest = image.digest().to_string();
    for name in ["a", digest.as_str()] {
        let path = format!("/v2/{NAME}/manifests/{name}");
        let got = world.send(Method::GET, &path, "").await;
        assert_eq!((&got.body[..], got.header(&CONTENT_TYPE)), (&image.manifest[..], OCI_MANIFEST));
        let head = world.send(Method::HEAD, &path, "").await;
        assert_eq!(head.header(&CONTENT_LENGTH), image.manifest.len().to_string());
        assert_eq!((head.header("docker-content-digest"), head.body.len()), (digest.as_str(), 0));
    }
    let layer = &image.layers[0];
    let path = format!("/v2/{NAME}/blobs/{}", Digest::sha256(layer));
    assert_eq!(world.send(Method::GET, &path, "").await.body, layer[..]);
    let part = world.request(Request::get(&path).header(RANGE, "bytes=5-").unwrap()).await;
    assert_eq!((part.status, &part.body[..]), (StatusCode::PARTIAL_CONTENT, &layer[5..]));

    let list = format!("/v2/{NAME}/tags/list");
    let all = world.send(Method::GET, &list, "").await;
    assert_eq!(all.json(), json!({"name": NAME, "tags": ["a", "b", "c"]}));
    let page = world.send(Method::GET, &format!("{list}?n=1&last=a"), "").await;
    assert_eq!(page.json()["tags"], json!(["b"]));
    assert_eq!(page.header(&LINK), format!("<{list}?n=1&last=b>; rel=\"next\""));

    let tag = format!("/v2/{NAME}/manifests/a");
    assert_eq!(world.send(Method::DELETE, &tag, "").await.status, StatusCode::ACCEPTED);
    let whole = format!("/v2/{NAME}/manifests/{digest}");
    assert_eq!(world.send(Method::GET, &whole, "").await.status, StatusCode::OK);
    assert_eq!(world.send(Method::DELETE, &whole, "").await.status, StatusCode::ACCEPTED);
    assert_eq!(world.send(Method::GET, &list, "").await.json()["tags"], json!([]));
    world.stop().await;
}
