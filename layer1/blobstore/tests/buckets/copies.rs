//! Copies of the database: point-in-time recoveries and restored backups.

use blobstore::Backend;
use controller_api::BlobStorage;
use kit_http::Request;
use kit_pg::test_server::TestDatabase;
use kit_storage::test_server::S3Server;

use super::{EXPIRE, bucket, contents, objects, until};
use crate::{DUMP, LOAD_CONTENTS, LOAD_NAMES, Store, finish_script, split_counted, start_script};

pub(super) async fn a_copy_of_the_database_deletes_nothing(s3: &S3Server) {
    // A physical copy has been overtaken, and a restored dump is in another database.
    for (prefix, copy) in [("physical", "generation = -1"), ("logical", "owner = 'another'")] {
        let (store, file) = (Store::in_bucket(s3, prefix).await, contents(100));
        let original = store.directory().await;
        store.upload("/kept", &file).await;
        store.upload("/deleted", &file).await;
        store.delete("/deleted").await;
        // The owner keeps a deleted file for the retention.
        until("the object is released", async || {
            store.configure(&bucket(s3, prefix)).await.unwrap();
            store.count("objects WHERE released_at IS NOT NULL").await == 1
        })
        .await;
        assert_eq!(objects(s3, &original).await.len(), 3);

        // The copy starts like a new process, which checks its directories at once.
        store.tasks.shutdown(super::DEADLINE).await;
        store.sql(&format!("UPDATE buckets SET {copy}; {EXPIRE}")).await;
        let store = Store::start_with(store.database, Backend::Postgres, "", None).await;
        until("the copy is recognized", async || {
            store.storage().await.problems.concat().contains("this one was copied from")
        })
        .await;
        store.upload("/new", &file).await;
        store.assert_has("/kept", &file).await;
        assert_eq!(store.count("files WHERE name = '/new' AND backend = 'postgres'").await, 1);

        let status = store.move_to(&bucket(s3, prefix)).await;
        assert!(status.usage[1].location != original && status.usage[1].files == 2, "{status:?}");
        until("the original's directory is forgotten", async || {
            store.sql(EXPIRE).await;
            store.configure(&bucket(s3, prefix)).await.unwrap().usage.len() == 2
        })
        .await;
        assert_eq!(objects(s3, &original).await.len(), 3);
        store.assert_has("/kept", &file).await;
        store.tasks.stop();
    }
}

pub(super) async fn a_backup_needs_no_bucket(s3: &S3Server) {
    let store = Store::in_bucket(s3, "backup").await;
    let files = [("/saved", 10), ("/empty", 0), ("/unsaved", 20), ("/app-cache.tgz", 30)];
    for (name, size) in files {
        store.upload(name, &contents(size)).await;
    }
    let output = finish_script(start_script(&store.database, DUMP, &["blobstore"]).await, b"");
    let (ids, rest) = split_counted(&output);
    let (names, chunks) = split_counted(rest);
    assert_eq!(ids.len(), 3 * 32, "caches are left out");

    // The controller gets the files of the snapshot even after their rows are gone. One of them fails here.
    store.delete("/saved").await;
    store.sql("DELETE FROM files WHERE deleted_at IS NOT NULL").await;
    let database = TestDatabase::create().await;
    finish_script(start_script(&database, LOAD_NAMES, &[]).await, names);
    for id in ids.chunks(32).map(String::from_utf8_lossy) {
        let path = format!("{}/files/{id}", BlobStorage::PATH);
        let data = store.client.send(Request::get(&path)).await.unwrap().bytes().await.unwrap();
        let query = "INSERT INTO file_chunks (file_id, at, data) \
                     SELECT $1::text::uuid, 0, $2::bytea WHERE octet_length($2::bytea) = 10";
        let client = database.pool().client().await.unwrap();
        client.execute(query, &[&&*id, &&data[..]]).await.unwrap();
    }
    finish_script(start_script(&database, LOAD_CONTENTS, &[]).await, chunks);

    // What the backup lacks is fetched from the original's bucket, which stays as it is.
    let directory = store.directory().await;
    let before = objects(s3, &directory).await;
    let restored = Store::start_with(database, Backend::Postgres, "", None).await;
    until("all files are in the database", async || restored.storage().await.remaining_files == 0)
        .await;
    assert_eq!(restored.body("/").await, "[\"/empty\",\"/saved\",\"/unsaved\"]\n");
    for (name, size) in &files[..3] {
        restored.assert_has(name, &contents(*size)).await;
    }
    assert_eq!(restored.count("objects JOIN buckets USING (bucket_id) WHERE is_foreign").await, 1);
    assert_eq!(restored.storage().await.location, "postgres");
    assert_eq!(objects(s3, &directory).await, before);
    store.tasks.stop();
    restored.tasks.stop();
}
