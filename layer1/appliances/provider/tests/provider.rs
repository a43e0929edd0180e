//! The common logic, with an engine that keeps its databases in memory.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use appliance_api::Timestamp;
use appliance_api::provider::{
    IDEMPOTENCY_KEY, LoginRequest, MoveStep, ProviderClient, RecreateRequest,
};
use appliance_provider::{
    ApiError, Config, CopyMode, Creation, Description, Input, Output, Progress, Provider,
    Provisioned, RemovedResource, ResourceUsage, Result, Secret, tool,
};
use axum::http::{HeaderName, Method};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use kit_http::{Client, ClientError, Request};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

const DAY: Duration = Duration::from_secs(24 * 3600);
const DEADLINE: Duration = Duration::from_secs(60);

/// The contents of a database, and when it was removed.
type Stored = (Bytes, Option<Timestamp>);

#[derive(Clone, Default)]
struct Memory {
    databases: Arc<Mutex<BTreeMap<String, Stored>>>,
    /// Lets the restore of the dump `slow` finish.
    resume: Arc<Notify>,
}

impl Memory {
    fn contents(&self, id: &str) -> Option<Bytes> {
        Some(self.databases.lock().get(id)?.0.clone())
    }
}

fn resource(id: &str, password: &Secret) -> Provisioned {
    Provisioned { id: id.to_owned(), env: [("PASSWORD".to_owned(), password.0.clone())].into() }
}

impl Provider for Memory {
    const PATH: &'static str = "/databases";

    fn describe(&self) -> Description {
        Description { engine: "Memory".to_owned(), dumps: true, ..Description::default() }
    }

    async fn ready(&self) -> Result<()> {
        Ok(())
    }

    async fn create(&self, creation: &Creation) -> Result<Provisioned> {
        let created = resource(&creation.database.id(), &creation.database.password);
        self.recreate(&created, 1).await.map(|()| created)
    }

    async fn recreate(&self, resource: &Provisioned, _: u32) -> Result<()> {
        self.databases.lock().entry(resource.id.clone()).or_default();
        Ok(())
    }

    async fn usage(&self, _: &Provisioned) -> Result<ResourceUsage> {
        Ok(ResourceUsage::default())
    }

    async fn rotate(&self, old: &Provisioned, password: Secret) -> Result<Provisioned> {
        Ok(resource(&old.id, &password))
    }

    async fn remove(&self, id: &str) -> Result<()> {
        self.databases.lock().get_mut(id).unwrap().1 = Some(Timestamp(chrono::Utc::now()));
        Ok(())
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        let all = self.databases.lock().clone().into_iter();
        let all = all.map(|(id, (_, removed_at))| RemovedResource {
            id,
            removed_at,
            ..RemovedResource::default()
        });
        Ok(all.filter(|it| it.removed_at.is_some()).collect())
    }

    async fn undo_removal(&self, id: &str, password: Secret) -> Result<Provisioned> {
        self.databases.lock().get_mut(id).unwrap().1 = None;
        Ok(resource(id, &password))
    }

    async fn destroy(&self, id: &str) -> Result<()> {
        self.databases.lock().remove(id);
        Ok(())
    }

    async fn dump(&self, resource: &Provisioned, output: &mut Output) -> Result<()> {
        match self.contents(&resource.id) {
            Some(contents) => output.write(contents).await,
            None => {
                output
                    .run(tool::command("sh").args(["-c", "echo half; echo broken >&2; exit 3"]))
                    .await
            }
        }
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        appliance_provider::variable(resource, "PASSWORD")?;
        let contents = std::fs::read(dump).unwrap();
        if contents == b"foreign" {
            return Err(ApiError::validation_plain("not a dump of Memory"));
        }
        if contents == b"slow" {
            progress.set("waiting");
            self.resume.notified().await;
        }
        self.databases.lock().get_mut(&resource.id).unwrap().0 = contents.into();
        Ok(vec!["a warning".to_owned()])
    }

    /// Like a parser that has found its last statement, it reads no further than the first chunk.
    async fn import(&self, _: &Provisioned, _: CopyMode, input: &mut Input) -> Result<Vec<String>> {
        match input.next_chunk().await? {
            Some(chunk) if chunk.starts_with(b"foreign") => {
                Err(ApiError::validation_plain("not a stream of Memory"))
            }
            _ => Ok(Vec::new()),
        }
    }

