//! The provider's API: resources, their isolation, and dumps.

use appliance_api::provider::{ProviderClient, RecreateRequest};
use appliance_provider::{Config, Provisioned, RemovedResource, conformance};
use appliance_redis::connection::Connection;
use appliance_redis::provider::Redis;
use futures_util::TryStreamExt as _;
use kit_http::ClientError;
use kit_tasks::Tasks;
use serde_json::json;
use tempfile::TempDir;

use crate::controller;
use crate::support::{Discoverd, TIMEOUT, any_port, is_refused, program, until};

/// RDB version 9 with the key `old` and no checksum.
pub(crate) const REDIS_6_DUMP: &[u8] = b"REDIS0009\xfe\0\0\x03old\x04data\xff\0\0\0\0\0\0\0\0";

struct Platform {
    http: kit_http::Client,
    provider: ProviderClient,
    controller: controller::Shared,
    discoverd: Discoverd,
    _spool: TempDir,
    _tasks: Tasks,
}

impl Platform {
    async fn start() -> Self {
        let (tasks, spool) = (Tasks::root("test"), tempfile::tempdir().unwrap());
        let discoverd = Discoverd::start(&tasks).await;
        let (controller, client) = controller::start(&discoverd.servers, &tasks).await;
        let defaults = Config::from_env(|_| None).unwrap();
        let config = Config { listen: any_port(), spool: spool.path().to_owned(), ..defaults };
        let redis = Redis::new(client, discoverd.client.clone(), "redis");
        let addr = appliance_provider::start(redis, config, &tasks).await.unwrap().addr();
        let http = kit_http::Client::builder(&format!("http://{addr}")).request_timeout(TIMEOUT);
        let http = http.build().unwrap();
        let provider = ProviderClient::new(http.clone(), "/clusters");
        Self { http, provider, controller, discoverd, _spool: spool, _tasks: tasks }
    }

    async fn create(&self) -> Provisioned {
        self.http.post_json("/clusters", &json!({})).await.unwrap()
    }

    async fn connect(&self, resource: &Provisioned) -> Connection {
        let (service, password) = (&resource.env["FLYNN_REDIS"], &resource.env["REDIS_PASSWORD"]);
        until("it connects", async || self.discoverd.connect(service, password).await).await
    }

    async fn call(&self, resource: &Provisioned, command: &[&str]) -> String {
        self.connect(resource).await.call(command).await.unwrap()
    }

    async fn refuses(&self, resource: &Provisioned, user: &str, password: &str) -> bool {
        let leader = self.discoverd.client.leader(&resource.env["FLYNN_REDIS"]).await.unwrap();
        let connection = Connection::open(&leader.unwrap().addr, user, password).await;
        is_refused(&connection.map(|_| String::new()), "WRONGPASS")
    }

    async fn dump(&self, resource: &Provisioned) -> Vec<u8> {
        let data = self.provider.dump(resource).await.unwrap().into_data();
        data.try_collect::<Vec<_>>().await.unwrap().concat()
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &[u8],
    ) -> Result<Vec<String>, ClientError> {
        let transfer = self.provider.restore(resource, |request| request.body(dump.to_vec()));
        transfer.await?.finish(|_| {}).await
    }

