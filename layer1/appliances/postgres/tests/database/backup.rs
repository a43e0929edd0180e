//! The continuous backup: any time comes back, whatever was interrupted meanwhile, and damage is reported.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use appliance_postgres::backup;
use chrono::{DateTime, Utc};
use kit_backup::age::{self, Identity};
use kit_storage::Storage;
use kit_tasks::{Running, Tasks};
use serde_json::{Value, json};

use crate::awkward::psql;
use crate::privileges::privileges;
use crate::single_server::{known_volume, provisioner, start, until_running};
use crate::support::{TIMEOUT, connection, free_port, query, superuser, until_answer, volume};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_comes_back_as_it_was_at_any_time() {
    let (data, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    until_running(&start(data.path(), port, &tasks).await).await;
    let provider = provisioner(port, &tasks).await;
    let create = async || provider.post_json::<_, Value>("/databases", &Value::Null).await.unwrap();
    let (shop, storage, too_early) = (create().await, volume(), Utc::now());
    run(&shop, "CREATE EXTENSION citext; CREATE TABLE orders AS SELECT 'in base'::citext").await;
    run(&shop, "CREATE TABLE offers (until timestamptz CHECK (until > now()))").await;
    run(&shop, "INSERT INTO offers VALUES (now() + '1 ms')").await;
    let resource = |created: &Value| serde_json::from_value(created.clone()).unwrap();
    psql(&resource(&shop), "postgres-privileges.sql").await;
    let database = shop["env"]["PGDATABASE"].as_str().unwrap();
    let in_shop = superuser(port).replace("/postgres?", &format!("/{database}?"));
    query(&in_shop, "CREATE EXTENSION dblink").await.unwrap();
    let other_cluster =
        json!({"at": Utc::now(), "seconds": 1, "databases": 9, "error": null, "system": "1"});
    std::fs::write(storage.path().join("restore-drill.json"), other_cluster.to_string()).unwrap();
    let service = Service::start(port, storage.path(), &tasks).await;
    let drill = service.until(|status| status["drill"].is_object()).await["drill"].take();
    assert_eq!((&drill["databases"], &drill["error"]), (&json!(1), &Value::Null));

    service.running.stop(TIMEOUT).await;
    let admin = async |sql| query(&superuser(port), sql).await.unwrap();
    assert_eq!(admin("SELECT count(*) FROM pg_replication_slots").await, ["0"]);
    run(&shop, "INSERT INTO orders VALUES ('service down')").await;
    admin("SELECT pg_switch_wal(); CHECKPOINT").await;
    let service = Service::start(port, storage.path(), &tasks).await;
    service.until(|status| status["archived_until"].is_string()).await;

    let away = storage.path().with_extension("away");
    std::fs::rename(storage.path(), &away).unwrap();
    service.until(|status| status["problems"].to_string().contains("WAL archive")).await;
    run(&shop, "INSERT INTO orders VALUES ('storage down')").await;
    admin("SELECT pg_switch_wal()").await;
    std::fs::rename(&away, storage.path()).unwrap();
    let unbuildable = "CREATE TABLE users AS SELECT generate_series(1, 2) AS n; \
        CREATE FUNCTION user_key(n int) RETURNS int IMMUTABLE RETURN n; \
        CREATE UNIQUE INDEX users_key ON users (user_key(n)); \
        CREATE OR REPLACE FUNCTION user_key(n int) RETURNS int IMMUTABLE RETURN 0";
    run(&shop, unbuildable).await;
    let before_mistake = Utc::now();
    run(&shop, "DROP TABLE orders").await;

    let copy = create().await;
    assert_eq!(service.restore(&shop, before_mistake, &copy).await, "");
    assert_eq!(run(&copy, "TABLE orders").await, ["in base", "service down", "storage down"]);
    assert_eq!(run(&copy, "SELECT count(*) FROM offers, dblink_get_connections()").await, ["1"]);
    assert_eq!(privileges(&resource(&copy)).await, privileges(&resource(&shop)).await);
    let copy_name = copy["env"]["PGDATABASE"].as_str().unwrap();
    let result = until_answer(&service.api, &format!("/restores/{copy_name}"), |_| true).await;
    assert!(result["warnings"].to_string().contains("offers_until_check"), "{result}");
    // The controller refuses a restore that has omitted an object. A constraint that is `NOT VALID` still exists.
    let omitted = result["omitted"].to_string();
    assert!(omitted.contains("users_key") && !omitted.contains("offers_until_check"), "{result}");

    assert_eq!(service.restore(&shop, before_mistake, &json!({"env": {}})).await, "");
    let mut files = std::fs::read_dir(storage.path()).unwrap().map(|entry| entry.unwrap().path());
    let dump = files.find(|path| path.to_string_lossy().ends_with(".sql.gz")).unwrap();
    let dump = flate2::read::GzDecoder::new(std::fs::File::open(dump).unwrap());
    assert!(std::io::read_to_string(dump).unwrap().contains("storage down"));
    let status = service.until(|status| status["problems"] == json!([])).await;
    assert_eq!(status["bases"].as_array().unwrap().len(), 1, "the archive has no gap");
    for (source, time, reason) in [
        (&shop, too_early, "no backup reaches back to"),
        (&shop, Utc::now() + 2 * TIMEOUT, "is in the future"),
        (&copy, before_mistake, "did not exist"),
    ] {
        let said = service.restore(source, time, &create().await).await;
        assert!(said.contains(reason), "{said}");
    }

    let files = std::fs::read_dir(storage.path()).unwrap().map(|entry| entry.unwrap().path());
    let complete = files.filter(|path| !path.to_string_lossy().contains(".partial")).max().unwrap();
    let mut bytes = std::fs::read(&complete).unwrap();
    bytes[100] ^= 1;
    std::fs::write(complete, bytes).unwrap();
    let said = service.restore(&shop, before_mistake, &create().await).await;
    assert!(said.contains("WAL is missing or damaged"), "{said}");
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_base_backup_follows_a_gap_in_the_archive() {
    let (data, port, tasks, storage) = (known_volume(), free_port(), Tasks::root("test"), volume());
    until_running(&start(data.path(), port, &tasks).await).await;
    let service = Service::start(port, storage.path(), &tasks).await;
    service.until(|status| status["drill"].is_object()).await;
    service.running.stop(TIMEOUT).await;
    let forget = ["ALTER SYSTEM SET wal_keep_size = 0", "SELECT pg_reload_conf()"];
    for sql in forget.into_iter().chain(["SELECT pg_switch_wal(); CHECKPOINT"; 3]) {
        query(&superuser(port), sql).await.unwrap();
    }
    let service = Service::start(port, storage.path(), &tasks).await;
    service.until(|status| status["bases"][1].is_object() && status["problems"] == json!([])).await;
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drill_fails_for_rows_that_can_be_dumped_but_not_loaded() {
    let (data, port, tasks, storage) = (known_volume(), free_port(), Tasks::root("test"), volume());
    until_running(&start(data.path(), port, &tasks).await).await;
    let provider = provisioner(port, &tasks).await;
    let shop: Value = provider.post_json("/databases", &Value::Null).await.unwrap();
    run(&shop, crate::load::UNLOADABLE).await;
    let service = Service::start(port, storage.path(), &tasks).await;
    let drill = service.until(|status| status["drill"].is_object()).await["drill"].take();
    assert!(drill["error"].as_str().unwrap().contains("COPY public.broken"), "{drill}");

    // The job that replays the backup of a team's server can still dump these rows.
    service.running.stop(TIMEOUT).await;
    let replay = json!({"at": drill["at"], "database": shop["env"]["PGDATABASE"]});
    let (input, job, mut output) = (job_input(storage.path(), &replay), volume(), Vec::new());
    backup::serve_replay(&tasks, &job.path().join("whole"), &input[..], &mut output).await.unwrap();
    let (response, dump) = output.split_at(output.iter().position(|it| *it == b'\n').unwrap() + 1);
    let response: Value = serde_json::from_slice(response).unwrap();
    assert_eq!(response["replayed"]["owner"], shop["env"]["PGUSER"], "{response}");
    let dump = std::io::read_to_string(flate2::read::GzDecoder::new(dump)).unwrap();
    assert!(dump.contains("COPY public.broken"), "{dump}");
    let (cut, dir) = (&input[..input.len() - 1], job.path().join("cut"));
    let error = backup::serve_replay(&tasks, &dir, cut, Vec::new()).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_backups_are_restored_only_with_their_key() {
    let (data, port, tasks, storage) = (known_volume(), free_port(), Tasks::root("test"), volume());
    let (storage, [key, next_key]) = (storage.path(), [(); 2].map(|()| Identity::generate()));
    until_running(&start(data.path(), port, &tasks).await).await;
    let provider = provisioner(port, &tasks).await;
    let create = async || provider.post_json::<_, Value>("/databases", &Value::Null).await.unwrap();
    let shop = create().await;
    run(&shop, "CREATE TABLE orders AS SELECT 'plain'::text").await;
    let service = Service::start(port, storage, &tasks).await;
    service.until(|status| status["drill"].is_object()).await;
    service.running.stop(TIMEOUT).await;
    let plain_files = files(storage);

    // This time needs the plain base backup and encrypted WAL.
    run(&shop, "INSERT INTO orders VALUES ('secret 1')").await;
    let mixed_time = Utc::now();
    let service = Service::with_keys(port, storage, &[&key], &tasks).await;
    let status = service.until(|status| status["drill"].is_object()).await;
    assert_eq!(
        (&status["drill"]["databases"], &status["drill"]["error"]),
        (&json!(1), &Value::Null)
    );
    assert!(status["encrypted"] == true && status["bases"][1].is_object(), "{status}");
    run(&shop, "INSERT INTO orders VALUES ('secret 2')").await;
    let time = Utc::now();
    run(&shop, "DROP TABLE orders").await;
    assert_eq!(service.restore(&shop, time, &json!({"env": {}})).await, "");
    service.running.stop(TIMEOUT).await;
    let stored = files(storage);
    let mut secrets_in = Vec::new();
    for (name, bytes) in stored.iter().filter(|(name, bytes)| plain_files.get(*name) != Some(bytes))
    {
        assert!(!has_secret(bytes), "{name}");
        let mut decrypted = Vec::new();
        age::decrypt(std::slice::from_ref(&key), &bytes[..], &mut decrypted).expect(name);
        secrets_in.extend(has_secret(&decrypted).then(|| name.split('-').next().unwrap()));
    }
    secrets_in.dedup();
    assert_eq!(secrets_in, ["base", "dump", "wal"]);

    // A cluster that was restored without the key neither restores nor changes anything.
    for (keys, reason) in [(&[][..], "are encrypted"), (&[&next_key], "not encrypted to this key")]
    {
        let service = Service::with_keys(port, storage, keys, &tasks).await;
        service.until(|status| status["problems"].to_string().contains(reason)).await;
        let error = service.restore(&shop, time, &json!({"env": {}})).await;
        assert!(error.contains(reason), "{error}");
        service.running.stop(TIMEOUT).await;
        assert!(files(storage) == stored, "the storage has changed");
    }

    let service = Service::with_keys(port, storage, &[&next_key, &key], &tasks).await;
    service.until(|status| status["bases"][2].is_object()).await;
    for (time, rows) in [(mixed_time, 2), (time, 3)] {
        let copy = create().await;
        assert_eq!(service.restore(&shop, time, &copy).await, "");
        assert_eq!(run(&copy, "TABLE orders").await, ["plain", "secret 1", "secret 2"][..rows]);
    }

    // The base backup is truncated; then, instead, a bit of each WAL file is changed.
    for prefix in ["base-", "wal-"] {
        let mut intact = files(storage);
        intact.retain(|name, _| name.starts_with(prefix) && name.ends_with(".age"));
        for (name, bytes) in &intact {
            let mut damaged = bytes.clone();
            match prefix {
                "base-" => damaged.truncate(bytes.len() - 1),
                _ => damaged[bytes.len() / 2] ^= 1,
            }
            std::fs::write(storage.join(name), damaged).unwrap();
        }
        let error = service.restore(&shop, time, &json!({"env": {}})).await;
        assert!(
            error.contains(&format!("cannot decrypt {prefix}")) && error.contains("damaged"),
            "{error}"
        );
        intact.iter().for_each(|(name, bytes)| std::fs::write(storage.join(name), bytes).unwrap());
    }
    tasks.shutdown(TIMEOUT).await;
}

/// Files that are being replaced are left out.
fn files(storage: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = std::fs::read_dir(storage).unwrap().map(Result::unwrap);
    let read = |entry: std::fs::DirEntry| {
        Some((entry.file_name().into_string().ok()?, std::fs::read(entry.path()).ok()?))
    };
    entries.filter_map(read).collect()
}

/// What the service sends to a replay job. A complete WAL file is listed before its partial one.
fn job_input(storage: &Path, replay: &Value) -> Vec<u8> {
    let mut sent = BTreeMap::new();
    for (stored, bytes) in files(storage) {
        let name = match stored.splitn(3, '-').collect::<Vec<_>>()[..] {
            ["base", ..] => "base.tar.gz".to_owned(),
            ["wal", _, name] => name.replace(".partial", ""),
            _ => continue,
        };
        sent.entry(name).or_insert(bytes);
    }
    let sizes = Vec::from_iter(sent.iter().map(|(name, bytes)| (name, bytes.len())));
    let mut input = format!("{}\n", json!({"replay": replay, "files": sizes})).into_bytes();
    input.extend(sent.into_values().flatten());
    input
}

fn has_secret(file: &[u8]) -> bool {
    let mut unpacked = Vec::new();
    let is_gzip = flate2::read::GzDecoder::new(file).read_to_end(&mut unpacked).is_ok();
    String::from_utf8_lossy(if is_gzip { &unpacked } else { file }).contains("secret 1")
}

async fn run(resource: &Value, sql: &str) -> Vec<String> {
    query(resource["env"]["DATABASE_URL"].as_str().unwrap(), sql).await.unwrap()
}

struct Service {
    running: Running,
    api: kit_http::Client,
    _work_dir: tempfile::TempDir,
}

impl Service {
    async fn start(port: u16, storage: &Path, tasks: &Tasks) -> Self {
        Self::with_keys(port, storage, &[], tasks).await
    }

    async fn with_keys(port: u16, storage: &Path, keys: &[&Identity], tasks: &Tasks) -> Self {
        let work_dir = volume();
        let config = backup::Config {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            connection: connection(port),
            controller: None,
            storage: Storage::Folder(storage.to_owned()),
            keys: keys.iter().copied().cloned().collect(),
            work_dir: work_dir.path().to_owned(),
            keep: Duration::from_secs(3600),
            base_interval: Duration::from_secs(3600),
            archive_interval: Duration::from_secs(2),
        };
        let running = backup::start(config, tasks).await.unwrap();
        let api = kit_http::Client::new(&format!("http://{}", running.addr())).unwrap();
        Self { running, api, _work_dir: work_dir }
    }

    async fn until(&self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        until_answer(&self.api, "/backups", is_wanted).await
    }

    /// Returns the error, or an empty text.
    async fn restore(&self, source: &Value, at: DateTime<Utc>, into: &Value) -> String {
        let request =
            json!({"database": source["env"]["PGDATABASE"], "at": at, "into": into["env"]});
        let begun: Value = self.api.post_json("/restores", &request).await.unwrap();
        let path = format!("/restores/{}", begun["id"].as_str().unwrap());
        let ended = until_answer(&self.api, &path, |restore| restore["is_finished"] == true).await;
        ended["error"].as_str().unwrap_or_default().to_owned()
    }
}
