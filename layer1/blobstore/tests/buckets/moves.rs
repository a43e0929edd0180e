//! Moves between the database and buckets, with readers and interruptions.

use blobstore::Backend;
use controller_api::BlobStorageUpdate;
use kit_http::Request;
use kit_storage::test_server::S3Server;

use super::{EXPIRE, bucket, contents, objects, postgres, until};
use crate::{Store, get, put};

pub(super) async fn readers_survive_moves(s3: &S3Server) {
    let store = Store::start(Backend::Postgres, "").await;
    // Another process, which only shares the database.
    let same_database =
        |config: &mut blobstore::Config| config.database = store.database.settings().clone();
    let unused = kit_pg::test_server::TestDatabase::create().await;
    let other = Store::start_changed(unused, Backend::Postgres, "", same_database).await;
    // The large file does not fit into the buffers of a connection.
    let files = [("/metrics/snapshot", 5), ("/empty", 0), ("/part", 4 << 20), ("/large", 21 << 20)];
    let files = files.map(|(name, size)| (name, contents(size)));
    for (name, contents) in &files {
        store.upload(name, contents).await;
    }
    let large = &files[3].1;
    let version =
        async || (other.head("/large", "etag").await, other.head("/large", "last-modified").await);
    let before = version().await;
    assert!(store.storage().await.database_bytes > 25 << 20);

    let reader = other.send(Request::get("/large")).await;
    let status = store.move_to(&bucket(s3, "first")).await;
    let counts: Vec<u64> = status.usage.iter().map(|usage| usage.files).collect();
    assert_eq!((status.location.as_str(), counts), ("s3://blobs/first", vec![1, 3]));
    assert!(reader.bytes().await.unwrap() == *large, "the reader of moved chunks");
    let part = other.send(get("/large", &[("range", "bytes=4194300-8388611")])).await;
    assert!(part.bytes().await.unwrap() == large.slice(4_194_300..=8_388_611));
    move_until_space_is_returned(&store, &bucket(s3, "first")).await;

    // To another bucket, where the reader outlasts the old objects, and then back.
    let (first, reader) = (store.directory().await, other.send(Request::get("/large")).await);
    assert_eq!(objects(s3, &first).await.len(), 1 + 1 + 6, "the marker and the parts");
    other.move_to(&bucket(s3, "second")).await;
    until("the first directory is empty", async || {
        store.sql(EXPIRE).await;
        store.configure(&bucket(s3, "second")).await.unwrap();
        objects(s3, &first).await.is_empty()
    })
    .await;
    assert!(reader.bytes().await.unwrap() == *large, "the reader of swept objects");
    let replaced = other.send(Request::get("/part")).await;
    assert_eq!(store.status(put("/part", &[], "new")).await, 200);
    assert!(replaced.bytes().await.unwrap() == files[2].1, "the reader of a replaced file");
    store.upload("/part", &files[2].1).await;

    store.move_to(&postgres()).await;
    until("the credentials are forgotten", async || {
        store.sql(EXPIRE).await;
        store.configure(&postgres()).await.unwrap().usage.len() == 1
    })
    .await;
    assert_eq!(version().await, before);
    for (name, contents) in &files {
        other.assert_has(name, contents).await;
    }
    store.tasks.stop();
    other.tasks.stop();
}

/// An earlier `VACUUM` has left a few rows at the end of the table, as it also does on a page that a checkpoint is writing.
pub(super) async fn a_few_dead_rows_keep_no_space(s3: &S3Server) {
    let store = Store::start(Backend::Postgres, "").await;
    store.upload("/large", &contents(12 << 20)).await;
    store.sql("DELETE FROM file_chunks; DELETE FROM files").await;
    store.upload("/last", &contents(16 << 10)).await;
    store.sql("VACUUM file_chunks").await;
    assert!(store.storage().await.database_bytes > 12 << 20);
    move_until_space_is_returned(&store, &bucket(s3, "last")).await;
    store.tasks.stop();
}

async fn move_until_space_is_returned(store: &Store, target: &BlobStorageUpdate) {
    // Up to 8 MB are left to autovacuum, such as rows that a snapshot could still see at the first `VACUUM`.
    let is_returned = async || store.move_to(target).await.database_bytes < 10 << 20;
    until("the database has returned the space", is_returned).await;
}

/// Ends the connection of a move after the contents were copied, as the death of the process would.
const INTERRUPT: &str = "CREATE OR REPLACE FUNCTION interrupt() RETURNS trigger LANGUAGE plpgsql AS \
     $$ BEGIN PERFORM nextval('interruptions'), pg_terminate_backend(pg_backend_pid()); RETURN NEW; END $$; \
     CREATE SEQUENCE interruptions; \
     CREATE CONSTRAINT TRIGGER interrupt AFTER UPDATE OF object_id ON files INITIALLY DEFERRED \
     FOR EACH ROW EXECUTE FUNCTION interrupt()";

pub(super) async fn interrupted_moves_lose_nothing(s3: &S3Server) {
    let (store, file) = (Store::start(Backend::Postgres, "").await, contents(5 << 20));
    store.upload("/file", &file).await;
    for (update, backend) in [(bucket(s3, "interrupted"), "s3"), (postgres(), "postgres")] {
        store.sql(INTERRUPT).await;
        store.configure(&update).await.unwrap();
        let is_interrupted = async || store.count("interruptions WHERE is_called").await == 1;
        until("the move is interrupted", is_interrupted).await;
        let moved = format!("files WHERE backend = '{backend}'");
        assert_eq!(store.count(&moved).await, 0);
        store.assert_has("/file", &file).await;
        store.sql("DROP TRIGGER interrupt ON files; DROP SEQUENCE interruptions").await;
        // A process that dies does not give up its copy.
        store.sql("UPDATE objects SET released_at = NULL WHERE size IS NULL").await;
        store.move_to(&update).await;
        assert_eq!(store.count(&moved).await, 1);
        store.assert_has("/file", &file).await;
    }

    // The parts of a broken upload are swept, and the file that it would have replaced stays.
    store.move_to(&bucket(s3, "interrupted")).await;
    let (directory, parts) = (store.directory().await, store.count("object_parts").await);
    let addr = store.client.base().authority().unwrap().as_str();
    let mut upload = tokio::net::TcpStream::connect(addr).await.unwrap();
    let head = b"PUT /file HTTP/1.1\r\nHost: b\r\nContent-Length: 9000000\r\n\r\n";
    let half = [&head[..], &vec![b'x'; 5 << 20]].concat();
    tokio::io::AsyncWriteExt::write_all(&mut upload, &half).await.unwrap();
    until("a part is stored", async || objects(s3, &directory).await.len() as i64 > parts + 1)
        .await;
    drop(upload);
    until("only the marker and the file are left", async || {
        store.sql(EXPIRE).await;
        store.configure(&bucket(s3, "interrupted")).await.unwrap();
        objects(s3, &directory).await.len() == 1 + 2
    })
    .await;
    store.assert_has("/file", &file).await;

    // Earlier versions do not know the backend of a moved file, and their sweep must not meet it.
    store.sql("UPDATE files SET backend = 'unknown'").await;
    let read = async { store.client.send(Request::get("/file")).await?.bytes().await };
    assert!(read.await.is_err(), "an unreadable file was served");
    store.sql("UPDATE files SET backend = 's3'; UPDATE files SET deleted_at = now()").await;
    assert_eq!(store.count("files WHERE backend = 'postgres'").await, 1);
    store.tasks.stop();
}