    /// Runs a script of `tests/data/awkward` as the app.
    async fn run(&self, resource: &Provisioned, script: &str) -> String {
        drop(self.connect(resource).await);
        let leader = self.discoverd.client.leader(&resource.env["FLYNN_REDIS"]).await.unwrap();
        let url =
            format!("redis://default:{}@{}", resource.env["REDIS_PASSWORD"], leader.unwrap().addr);
        let script = std::fs::File::open(format!("../../../tests/data/awkward/{script}")).unwrap();
        let mut client = tokio::process::Command::new(program("valkey-cli"));
        let output = client.args(["--no-raw", "-u", &url]).stdin(script).output().await.unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && !printed.contains("(error)"), "{printed}");
        // The client prints the duration of a command that takes half a second or more.
        let is_duration = |line: &&str| line.starts_with('(') && line.ends_with("s)\n");
        printed.split_inclusive('\n').filter(|line| !is_duration(line)).collect()
    }

    async fn removed(&self) -> Vec<RemovedResource> {
        self.http.get_json("/clusters/removed").await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_servers_of_a_team_have_its_marker_and_the_requested_memory() {
    let platform = Platform::start().await;
    let request = json!({"team": "shop", "memory": 256 << 20});
    let resource: Provisioned = platform.http.post_json("/clusters", &request).await.unwrap();
    let (app, release) = {
        let controller = platform.controller.lock();
        (controller.apps[&resource.env["FLYNN_REDIS"]].clone(), controller.releases[0].clone())
    };
    assert!(app.is_team_server() && app.team == "shop", "{app:?}");
    let memory = release.processes["redis"].resources.get(host_api::ResourceKind::Memory);
    assert_eq!(memory.limit, Some(256 << 20));

    let sorted = json!({"locale": "de_DE.UTF-8"});
    let error = platform.http.post_json::<_, Provisioned>("/clusters", &sorted).await.unwrap_err();
    assert_eq!(error.api().unwrap().message, "locale is supported only for PostgreSQL");
    platform.http.delete(&format!("/clusters?id={}&now=true", resource.id)).await.unwrap();
    assert!(platform.controller.lock().apps.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_keeps_its_data_through_rotation_and_an_undone_removal() {
    let platform = Platform::start().await;
    let first = platform.create().await;
    let (app, password) = (&first.env["FLYNN_REDIS"], &first.env["REDIS_PASSWORD"]);
    assert_eq!(
        first.env["REDIS_URL"],
        format!("redis://default:{password}@leader.{app}.discoverd:6379")
    );
    platform.call(&first, &["SET", "kept", "yes"]).await;
    let usage = platform.provider.usage(&first).await.unwrap();
    assert!(
        usage.bytes > 0 && usage.version.starts_with("8.") && usage.problem.is_none(),
        "{usage:?}"
    );

    let mut held = platform.connect(&first).await;
    for command in [&["ACL", "SETUSER", "another", "on"], &["CONFIG", "SET", "requirepass", "mine"]]
    {
        assert!(is_refused(&held.call(command).await, "NOPERM"), "{command:?}");
    }
    let rotated = platform.provider.rotate(&first).await.unwrap();
    held.call(&["PING"]).await.unwrap_err();
    assert_eq!(platform.call(&rotated, &["GET", "kept"]).await, "yes");
    assert!(platform.refuses(&rotated, "default", password).await);

    let url = format!("/clusters?id={}", first.id);
    platform.http.delete(&url).await.unwrap();
    assert_eq!(platform.controller.lock().formations[app], 0);
    let removed = platform.removed().await;
    assert!(removed[0].id == first.id && removed[0].bytes > 0 && removed[0].removed_at.is_some());
    // As after a removal that was interrupted before the servers stopped.
    platform.controller.lock().formations.insert(app.clone(), 1);
    assert_eq!(platform.removed().await[0].destroyed_at, None);
    platform.controller.lock().formations.insert(app.clone(), 0);
    let undo = json!({ "restore": first.id });
    let undone: Provisioned = platform.http.post_json("/clusters", &undo).await.unwrap();
    assert_eq!(platform.call(&undone, &["GET", "kept"]).await, "yes");
    assert_eq!(platform.removed().await, []);

    for _ in 0..2 {
        platform.http.delete(&format!("{url}&now=true")).await.unwrap();
    }
    assert!(platform.controller.lock().apps.is_empty());
    let error = platform.http.delete("/clusters?id=/clusters/postgres").await.unwrap_err();
    assert_eq!(error.api().unwrap().message, "id is invalid");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_can_use_only_its_own_data() {
    let platform = Platform::start().await;
    let (one, other) = tokio::join!(platform.create(), platform.create());
    platform.call(&one, &["SET", "private", "1"]).await;
    assert_eq!(platform.call(&other, &["DBSIZE"]).await, "0");
    let password = &other.env["REDIS_PASSWORD"];
    assert!(platform.refuses(&one, "default", password).await);
    assert!(platform.refuses(&other, "flynn", password).await);

    let mut client = platform.connect(&one).await;
    for command in [
        "CONFIG SET appendonly no",
        "REPLICAOF NO ONE",
        "ACL SETUSER default +@all",
        "MIGRATE 127.0.0.1 0 missing 0 1",
        "SHUTDOWN",
        "SYNC",
    ] {
        let response = client.call(&command.split(' ').collect::<Vec<_>>()).await;
        assert!(is_refused(&response, "NOPERM"), "{command}: {response:?}");
    }
    assert_eq!(
        client.call(&["EVAL", "return redis.call('GET', 'private')", "0"]).await.unwrap(),
        "1"
    );
    let api = platform.controller.lock().peers[&one.env["FLYNN_REDIS"]].api(2);
    let api = api.key(&one.env["REDIS_PASSWORD"]).build().unwrap();
    let error = api.get_json::<kit_http::Ignored>("/usage").await.unwrap_err();
    assert_eq!(error.api_code(), Some(kit_http::ErrorCode::Unauthorized));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_replaces_all_data_and_a_bad_one_changes_nothing() {
    let platform = Platform::start().await;
    let (source, target) = tokio::join!(platform.create(), platform.create());
    let empty = platform.dump(&source).await;
    let fill = "for i = 1, 20000 do redis.call('HSET', 'hash', i, redis.sha1hex(i)) end";
    platform.call(&source, &["EVAL", fill, "0"]).await;
    platform.call(&source, &["SET", "expiring", "1", "EX", "9000"]).await;
    let dump = platform.dump(&source).await;
    platform.call(&target, &["SET", "kept", "yes"]).await;

    let mut flipped = dump.clone();
    flipped[dump.len() / 2] ^= 1;
    // A string of 40 MB follows, and the resource has 29 MB.
    let header = b"REDIS0009\0\x01k\x80\x02\x62\x5a\0".as_slice();
    let large = [header, &vec![0; 40_000_000], b"\xff\0\0\0\0\0\0\0\0"].concat();
    for (bad, message) in [
        (b"-- MariaDB dump 10.19\nDROP TABLE t;".as_slice(), "is not a Redis dump"),
        (b"REDIS", "is not a Redis dump"),
        (&[b"REDIS0012", &dump[9..]].concat(), "truncated or damaged"),
        (&newer_dump("redis-field-expiry"), "(HEXPIRE) in a key that starts with \"session\""),
        (&newer_dump("valkey-field-expiry"), "a hash with field expiry"),
        (&newer_dump("redis-nack"), "XNACK"),
        (&newer_dump("redis-array"), "an array"),
        (&newer_dump("redis-vector-set"), "the module type vectorset"),
        (b"VALKEY081\x1b\x01k\xff\0\0\0\0\0\0\0\0", "the unknown type 27"),
        (b"REDIS0012\0\x01k\x05v\xff\0\0\0\0\0\0\0\0", "truncated or damaged"),
        (&dump[..dump.len() / 2], "truncated or damaged"),
        (&dump[..dump.len() - 1], "truncated or damaged"),
        (&flipped, "truncated or damaged"),
        (b"REDIS0009\xff\0\0\0\0\0\0\0\0", "has no keys"),
        (&empty, "has no keys"),
        (&large, "raise the memory limit"),
    ] {
        let error = platform.restore(&target, bad).await.unwrap_err();
        assert!(error.to_string().contains(message), "{message}: {error}");
        assert_eq!(platform.call(&target, &["GET", "kept"]).await, "yes");
    }

    assert_eq!(platform.restore(&target, &dump).await.unwrap(), [""; 0]);
    platform.call(&target, &["SET", "later", "1"]).await;
    // The rotation restarts the server, which then reads its files.
    let target = platform.provider.rotate(&target).await.unwrap();
    assert_eq!(platform.call(&target, &["HLEN", "hash"]).await, "20000");
    assert_eq!(platform.call(&target, &["EXISTS", "kept"]).await, "0");
    assert_eq!(platform.call(&target, &["EXISTS", "later"]).await, "1");
    assert!(platform.call(&target, &["TTL", "expiring"]).await.parse::<i32>().unwrap() > 0);

    platform.call(&target, &["FLUSHALL"]).await;
    platform.restore(&target, &empty).await.unwrap();
    platform.provider.copy(&target, &source).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(platform.call(&target, &["DBSIZE"]).await, "2");
}

fn newer_dump(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/valkey/dumps/{name}.rdb", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dumps_of_newer_servers_are_restored() {
    let platform = Platform::start().await;
    let target = platform.create().await;
    for name in ["redis-7.4", "redis-8.6", "redis-8.8", "valkey-9.1"] {
        assert_eq!(platform.restore(&target, &newer_dump(name)).await.unwrap(), [""; 0], "{name}");
        let contents = platform.call(&target, &["EVAL", include_str!("dumps/contents.lua"), "0"]);
        assert_eq!(contents.await, include_str!("dumps/contents.txt").trim_end(), "{name}");
        assert_eq!(platform.call(&target, &["FCALL", "f", "0"]).await, "1");
    }
    // The state of a module, with one number and one string, precedes a key.
    let module = b"REDIS0012\xf7\x81\xbd\xe7\x2d\xa2\xbb\x1e\xb4\0\x02\x01\x05\x01s\0\
                   \0\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    for (dump, warning) in [
        (newer_dump("redis-cluster"), None),
        (newer_dump("redis-idmp"), Some("XADD IDMP")),
        (module.to_vec(), Some("the module vectorset were not restored")),
    ] {
        let warnings = platform.restore(&target, &dump).await.unwrap().concat();
        assert!(warning.map_or(warnings.is_empty(), |it| warnings.contains(it)), "{warnings}");
        assert_eq!(platform.call(&target, &["DBSIZE"]).await, "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restore_recreates_a_resource_with_its_settings() {
    let platform = Platform::start().await;
    let resource = platform.create().await;
    let app = &resource.env["FLYNN_REDIS"];
    platform.controller.lock().releases[0].env.insert("SETTING".to_owned(), "kept".to_owned());
    tokio::task::block_in_place(|| platform.controller.lock().lose_servers(app));
    platform.discoverd.client.remove_service(app).await.unwrap();

    let mut hidden = resource.clone();
    hidden.env.insert("REDIS_PASSWORD".to_owned(), "temporary".to_owned());
    let request =
        |resource: &Provisioned| RecreateRequest { resource: resource.clone(), servers: 1 };
    platform.provider.recreate(&request(&hidden)).await.unwrap();
    assert!(platform.refuses(&resource, "default", &resource.env["REDIS_PASSWORD"]).await);
    platform.restore(&hidden, REDIS_6_DUMP).await.unwrap();
    platform.provider.recreate(&request(&resource)).await.unwrap();
    assert_eq!(platform.call(&resource, &["GET", "old"]).await, "data");
    assert_eq!(platform.controller.lock().releases.last().unwrap().env["SETTING"], "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn awkward_data_survives_restore_reset_copy_and_cluster_restore() {
    let platform = Platform::start().await;
    let (shop, copy) = tokio::join!(platform.create(), platform.create());
    let fingerprint = async |of: &Provisioned| platform.run(of, "redis-fingerprint.txt").await;
    let empty = fingerprint(&shop).await;
    platform.run(&shop, "redis.txt").await;
    let (expected, dump) = (fingerprint(&shop).await, platform.dump(&shop).await);
    assert!(expected.contains("15 set set") && expected.contains("awkward"), "{expected}");

    let copied = platform.provider.copy(&copy, &shop).await.unwrap().finish(|_| {}).await;
    assert_eq!((copied.unwrap(), &fingerprint(&copy).await), (Vec::new(), &expected));
    assert_eq!(platform.restore(&shop, &dump).await.unwrap(), [""; 0]);
    assert_eq!(fingerprint(&shop).await, expected);
    platform.provider.reset(&copy).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(fingerprint(&copy).await, empty);

    let app = &shop.env["FLYNN_REDIS"];
    tokio::task::block_in_place(|| platform.controller.lock().lose_servers(app));
    platform.discoverd.client.remove_service(app).await.unwrap();
    let request = RecreateRequest { resource: shop.clone(), servers: 1 };
    platform.provider.recreate(&request).await.unwrap();
    assert_eq!(platform.restore(&shop, &dump).await.unwrap(), [""; 0]);
    // The rotation restarts the server, which then reads its files.
    assert_eq!(fingerprint(&platform.provider.rotate(&shop).await.unwrap()).await, expected);
}

impl conformance::Subject for Platform {
    type Session = Connection;

    async fn connect(&self, resource: &Provisioned) -> Connection {
        Self::connect(self, resource).await
    }

    async fn fill(&self, resource: &Provisioned) {
        let library = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";
        let mut session = self.connect(resource).await;
        session.call(&["FUNCTION", "LOAD", library]).await.unwrap();
        for database in ["0", "5"] {
            session.call(&["SELECT", database]).await.unwrap();
            session.call(&["SET", "key", "1"]).await.unwrap();
        }
    }

    async fn count(&self, resource: &Provisioned) -> usize {
        self.call(resource, &["INFO", "keyspace"]).await.matches(":keys=").count()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_deletes_keys_and_functions() {
    let platform = Platform::start().await;
    let (resource, other) = tokio::join!(platform.create(), platform.create());
    let connections = conformance::check(&platform, &platform.provider, (&resource, &other)).await;
    assert!(connections.limit > Some(500), "{connections:?}");
    // The rotation restarts the server, which then reads its files.
    let resource = platform.provider.rotate(&resource).await.unwrap();
    assert_eq!(platform.call(&resource, &["DBSIZE"]).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_resource_can_have_the_limits_of_another() {
    let platform = Platform::start().await;
    let large = platform.create().await;
    let limits = json!({"memory": {"request": 1_u64 << 30, "limit": 8_u64 << 30}});
    platform.controller.lock().releases[0].processes.get_mut("redis").unwrap().resources =
        serde_json::from_value(limits).unwrap();
    let request = json!({"limits_of": large.id});
    let copy: Provisioned = platform.http.post_json("/clusters", &request).await.unwrap();
    let releases = platform.controller.lock().releases.clone();
    let [old, new] = [&releases[0], releases.last().unwrap()];
    assert_eq!(new.env["FLYNN_REDIS"], copy.env["FLYNN_REDIS"]);
    assert_eq!(new.processes["redis"].resources, old.processes["redis"].resources);
}
