//! Wrong settings, copied buckets, and buckets that fail.

use blobstore::Backend;
use bytes::Bytes;
use controller_api::{BlobStorage, BlobStorageUpdate};
use kit_http::Request;
use kit_storage::test_server::{S3Server, SECRET};

use super::{bucket, contents, objects, postgres, until};
use crate::{Method, Store, put};

pub(super) async fn bad_settings_change_nothing(s3: &S3Server) {
    let (store, file) = (Store::in_bucket(s3, "settings").await, contents(100));
    store.upload("/file", &file).await;
    let with = |name: &str, value: &str| {
        let mut update = bucket(s3, "other");
        update.variables.insert(name.to_owned(), value.to_owned());
        update
    };
    let before = store.storage().await;
    for (update, error) in [
        (
            with("AWS_SECRET_ACCESS_KEY", "wrong"),
            "(s3:PutObject): the storage returned 403 Forbidden",
        ),
        (with("AWS_ACCESS_KEY_ID", ""), "AWS_ACCESS_KEY_ID is required"),
        (with("AWS_SESSION_TOKEN", "x"), "use permanent credentials"),
        (with("AWS_SECRET_ACCESS_KEY", "secret "), "ends with a space"),
        (with("AWS_ENDPOINT_URL", "localhost:1"), "must begin with https://"),
        (with("AWS_ENDPOINT_URL", "http://no URL"), "invalid bucket"),
        (with("AWS_REGION", "\0"), "invalid character in AWS_REGION"),
        (with("PATH", "x"), "unknown variable"),
        (bucket(s3, "../x"), "invalid location"),
        (BlobStorageUpdate::default(), "invalid location"),
        (BlobStorageUpdate { keep_days: Some(0), ..bucket(s3, "x") }, "from 1 to 3650"),
        (BlobStorageUpdate { keep_days: Some(1), ..postgres() }, "only to a bucket"),
    ] {
        let refusal = store.configure(&update).await.unwrap_err();
        assert!(refusal.contains(error) && !refusal.contains("X-Amz"), "{refusal}");
    }
    assert_eq!(store.storage().await, before);
    assert!(!store.body(BlobStorage::PATH).await.contains(SECRET));

    // A copy of the bucket is used in its place, but only if it is complete.
    let original = store.directory().await;
    let copy = original.replace("settings", "copy");
    let [from, to] = [&original, &copy].map(|it| s3.bucket(it.trim_start_matches("s3://")));
    let part = objects(s3, &original).await.into_iter().find(|name| name != "owner").unwrap();
    for (name, is_complete) in [("owner", false), (part.as_str(), true)] {
        to.put(name, from.get(name, 100).await.unwrap().unwrap()).await.unwrap();
        let update = BlobStorageUpdate { keep_days: Some(30), ..bucket(s3, "copy") };
        match store.configure(&update).await {
            Ok(status) => assert!(is_complete && status.remaining_files == 0, "{status:?}"),
            Err(error) => assert!(!is_complete && error.contains("incomplete copy"), "{error}"),
        }
    }
    from.delete(&part).await.unwrap();
    store.assert_has("/file", &file).await;
    let usage = store.storage().await.usage.split_off(1);
    assert_eq!((usage.len(), &usage[0].location, usage[0].keep_days), (1, &copy, Some(30)));
    store.tasks.stop();

    let locked = Store::start(Backend::Postgres, "key").await;
    let by_id = format!("{}/files/{}", BlobStorage::PATH, uuid::Uuid::nil());
    let change = Request::new(Method::POST, BlobStorage::PATH).json(&postgres()).unwrap();
    for request in [Request::get(BlobStorage::PATH), Request::get(&by_id), change] {
        assert_eq!(locked.status(request).await, 401);
    }
    locked.tasks.stop();
}

pub(super) async fn a_bad_bucket_serves_no_wrong_file(s3: &S3Server) {
    let store = Store::in_bucket(s3, "bad").await;
    let (directory, good) = (store.directory().await, contents(30));
    let client = s3.bucket(directory.trim_start_matches("s3://"));
    for (name, contents) in
        [("/changed", &contents(10)), ("/lost", &contents(20)), ("/good", &good)]
    {
        store.upload(name, contents).await;
    }
    let listed = client.list().await.unwrap();
    for (name, size) in listed.clone() {
        match size {
            10 => client.put(&name, Bytes::from_static(b"0123456789")).await.unwrap(),
            20 => client.delete(&name).await.unwrap(),
            _ => {}
        }
    }
    for name in ["/changed", "/lost"] {
        assert_eq!(store.status(Request::get(name)).await, 500, "{name}");
    }
    let problems = store.storage().await.problems.concat();
    assert!(problems.contains("2 of the files, such as /changed: the object"), "{problems}");

    // While the credentials are revoked, the store is healthy and serves what is in the database.
    store
        .sql(
            r#"UPDATE buckets SET variables = variables || '{"AWS_SECRET_ACCESS_KEY": "revoked"}'"#,
        )
        .await;
    assert_eq!(store.status(Request::get("/good")).await, 503);
    assert_eq!(store.status(put("/good", &[], "new")).await, 503);
    assert_eq!(store.count("buckets WHERE problem IS NOT NULL").await, 1);
    assert_eq!(store.status(put("/metrics/snapshot", &[], "new")).await, 200);
    assert_eq!(store.status(Request::get("/.well-known/status")).await, 200);
    store.configure(&postgres()).await.unwrap();
    assert_eq!(store.status(put("/new", &[], "new")).await, 200);
    until("the bucket and its files are reported", async || {
        let problems = store.storage().await.problems.join("\n");
        problems.contains(&format!("{directory}: the storage returned 403"))
            && problems.contains("or move 3 of the files")
    })
    .await;

    // New credentials repair that. The damaged files do not keep the others from moving.
    store.configure(&bucket(s3, "bad")).await.unwrap();
    store.assert_has("/good", &good).await;
    until("only the damaged files are left", async || {
        let status = store.storage().await;
        status.remaining_files == 2 && status.problems.concat().contains("or move 2 of")
    })
    .await;
    store.assert_has("/good", &good).await;

    // One object is restored, and the other file is given up as the manual describes.
    let (lost, _) = listed.iter().find(|(_, size)| *size == 20).unwrap();
    client.put(lost, contents(20)).await.unwrap();
    store
        .sql("UPDATE files SET deleted_at = now() WHERE deleted_at IS NULL AND name = '/changed'")
        .await;
    until("no problem is left", async || {
        let status = store.configure(&bucket(s3, "bad")).await.unwrap();
        status.remaining_files == 0 && status.problems.is_empty()
    })
    .await;
    store.assert_has("/lost", &contents(20)).await;
    assert_eq!(store.status(Request::get("/changed")).await, 404);
    store.tasks.stop();
}