    async fn reset(&self, resource: &Provisioned) -> Result<Vec<String>> {
        self.databases.lock().get_mut(&resource.id).unwrap().0.clear();
        Ok(Vec::new())
    }
}

struct Fixture {
    engine: Memory,
    http: Client,
    client: ProviderClient,
    addr: std::net::SocketAddr,
    spool: tempfile::TempDir,
}

impl Fixture {
    async fn start(engine: Memory) -> Self {
        let spool = tempfile::tempdir().unwrap();
        let config = Config {
            listen: "127.0.0.1:0".parse().unwrap(),
            keep_removed: DAY,
            spool: spool.path().to_owned(),
            version: "test".to_owned(),
        };
        let running = appliance_provider::start(engine.clone(), config, &Tasks::root("test")).await;
        let addr = running.unwrap().addr();
        let http = Client::new(&addr.to_string()).unwrap();
        Self { engine, client: ProviderClient::new(http.clone(), "/databases"), http, addr, spool }
    }

    async fn create(&self, key: &str) -> Provisioned {
        let request = Request::new(Method::POST, "/databases");
        self.http
            .call(request.header(HeaderName::from_static(IDEMPOTENCY_KEY), key).unwrap())
            .await
            .unwrap()
    }

    async fn restore(&self, into: &Provisioned, dump: &[u8]) -> Result<Vec<String>, ClientError> {
        self.client.restore(into, |request| request.body(dump.to_vec())).await?.finish(|_| {}).await
    }
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, wait).await.unwrap();
}

#[tokio::test]
async fn a_removal_can_be_undone_once_and_expires() {
    let fixture = Fixture::start(Memory::default()).await;
    let (first, repeated) = (fixture.create("a").await, fixture.create("a").await);
    let (old, recent) = (fixture.create("b").await, fixture.create("c").await);
    assert!(first.id == repeated.id && first.id != old.id);
    for resource in [&first, &old, &recent] {
        fixture.http.delete(&format!("/databases?id={}", resource.id)).await.unwrap();
    }
    let undo = json!({ "restore": first.id });
    let back: Provisioned = fixture.http.post_json("/databases", &undo).await.unwrap();
    assert!(back.id == first.id && back.env != repeated.env);
    fixture.http.post_json::<_, Provisioned>("/databases", &undo).await.unwrap_err();

    let expired = Timestamp(chrono::Utc::now() - DAY * 2);
    fixture.engine.databases.lock().get_mut(&old.id).unwrap().1 = Some(expired);
    let next = Fixture::start(fixture.engine.clone()).await;
    until(|| next.engine.contents(&old.id).is_none()).await;
    let removed: Vec<RemovedResource> = next.http.get_json("/databases/removed").await.unwrap();
    assert_eq!((removed.len(), &removed[0].id), (1, &recent.id));
    assert_eq!(removed[0].destroyed_at, removed[0].removed_at.map(|at| Timestamp(at.0 + DAY)));

    let client = ProviderClient::new(next.http.clone(), "/databases");
    assert!(client.purge(&first.id).await.is_err() && next.engine.contents(&first.id).is_some());
    client.purge(&recent.id).await.unwrap();
    assert!(next.engine.contents(&recent.id).is_none());
}

#[tokio::test]
async fn bad_uploads_never_change_the_data() {
    let fixture = Fixture::start(Memory::default()).await;
    let (shop, copy) = (fixture.create("a").await, fixture.create("b").await);
    let rows = vec![b'r'; 3 << 20];
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&rows).unwrap();
    let gzip = gzip.finish().unwrap();
    assert_eq!(fixture.restore(&shop, &gzip).await.unwrap(), ["a warning"]);

    for (bad, reason) in [
        (&b""[..], "the dump is empty"),
        (&gzip[..gzip.len() - 4], "truncated or damaged"),
        (b"foreign", "not a dump of Memory"),
    ] {
        let error = fixture.restore(&shop, bad).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let cut =
        futures_util::stream::iter([Ok(Bytes::from("half")), Err(std::io::Error::other("cut"))]);
    fixture.client.restore(&shop, |request| request.body_stream(cut)).await.unwrap_err();

    fixture.client.copy(&copy, &shop).await.unwrap().finish(|_| {}).await.unwrap();
    let parts: Vec<_> =
        fixture.client.dump(&copy).await.unwrap().into_data().try_collect().await.unwrap();
    assert!(parts.concat() == rows);
    until(|| std::fs::read_dir(fixture.spool.path()).unwrap().count() == 0).await;
}

