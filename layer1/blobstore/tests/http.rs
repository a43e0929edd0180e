//! Requests and responses on both backends, and error cases.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod buckets;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use blobstore::{Backend, Config};
use kit_auth::Keys;
use kit_clock::SystemClock;
use kit_http::{Client, Request, Response};
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;

type Method = axum::http::Method;
type Name = axum::http::HeaderName;

struct Store {
    client: Client,
    tasks: Tasks,
    database: TestDatabase,
    directory: tempfile::TempDir,
}

impl Store {
    async fn start(backend: Backend, keys: &str) -> Self {
        Self::start_on_host(backend, keys, None).await
    }

    async fn start_on_host(backend: Backend, keys: &str, host_api: Option<String>) -> Self {
        Self::start_with(TestDatabase::create().await, backend, keys, host_api).await
    }

    async fn start_with(
        database: TestDatabase,
        backend: Backend,
        keys: &str,
        host_api: Option<String>,
    ) -> Self {
        Self::start_changed(database, backend, keys, |config| config.host_api = host_api).await
    }

    async fn start_changed(
        database: TestDatabase,
        backend: Backend,
        keys: &str,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let tasks = Tasks::root("test");
        let mut config = Config {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            database: database.settings().clone(),
            backend,
            directory: Some(directory.path().to_owned()),
            keys: Keys::parse(keys),
            controller: None,
            hosts: None,
            host_api: None,
            max_size: 64 << 20,
            version: "test".to_owned(),
        };
        change(&mut config);
        let running =
            blobstore::start(config, Arc::new(SystemClock::start()), &tasks).await.unwrap();
        let client = Client::new(&format!("http://{}", running.addr())).unwrap();
        let store = Self { client, tasks, database, directory };
        let started = Instant::now();
        while store.status(Request::get("/.well-known/status")).await != 200 {
            assert!(
                started.elapsed() < Duration::from_secs(120),
                "the store does not become ready"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        store
    }

    async fn sql(&self, text: &str) {
        let pool = kit_pg::Pool::new(self.database.settings(), 1).unwrap();
        pool.client().await.unwrap().batch_execute(text).await.unwrap();
    }

    fn files(&self) -> usize {
        let folders = std::fs::read_dir(self.directory.path()).unwrap();
        folders.map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap().count()).sum()
    }

    async fn send(&self, request: Request) -> Response {
        self.client.send_raw(request).await.unwrap()
    }

    async fn status(&self, request: Request) -> u16 {
        self.send(request).await.status().as_u16()
    }

    async fn body(&self, path: &str) -> String {
        let bytes = self.send(Request::get(path)).await.bytes().await.unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    async fn head(&self, path: &str, header: &str) -> String {
        let answer = self.send(Request::new(Method::HEAD, path)).await;
        answer.headers().get(header).unwrap().to_str().unwrap().to_owned()
    }
}

fn put(path: &str, headers: &[(&'static str, &str)], body: &str) -> Request {
    let request = Request::new(Method::PUT, path).body(body.to_owned());
    with(request, headers)
}

fn get(path: &str, headers: &[(&'static str, &str)]) -> Request {
    with(Request::get(path), headers)
}

fn with(request: Request, headers: &[(&'static str, &str)]) -> Request {
    headers.iter().fold(request, |request, (name, value)| {
        request.header(Name::from_static(name), value).unwrap()
    })
}

const FOO_TAG: &str =
    "\"9/u6bgY2+JDlb7vzKD5STG+jIErimDgtYkdB0NxmODJuKCxBvl5CVNiCB3LFUYosWowMf37aGVlKfrU5RT4e1w==\"";
const FOOBAR_TAG: &str =
    "\"ClAmHr0aOQ/tK/Mm8mc8FFWCpjQtUjIElz0CGTN/gWFqgGmwElh89WNfaSXxtWw2AjDBmyc1AO4BPgMGAb8kJQ==\"";

async fn captured_exchanges(store: &Store) {
    assert_eq!(store.status(put("/a/b.txt", &[("content-type", "text/plain")], "foo")).await, 200);
    let answer = store.send(get("/a/b.txt", &[])).await;
    for (name, value) in [
        ("accept-ranges", "bytes"),
        ("content-length", "3"),
        ("content-type", "text/plain"),
        ("etag", FOO_TAG),
    ] {
        assert_eq!(answer.headers()[name], value, "{name}");
    }
    assert!(answer.headers().contains_key("last-modified"));
    assert_eq!(answer.bytes().await.unwrap(), "foo");
    assert_eq!(store.status(get("/a/b.txt", &[("if-none-match", FOO_TAG)])).await, 304);

    let part = store.send(get("/a/b.txt", &[("range", "bytes=1-")])).await;
    assert_eq!(part.status(), 206);
    assert_eq!(part.headers()["content-range"], "bytes 1-2/3");
    assert_eq!(part.bytes().await.unwrap(), "oo");
    let beyond = store.send(get("/a/b.txt", &[("range", "bytes=9-")])).await;
    assert_eq!(
        (beyond.status().as_u16(), &beyond.headers()["content-range"]),
        (416, &"bytes */3".parse().unwrap())
    );
    let parts = store.send(get("/a/b.txt", &[("range", "bytes=0-0,2-2")])).await;
    let length: usize = parts.headers()["content-length"].to_str().unwrap().parse().unwrap();
    let body = parts.bytes().await.unwrap();
    assert_eq!(body.len(), length);
    assert!(String::from_utf8_lossy(&body).contains("Content-Range: bytes 2-2/3\r\n\r\no\r\n--"));

    let text = [("content-type", "text/plain")];
    assert_eq!(store.status(put("/a/b.txt", &text, "foobar")).await, 200);
    assert_eq!(store.status(put("/a/b.txt", &[("blobstore-offset", "6")], "!")).await, 400);
    assert_eq!(store.body("/a/b.txt").await, "foobar");
    assert_eq!(store.head("/a/b.txt", "etag").await, FOOBAR_TAG);
    assert_eq!(store.head("/a/b.txt", "content-type").await, "text/plain");

    let copy = [("blobstore-copy-from", "/a/b.txt")];
    assert_eq!(store.status(put("/a/c.txt", &copy, "")).await, 200);
    assert_eq!(store.head("/a/c.txt", "etag").await, FOOBAR_TAG);
    assert_eq!(store.status(put("/a/c.txt", &copy, "")).await, 409);
    let missing = store.send(put("/a/d.txt", &[("blobstore-copy-from", "/a/zzz")], "")).await;
    assert_eq!(
        (missing.status().as_u16(), missing.bytes().await.unwrap()),
        (404, "NotFound\n".into())
    );
    assert_eq!(store.status(put("/a/sub/e.txt", &[], "")).await, 200);
    assert_eq!(store.head("/a/sub/e.txt", "content-length").await, "0");

    for (path, want) in [
        ("/", "[\"/a/\"]\n"),
        ("/?dir=/", "[\"/a/\"]\n"),
        ("/?dir=/a", "[\"/a/b.txt\",\"/a/c.txt\",\"/a/sub/\"]\n"),
        ("/?dir=/a/", "[\"/a/b.txt\",\"/a/c.txt\",\"/a/sub/\"]\n"),
        ("/?dir=/a/b.txt", "[]\n"),
        ("/?dir=/zz", "[]\n"),
        ("/?dir=a", "[]\n"),
        ("/a", "NotFound\n"),
    ] {
        assert_eq!(store.body(path).await, want, "{path}");
    }
    let delete = |path: &str| Request::new(Method::DELETE, path);
    assert_eq!(store.status(delete("/zzz")).await, 200);
    assert_eq!(store.status(delete("/a/b.tx.")).await, 200);
    assert_eq!(store.body("/a/b.txt").await, "foobar", "names are taken literally");
    assert_eq!(store.status(delete("/a")).await, 200);
    assert_eq!(store.status(Request::new(Method::HEAD, "/a/b.txt")).await, 404);
    for (method, path, want) in [
        (Method::DELETE, "/", 404),
        (Method::PUT, "/", 404),
        (Method::POST, "/", 404),
        (Method::POST, "/a/b.txt", 405),
        (Method::OPTIONS, "/a/b.txt", 405),
    ] {
        assert_eq!(store.status(Request::new(method.clone(), path)).await, want, "{method} {path}");
    }
    store.tasks.shutdown(Duration::from_secs(30)).await;
}

#[tokio::test]
async fn the_captured_exchanges_hold_on_postgres() {
    captured_exchanges(&Store::start(Backend::Postgres, "").await).await;
}

#[tokio::test]
async fn the_captured_exchanges_hold_in_a_directory() {
    captured_exchanges(&Store::start(Backend::Fs, "").await).await;
}

#[tokio::test]
async fn large_files_come_back_whole_whichever_chunk_they_end_in() {
    let store = Store::start(Backend::Postgres, "").await;
    for size in [(1 << 20) - 1, 1 << 20, 10_500_000] {
        let text: String =
            (0_u32..).map(|n| char::from(b'a' + (n % 26) as u8)).take(size).collect();
        assert_eq!(store.status(put("/large", &[], &text)).await, 200);
        let bytes = store.send(get("/large", &[])).await.bytes().await.unwrap();
        assert!(bytes == text.as_bytes(), "{size} bytes");
        let tail = store.send(get("/large", &[("range", "bytes=-5")])).await.bytes().await.unwrap();
        assert!(tail == text.as_bytes()[size - 5..]);
    }
}

#[tokio::test]
async fn with_a_key_set_only_its_holder_writes_and_reads() {
    let store = Store::start(Backend::Postgres, "k1,k2").await;
    assert_eq!(store.status(put("/a", &[], "no")).await, 401);
    assert_eq!(store.status(Request::new(Method::DELETE, "/a")).await, 401);
    // Base64 of ":k2" and of ":k3".
    let (key, stranger) = ([("authorization", "Basic Omsy")], [("authorization", "Basic Omsz")]);
    assert_eq!(store.status(put("/a", &stranger, "no")).await, 401);
    assert_eq!(store.status(put("/a", &key, "yes")).await, 200);
    assert_eq!(store.status(get("/a", &[])).await, 401);
    assert_eq!(store.status(get("/a", &key)).await, 200);
    for path in ["/", "/?dir=/slugs"] {
        assert_eq!(store.status(get(path, &stranger)).await, 401, "{path}");
        assert_eq!(store.status(get(path, &key)).await, 200, "{path}");
    }
}

#[tokio::test]
async fn a_name_cut_short_deletes_no_slug_of_others() {
    let store = Store::start(Backend::Postgres, "").await;
    let delete = |path: &str| Request::new(Method::DELETE, path);
    for path in ["/slugs/layers/aa.squashfs", "/slugs/layers/bb.squashfs", "/repos/a.tar"] {
        assert_eq!(store.status(put(path, &[], "x")).await, 200);
    }
    for path in ["/slugs/layers/", "/slugs", "/repos", "/slugs/layers/aa.squashfs"] {
        assert_eq!(store.status(delete(path)).await, 200);
    }
    assert_eq!(store.body("/?dir=/slugs/layers").await, "[\"/slugs/layers/bb.squashfs\"]\n");
    assert_eq!(store.body("/repos/a.tar").await, "x");
    assert_eq!(store.status(delete("/?dir=/slugs")).await, 200);
    assert_eq!(store.body("/").await, "[\"/repos/\"]\n");
}

#[tokio::test]
async fn a_file_that_is_too_large_leaves_the_old_one() {
    let store = Store::start(Backend::Fs, "").await;
    assert_eq!(store.status(put("/a", &[], "small")).await, 200);
    let large = "x".repeat((64 << 20) + 1);
    assert_eq!(store.status(put("/a", &[], &large)).await, 413);
    assert_eq!(store.body("/a").await, "small");
}

fn named(digest: &str) -> String {
    format!("/slugs/layers/{digest}.squashfs")
}

async fn conditions(store: &Store) {
    let none = [("if-none-match", "*")];
    let first = [("if-match", FOO_TAG)];
    assert_eq!(store.status(put("/r.tar", &first, "x")).await, 412, "there is nothing to match");
    assert_eq!(store.status(put("/r.tar", &none, "foo")).await, 200);
    assert_eq!(store.status(put("/r.tar", &none, "bar")).await, 412, "there is something");
    assert_eq!(store.status(put("/r.tar", &first, "foobar")).await, 200);
    assert_eq!(store.status(put("/r.tar", &first, "lost")).await, 412, "somebody else was first");
    assert_eq!(store.body("/r.tar").await, "foobar");
    let any = [("if-match", "*")];
    assert_eq!(store.status(put("/r.tar", &any, "any")).await, 200);
    // Of many at once that saw the same file, one replaces it.
    let tag = store.head("/r.tar", "etag").await;
    let same = [("if-match", tag.as_str())];
    let puts = (0..8).map(|n| store.status(put("/r.tar", &same, &n.to_string())));
    let mut statuses = futures_util::future::join_all(puts).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412, 412, 412, 412, 412, 412]);
    let puts = (0..8).map(|n| store.status(put("/new", &none, &n.to_string())));
    let mut statuses = futures_util::future::join_all(puts).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412, 412, 412, 412, 412, 412]);
    // Those who do not care come one after the other.
    let puts = (0..8).map(|n| store.status(put("/newer", &[], &n.to_string())));
    assert_eq!(futures_util::future::join_all(puts).await, [200; 8]);
    store.tasks.shutdown(Duration::from_secs(30)).await;
}

#[tokio::test]
async fn a_file_is_replaced_only_by_who_saw_it_on_postgres() {
    conditions(&Store::start(Backend::Postgres, "").await).await;
}

#[tokio::test]
async fn a_file_is_replaced_only_by_who_saw_it_in_a_directory() {
    conditions(&Store::start(Backend::Fs, "").await).await;
}

#[tokio::test]
async fn a_name_that_is_a_digest_is_the_digest_of_its_file() {
    let store = Store::start(Backend::Fs, "").await;
    // SHA-512/256 of "foo".
    let digest = "d58042e6aa5a335e03ad576c6a9e43b41591bfd2077f72dec9df7930e492055d";
    assert_eq!(store.status(put(&named(digest), &[], "foo")).await, 200);
    assert_eq!(store.status(put(&named(digest), &[], "bar")).await, 400);
    assert_eq!(store.body(&named(digest)).await, "foo");
    let manifest = format!("/slugs/images/{digest}.json");
    assert_eq!(store.status(put(&manifest, &[], "bar")).await, 400);
    assert_eq!(store.status(put(&manifest, &[], "foo")).await, 200);
}

/// Sends the head of a PUT and half of what it promises, then goes away.
async fn broken_put(addr: SocketAddr, path: &str) {
    use tokio::io::AsyncWriteExt as _;
    let mut stream = tokio::net::TcpStream::connect(addr).await.unwrap();
    let head = format!("PUT {path} HTTP/1.1\r\nHost: b\r\nContent-Length: 6000000\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![b'x'; 3_000_000]).await.unwrap();
}

async fn half_a_file(backend: Backend) {
    let store = Store::start(backend, "").await;
    assert_eq!(store.status(put("/a", &[], "old")).await, 200);
    let addr = store.client.base().authority().unwrap().as_str().parse().unwrap();
    for path in ["/a", "/b"] {
        broken_put(addr, path).await;
    }
    assert_eq!(store.status(put("/c", &[], "new")).await, 200);
    assert_eq!(store.body("/a").await, "old");
    assert_eq!(store.status(Request::get("/b")).await, 404);
    store.tasks.shutdown(Duration::from_secs(30)).await;
    assert_eq!(store.files(), if backend == Backend::Fs { 2 } else { 0 });
}

#[tokio::test]
async fn half_a_file_is_no_file_on_postgres() {
    half_a_file(Backend::Postgres).await;
}

#[tokio::test]
async fn half_a_file_is_no_file_in_a_directory() {
    half_a_file(Backend::Fs).await;
}

#[tokio::test]
async fn an_upload_that_lost_a_chunk_replaces_no_file() {
    let store = Store::start(Backend::Postgres, "").await;
    assert_eq!(store.status(put("/a", &[], "old")).await, 200);
    // As after a crash or a failover of the database in the middle of an upload.
    store.sql("CREATE RULE lost AS ON INSERT TO file_chunks WHERE new.at = 1 << 20 DO INSTEAD NOTHING").await;
    assert_eq!(store.status(put("/a", &[], &"x".repeat(3 << 20))).await, 503);
    assert_eq!(store.body("/a").await, "old");
    store.tasks.stop();
}

#[tokio::test]
async fn large_uploads_do_not_take_the_reserve_of_the_disk() {
    let (store, large) = (Store::start(Backend::Postgres, "").await, "x".repeat(20 << 20));
    let reserve = |value| {
        format!(
            "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET flynn.disk_reserve TO {value}', current_database()); END $$"
        )
    };
    store.sql(&reserve("on")).await;
    let refused = store.client.send(put("/large", &[], &large)).await.unwrap_err();
    assert!(kit_diagnostics::with_causes(&refused).contains("flynn-host disk"), "{refused:?}");
    assert_eq!(store.status(put("/small", &[], "x")).await, 200);
    store.sql(&reserve("DEFAULT")).await;
    assert_eq!(store.status(put("/large", &[], &large)).await, 200);
    store.tasks.stop();
}

#[tokio::test]
async fn a_build_token_reads_its_own_uploads_within_a_quota_until_the_build_ends() {
    let store = Store::start(Backend::Fs, "k2").await;
    let id = |number: u8| format!("0f0e0d0c-1111-4222-8333-{number:012}");
    let token = |app, build| {
        let expires = kit_clock::Wall::from_epoch(Duration::from_secs(8_000_000_000));
        let (app, artifact) = (id(app).parse().unwrap(), id(build).parse().unwrap());
        let scope = kit_auth::BuildScope { app, artifact, expires };
        format!("Bearer {}", Keys::parse("k2").mint(&scope).unwrap())
    };
    let tokens = [token(1, 1), token(1, 2), token(2, 3)];
    let [first, next, other] = tokens.each_ref().map(|token| [("authorization", token.as_str())]);
    let key = [("authorization", "Basic Omsy")];
    let layer = named("d58042e6aa5a335e03ad576c6a9e43b41591bfd2077f72dec9df7930e492055d");
    assert_eq!(store.status(put(&layer, &first, "foo")).await, 200);
    assert_eq!(store.status(get(&layer, &[])).await, 401);
    assert_eq!(store.status(get(&layer, &next)).await, 200);
    assert_eq!(store.status(put(&layer, &other, "a guess")).await, 400);
    assert_eq!(store.status(get(&layer, &other)).await, 404);
    // Only the key shares a layer with an app, or changes the index of shared runtimes.
    let (share, third) = (format!("/uploads/{}{layer}", id(3)), token(3, 4));
    let third = [("authorization", third.as_str())];
    assert_eq!(store.status(put(&share, &third, "")).await, 401);
    assert_eq!(store.status(put("/repos/runtimes.json", &third, "[]")).await, 401);
    assert_eq!(store.status(get(&layer, &third)).await, 404);
    assert_eq!(store.status(put(&share, &key, "")).await, 200);
    assert_eq!(store.status(get(&layer, &third)).await, 200);
    // The quota is 128 MiB, and each upload counts as at least 8 MiB.
    for _ in 0..15 {
        assert_eq!(store.status(put(&layer, &other, "foo")).await, 200);
    }
    assert_eq!(store.status(put(&layer, &other, "foo")).await, 413);
    assert_eq!(store.status(get(&layer, &other)).await, 200);

    let build = |method| with(Request::new(method, &format!("/builds/{}", id(1))), &key);
    assert_eq!(store.status(build(Method::HEAD)).await, 404);
    assert_eq!(store.status(build(Method::DELETE)).await, 200);
    assert_eq!(store.status(build(Method::HEAD)).await, 410);
    assert_eq!(store.status(get(&layer, &first)).await, 401);
    assert_eq!(store.status(get(&layer, &next)).await, 200);
}

#[tokio::test]
async fn only_listed_hosts_read_layers_without_a_key() {
    for (address, want) in [("127.0.0.1", 404), ("192.0.2.13", 401)] {
        let tasks = Tasks::root("host");
        let callers = format!(r#"{{"hosts":["{address}"],"jobs":["127.0.0.1"],"teams":{{}}}}"#);
        let router = axum::Router::new().route("/host/callers", axum::routing::get(callers));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = kit_http::serve(&tasks, listener, router).unwrap();
        let url = format!("http://{}", host.addr());
        let store = Store::start_on_host(Backend::Fs, "k", Some(url)).await;
        assert_eq!(store.status(get(&named("aa"), &[])).await, want, "{address}");
        let routed = [("x-forwarded-for", address)];
        assert_eq!(store.status(get(&named("aa"), &routed)).await, 401, "through the router");
        assert_eq!(store.status(get("/repos/a.tar", &[])).await, 401);
        assert_eq!(store.status(put("/a", &[], "")).await, 401);
        tasks.stop();
    }
}

#[tokio::test]
async fn the_controller_decides_about_the_cluster_key_and_keys_from_outside() {
    // The keys "root", "retired", "broken" and "component".
    let [root, retired, broken, own] =
        ["OnJvb3Q=", "OnJldGlyZWQ=", "OmJyb2tlbg==", "OmNvbXBvbmVudA=="]
            .map(|key| format!("Basic {key}"));
    let responses = [(root.clone(), 200), (broken.clone(), 503)];
    let respond = async move |headers: axum::http::HeaderMap| {
        assert!(headers.contains_key("x-forwarded-for"));
        let known = responses.iter().find(|(key, _)| headers["authorization"] == *key);
        axum::http::StatusCode::from_u16(known.map_or(401, |(_, status)| *status)).unwrap()
    };
    let router = axum::Router::new().route("/apps/controller", axum::routing::get(respond));
    let tasks = Tasks::root("controller");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", kit_http::serve(&tasks, listener, router).unwrap().addr());
    let database = TestDatabase::create().await;
    let with_controller = |config: &mut Config| config.controller = Some(url);
    let store = Store::start_changed(database, Backend::Fs, "component", with_controller).await;
    for (key, direct, routed) in
        [(&root, 200, 200), (&own, 200, 401), (&retired, 401, 401), (&broken, 503, 503)]
    {
        let headers = [("authorization", key.as_str()), ("x-forwarded-for", "192.0.2.1")];
        for (headers, want) in [(&headers[..1], direct), (&headers[..], routed)] {
            assert_eq!(store.status(put("/a", headers, "a")).await, want, "{headers:?}");
            assert_eq!(store.status(get("/?dir=/", headers)).await, want, "{headers:?}");
        }
    }
    tasks.stop();
}

const DUMP: &str = include_str!("../../controller/src/integrations/backup/dump.sh");
/// The target database exists, so the statements that create it are skipped.
const LOAD_NAMES: &str = r#"gunzip | sed '1,/^\\connect/d' | psql -qX -v ON_ERROR_STOP=1 "$1""#;
const LOAD_CONTENTS: &str = include_str!("../../../bootstrap/src/actions/restore/blobs.sh");

/// Splits off a part of the dump script's output that follows its length.
fn split_counted(output: &[u8]) -> (&[u8], &[u8]) {
    let (length, rest) = output.split_at(20);
    rest.split_at(String::from_utf8_lossy(length).parse().unwrap())
}

/// Starts a script of the backup or the restore, with the client programs of the test server's version.
async fn start_script(database: &TestDatabase, script: &str, args: &[&str]) -> Child {
    let query = "SELECT setting, current_setting('unix_socket_directories'), current_setting('port'), \
                 current_user::text, current_database()::text FROM pg_config WHERE name = 'BINDIR'";
    let row = database.pool().client().await.unwrap().query_one(query, &[]).await.unwrap();
    let [programs, host, port, user, name] = [0, 1, 2, 3, 4].map(|at| row.get::<usize, String>(at));
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command.args(["-c", script, "script"]).args(args).arg(name);
    command.envs([("PATH", path), ("PGHOST", host), ("PGPORT", port), ("PGUSER", user)]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn finish_script(mut script: Child, input: &[u8]) -> Vec<u8> {
    script.stdin.take().unwrap().write_all(input).unwrap();
    let output = script.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[tokio::test]
async fn a_restore_names_the_files_whose_rows_are_missing() {
    const NO_ROWS: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\xff\xff";
    let store = Store::start(Backend::Postgres, "").await;
    for name in ["/bucket", "/database", "/intact"] {
        assert_eq!(store.status(put(name, &[], "content")).await, 200);
    }
    store.sql("UPDATE files SET size = size + 1 WHERE name <> '/intact'").await;
    store.sql("UPDATE files SET backend = 's3' WHERE name <> '/database'").await;
    let script = format!("set -- \"$1\" repository\n{LOAD_CONTENTS}");
    let output = finish_script(start_script(&store.database, &script, &[]).await, NO_ROWS);
    assert_eq!(String::from_utf8_lossy(&output), "/database\n/bucket\n");
    store.tasks.stop();
}

#[tokio::test]
async fn a_backup_is_a_consistent_snapshot_while_files_are_replaced_and_deleted() {
    // Pauses the backup after it has taken its snapshot and before it reads any table.
    const PAUSE: &str = r#"pg_dump() { echo paused >&2; read -r; command pg_dump "$@"; }"#;

    let store = Store::start(Backend::Postgres, "").await;
    let files = ["/deleted", "/kept", "/replaced"].map(|name| (name, name.repeat(300_000)));
    for (name, contents) in &files {
        assert_eq!(store.status(put(name, &[], contents)).await, 200);
    }
    let mut backup =
        start_script(&store.database, &format!("{PAUSE}\n{DUMP}"), &["blobstore"]).await;
    let stderr = BufReader::new(backup.stderr.as_mut().unwrap());
    assert!(stderr.lines().any(|line| line.unwrap() == "paused"), "the backup did not start");

    assert_eq!(store.status(put("/replaced", &[], "new")).await, 200);
    assert_eq!(store.status(put("/added", &[], "new")).await, 200);
    assert_eq!(store.status(Request::new(Method::DELETE, "/deleted")).await, 200);
    let sweep = "WITH gone AS (DELETE FROM files WHERE deleted_at IS NOT NULL RETURNING file_id) \
                 DELETE FROM file_chunks WHERE file_id IN (SELECT file_id FROM gone)";
    store.sql(sweep).await;
    let output = finish_script(backup, b"\n");

    let (names, chunks) = split_counted(split_counted(&output).1);
    let database = TestDatabase::create().await;
    finish_script(start_script(&database, LOAD_NAMES, &[]).await, names);
    finish_script(start_script(&database, LOAD_CONTENTS, &[]).await, chunks);
    let restored = Store::start_with(database, Backend::Postgres, "", None).await;
    assert_eq!(restored.body("/").await, "[\"/deleted\",\"/kept\",\"/replaced\"]\n");
    for (name, contents) in &files {
        assert!(restored.body(name).await == *contents, "{name}");
    }
    store.tasks.stop();
    restored.tasks.stop();
}
