//! Large files of Git LFS: uploaded as its client does, and in their place when the app is built.

use axum::http::Method;
use kit_http::Request;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::http::keyed;
use crate::world::{KEY, World};

const BATCH: &str = "/demo.git/info/lfs/objects/batch";

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_was_uploaded_is_built_and_one_that_was_not_is_named() {
    let (world, work) = World::with_repository().await;
    let contents = b"a film\n".repeat(50_000);
    let oid = hex::encode(Sha256::digest(&contents));
    let size = contents.len();
    let pointer =
        format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {size}\n");
    work.write("media/film.mp4", &pointer);
    work.commit("film").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("media/film.mp4"), "{said}");
    assert!(said.contains("git lfs push --all"), "{said}");
    assert!(world.controller.state().builds.is_empty());

    let client = keyed(&world, KEY);
    let locks = Request::new(Method::POST, "/demo.git/info/lfs/locks/verify").body("{}");
    assert_eq!(client.send_raw(locks).await.unwrap().status().as_u16(), 501);
    let ask = async |operation: &str| -> Value {
        let batch = json!({"operation": operation, "transfers": ["basic"],
            "objects": [{"oid": oid, "size": size}]});
        let request = Request::new(Method::POST, BATCH).json(&batch).unwrap();
        client.send(request).await.unwrap().json().await.unwrap()
    };
    assert_eq!(ask("download").await["objects"][0]["error"]["code"], 404);
    let upload = ask("upload").await["objects"][0]["actions"]["upload"].clone();
    let href = upload["href"].as_str().unwrap().to_owned();
    assert!(href.ends_with(&format!("/demo.git/info/lfs/objects/{oid}")), "{href}");
    assert!(upload["header"]["Authorization"].is_string());
    let put = async |body: Vec<u8>| {
        let sent = client.send_raw(Request::new(Method::PUT, &href).body(body)).await.unwrap();
        sent.status().as_u16()
    };
    assert_eq!(put(b"another film".to_vec()).await, 422, "not what its name says");
    assert_eq!(put(contents.clone()).await, 200);
    assert!(ask("upload").await["objects"][0].get("actions").is_none(), "it is there");
    let download = ask("download").await["objects"][0]["actions"]["download"].clone();
    let request = Request::get(download["href"].as_str().unwrap());
    assert!(client.send(request).await.unwrap().bytes().await.unwrap() == contents);

    work.push_ok(&world.url(), &["master"]).await;
    let files = world.controller.state().builds[0].files();
    assert!(files[&b"media/film.mp4"[..]].bytes == contents);
    world.stop().await;
}