#[tokio::test]
async fn a_dump_that_fails_halfway_ends_with_the_reason() {
    let fixture = Fixture::start(Memory::default()).await;
    let missing = resource("missing", &Secret::random());
    let parts: Vec<_> = fixture.client.dump(&missing).await.unwrap().into_data().collect().await;
    let [Ok(data), Err(error)] = &parts[..] else { panic!("{parts:?}") };
    assert!(data == "half\n" && error.to_string().ends_with(": broken"), "{parts:?}");

    let shop = fixture.create("a").await;
    fixture.client.copy(&shop, &missing).await.unwrap().finish(|_| {}).await.unwrap_err();
    assert_eq!(fixture.engine.contents(&shop.id).unwrap(), "");
}

#[tokio::test]
async fn an_import_succeeds_only_with_the_end_of_its_stream() {
    let fixture = Fixture::start(Memory::default()).await;
    for (end, result) in [("0\r\n\r\n", "k\0\0\0\x02[]"), ("broken\r\n", "was interrupted")] {
        // The client of this crate would close its connection instead of reading the response.
        let mut connection = TcpStream::connect(fixture.addr).await.unwrap();
        let request = format!(
            "PUT /databases/stream/locked?id=shop HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\
             Transfer-Encoding: chunked\r\n\r\n4\r\nrows\r\n{end}"
        );
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        connection.read_to_end(&mut response).await.unwrap();
        let response = String::from_utf8_lossy(&response);
        assert!(response.contains(result), "{response}");
    }
}

#[tokio::test]
async fn a_refused_import_responds_while_its_client_is_sending() {
    let fixture = Fixture::start(Memory::default()).await;
    let shop = fixture.create("a").await;
    let chunk = Bytes::from("foreign".repeat(10_000));
    let chunks = futures_util::stream::repeat(chunk).take(1000).map(Ok::<_, std::io::Error>);
    let unfinished = chunks.chain(futures_util::stream::pending());
    let import = fixture.client.import(&shop, CopyMode::Locked, |it| it.body_stream(unfinished));
    let error = import.await.unwrap().finish(|_| {}).await.unwrap_err();
    assert_eq!(error.to_string(), "validation_error: not a stream of Memory");
}

#[tokio::test]
async fn a_restore_excludes_other_changes_and_finishes_without_its_client() {
    let fixture = Fixture::start(Memory::default()).await;
    let shop = fixture.create("a").await;
    let mut slow = fixture.client.restore(&shop, |request| request.body("slow")).await.unwrap();
    let waiting = appliance_api::transfer::Event::Progress("waiting".to_owned());
    while slow.next_event().await.unwrap() != waiting {}
    drop(slow);
    assert!(fixture.restore(&shop, b"other").await.unwrap_err().is_conflict());
    assert!(fixture.client.rotate(&shop).await.unwrap_err().is_conflict());
    assert!(fixture.client.reset(&shop).await.unwrap_err().is_conflict());
    fixture.engine.resume.notify_one();
    until(|| fixture.engine.contents(&shop.id).unwrap() == "slow").await;
}

#[tokio::test]
async fn only_the_latest_fencing_token_changes_a_resource() {
    let first = Fixture::start(Memory::default()).await;
    let restarted = Fixture::start(first.engine.clone()).await;
    let resource = first.create("a").await;
    let client = |at: &Fixture, token: &str| {
        ProviderClient::new(at.http.clone(), &format!("/databases?fence={token}"))
    };
    let destroy = |token: &str| format!("/databases?id={}&now=true&fence={token}", resource.id);
    for token in ["old", "new"] {
        client(&first, token).fence(&resource.id).await.unwrap();
    }
    for (at, token) in [(&first, "old"), (&restarted, "new")] {
        let stale = client(at, token);
        for result in [
            stale.recreate(&RecreateRequest { resource: resource.clone(), servers: 1 }).await,
            stale.login(&resource, LoginRequest::AddReadOnly).await.map(drop),
            stale.restore(&resource, |it| it.body(b"old rows".to_vec())).await.map(drop),
            stale.move_step(&resource, &MoveStep::Lock).await.map(drop),
            stale.move_step(&resource, &MoveStep::Unlock).await.map(drop),
            at.http.delete(&destroy(token)).await,
        ] {
            assert!(result.unwrap_err().to_string().contains("another worker"));
        }
    }
    first.restore(&resource, b"without a token").await.unwrap();
    first.http.delete(&destroy("new")).await.unwrap();
}
