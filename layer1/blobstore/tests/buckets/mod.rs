//! Contents in buckets of a real S3 server. The stages share one server, because it takes seconds to start.

mod copies;
mod moves;
mod settings;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use blobstore::Backend;
use bytes::Bytes;
use controller_api::{BlobStorage, BlobStorageUpdate};
use kit_http::Request;
use kit_storage::test_server::{S3Server, program};

use crate::{Method, Store, captured_exchanges, conditions};

const DEADLINE: Duration = Duration::from_secs(120);
/// Lets the retention of all released objects, and the time for all uploads, end.
const EXPIRE: &str = "UPDATE objects SET released_at = released_at - interval '9 days', \
                      created_at = created_at - interval '9 days'";

#[tokio::test(flavor = "multi_thread")]
async fn files_are_stored_in_buckets() {
    let Some(program) = program("files_are_stored_in_buckets") else { return };
    let s3 = S3Server::start(Command::new(program), Ipv4Addr::LOCALHOST.into(), "blobs").await;
    let stages = async {
        tokio::join!(
            Box::pin(the_exchanges_are_the_same(&s3)),
            Box::pin(moves::readers_survive_moves(&s3)),
            Box::pin(moves::a_few_dead_rows_keep_no_space(&s3)),
            Box::pin(moves::interrupted_moves_lose_nothing(&s3)),
            Box::pin(settings::bad_settings_change_nothing(&s3)),
            Box::pin(settings::a_bad_bucket_serves_no_wrong_file(&s3)),
            Box::pin(copies::a_copy_of_the_database_deletes_nothing(&s3)),
            Box::pin(copies::a_backup_needs_no_bucket(&s3)),
        )
    };
    tokio::time::timeout(3 * DEADLINE, stages).await.unwrap();
}

async fn the_exchanges_are_the_same(s3: &S3Server) {
    let stores = [Store::in_bucket(s3, "wire").await, Store::in_bucket(s3, "wire").await];
    captured_exchanges(&stores[0]).await;
    conditions(&stores[1]).await;
    for store in stores {
        assert_eq!(store.count("file_chunks").await, 0);
        assert!(store.count("object_parts").await > 0);
    }
}

fn bucket(s3: &S3Server, prefix: &str) -> BlobStorageUpdate {
    let location = format!("s3://blobs/{prefix}");
    BlobStorageUpdate { location, variables: s3.variables(), keep_days: None }
}

fn postgres() -> BlobStorageUpdate {
    BlobStorageUpdate { location: "postgres".to_owned(), ..BlobStorageUpdate::default() }
}

/// Contents in which no chunk or part repeats another.
fn contents(size: usize) -> Bytes {
    let pattern: Vec<u8> = (0..251).collect();
    Bytes::from(pattern.repeat(size.div_ceil(251))).slice(..size)
}

/// The names in a directory that the status shows.
async fn objects(s3: &S3Server, location: &str) -> Vec<String> {
    let listed = s3.bucket(location.trim_start_matches("s3://")).list().await.unwrap();
    listed.into_iter().map(|(name, _)| name).collect()
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < DEADLINE, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

impl Store {
    async fn in_bucket(s3: &S3Server, prefix: &str) -> Self {
        let store = Self::start(Backend::Postgres, "").await;
        store.configure(&bucket(s3, prefix)).await.unwrap();
        store
    }

    async fn storage(&self) -> BlobStorage {
        self.client.get_json(BlobStorage::PATH).await.unwrap()
    }

    /// The directory that new files go to.
    async fn directory(&self) -> String {
        self.storage().await.usage.remove(1).location
    }

    /// This also wakes the worker.
    async fn configure(&self, update: &BlobStorageUpdate) -> Result<BlobStorage, String> {
        let response = self.client.post_json(BlobStorage::PATH, update).await;
        response.map_err(|error| error.api().map_or(error.to_string(), |it| it.message.clone()))
    }

    async fn move_to(&self, update: &BlobStorageUpdate) -> BlobStorage {
        self.configure(update).await.unwrap();
        until(&format!("all files are in {}", update.location), async || {
            let status = self.storage().await;
            assert_eq!(status.problems, [""; 0]);
            status.remaining_files == 0
        })
        .await;
        self.storage().await
    }

    /// The number of rows, as in `files WHERE size = 0`.
    async fn count(&self, rows: &str) -> i64 {
        let client = self.database.pool().client().await.unwrap();
        client.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await.unwrap().get(0)
    }

    async fn upload(&self, name: &str, contents: &Bytes) {
        assert_eq!(self.status(Request::new(Method::PUT, name).body(contents.clone())).await, 200);
    }

    async fn assert_has(&self, name: &str, contents: &Bytes) {
        let response = self.client.send(Request::get(name)).await.unwrap();
        assert!(response.bytes().await.unwrap() == *contents, "{name} differs");
    }

    async fn delete(&self, name: &str) {
        self.client.send(Request::new(Method::DELETE, name)).await.unwrap();
    }
}
