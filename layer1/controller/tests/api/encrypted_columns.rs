//! No secret is in a dump of the database, and a missing master key is a clear error.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use controller::MasterKey;
use controller_api::{Release, ReleaseFile, files};
pub(crate) use fixture::dump;
use fixture::{On, PASSWORD, Server, Worker, eventually, master_key, serve, switch_encryption};
use kit_envelope::DataKey;
use kit_envelope::json::{self, Secret};
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::resources::count;

/// Stores secrets of many kinds in a new app. Returns their markers, and the paths that return them. `receiver` is the
/// address of a server on loopback.
async fn plant(server: &Server, name: &str, receiver: &str) -> (Vec<String>, Vec<String>) {
    let mut markers = Vec::new();
    let mut mark = |kind: &str| {
        let marker = format!("PLANTED-{name}-{kind}");
        markers.push(marker.clone());
        marker
    };
    let post = async |path: &str, body: Value| server.post(path, &body.to_string()).await.ok();
    let app = post("/apps", json!({"name": name})).await["id"].clone();
    let at = |path: &str| format!("/apps/{name}/{path}");

    let id = app.as_str().unwrap();
    let first = crate::examples::release(server, id, &[]).await;
    let artifacts = server.get(&format!("/releases/{first}")).await.ok()["artifacts"].clone();
    let web = json!({"args": [mark("argument")], "env": {"B": mark("process")}});
    let release = json!({"app_id": app, "artifacts": artifacts, "env": {"A": mark("env")}, "processes": {"web": web}});
    let mut release: Release = serde_json::from_value(release).unwrap();
    let (path, content) = ("/etc/a".to_owned(), mark("file").into_bytes());
    files::set(&mut release, &ReleaseFile { path, content, ..ReleaseFile::default() });
    let release = post("/releases", json!(release)).await["id"].clone();
    server.put(&at("release"), &json!({"id": release}).to_string()).await.ok();
    let job =
        json!({"uuid": id, "app": app, "release": release, "state": "down", "args": [mark("job")]});
    server.put(&at("jobs/x"), &job.to_string()).await.ok();

    let url = format!("http://{receiver}/databases?key={}", mark("provider"));
    post("/providers", json!({"name": name, "url": url})).await;
    let twin = server.post("/providers", &json!({"name": "twin", "url": url}).to_string()).await;
    assert!(twin.status == 409 && twin.body.contains("with this url"), "{twin:?}");
    let resource =
        json!({"external_id": "a", "env": {"PGPASSWORD": mark("resource")}, "apps": [app]});
    server.put(&format!("/providers/{name}/resources/{id}"), &resource.to_string()).await.ok();
    post(&at("preview-env"), json!({"A": mark("preview")})).await;
    // The audit log records the program's name, but not its arguments.
    let command = format!("echo {}", mark("command"));
    let schedule = json!({"schedule": "@yearly", "command": command, "paused": true});
    post(&at("schedules"), schedule).await;
    post(&at("runs"), json!({"release": release, "args": ["echo", mark("run")]})).await;

    let url = format!("https://{receiver}/{}", mark("drain"));
    let drain = json!({"url": url, "format": "loki", "headers": {"key": mark("header")}});
    post(&at("drains"), drain).await;
    let url = format!("http://{receiver}/{}", mark("channel"));
    post(&at("alert-channels"), json!({"url": url})).await;
    // The cluster has only one metrics push, so its marker is the same each time.
    let (url, key) = (format!("http://{receiver}/v1/metrics"), "PLANTED-metrics-push");
    let push = json!({"url": url, "headers": {"api-key": key}, "interval_seconds": 600});
    server.put("/metrics/push", &push.to_string()).await.ok();
    markers.push(key.to_owned());

    let now = kit_clock::Wall::from_epoch(std::time::UNIX_EPOCH.elapsed().unwrap());
    let validity = kit_tls::Validity::starting(now, std::time::Duration::from_secs(3600));
    let domain = format!("{name}.example");
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    let pair = authority.issue(&[domain.as_str()], validity).unwrap();
    let certificate = json!({"cert": pair.chain_pem(), "key": pair.key_pem()});
    let route =
        json!({"type": "http", "service": name, "domain": domain, "certificate": certificate});
    post(&at("routes"), route).await;
    markers.push(pair.key_pem().lines().nth(2).unwrap().to_owned());

    let user = server.user(name, "viewer", On::Team("red")).await;
    server.set_password(&user).await;
    user.post("/account/totp", &json!({"password": PASSWORD}).to_string()).await.ok();
    let paths = ["release", "jobs", "resources", "preview-env", "routes", "deploy-key"].map(at);
    (markers, [paths.to_vec(), vec!["/ssh/host-key".to_owned()]].concat())
}

/// Whether the dump has the marker as text, in hexadecimal, or in Base64 at any offset.
fn has(dump: &str, marker: &str) -> bool {
    let base64 = |skip: usize| {
        let rest = &marker.as_bytes()[skip..];
        STANDARD.encode(&rest[..rest.len() / 3 * 3])
    };
    let forms = [marker.to_owned(), hex::encode(marker), base64(0), base64(1), base64(2)];
    forms.iter().any(|form| dump.contains(form.as_str()))
}

async fn read_all(server: &Server, paths: &[String]) -> Vec<Value> {
    let mut bodies = Vec::new();
    for path in paths {
        bodies.push(server.get(path).await.ok());
    }
    bodies
}

#[tokio::test]
async fn no_secret_is_in_a_dump_until_encryption_is_disabled() {
    let (server, tasks) = (Server::start().await, Tasks::root("receiver"));
    let receiver = serve(&tasks, axum::Router::new()).await.to_string();
    server.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    server.turn_encryption_off().await;
    let (old_markers, old_paths) = plant(&server, "before", &receiver).await;
    let old = read_all(&server, &old_paths).await;
    let events = count(&server, "events").await;
    switch_encryption(&server.database, Some(master_key())).await;
    assert_eq!(count(&server, "events").await, events);
    let (new_markers, new_paths) = plant(&server, "after", &receiver).await;
    let new = read_all(&server, &new_paths).await;
    let markers = [old_markers, new_markers, vec!["PRIVATE KEY".to_owned()]].concat();
    let encrypted = dump(&server);
    for marker in &markers {
        assert!(!has(&encrypted, marker), "{marker}");
    }
    assert_eq!(count(&server, "users WHERE length(totp_pending) > 60").await, 2);
    assert_eq!(read_all(&server, &old_paths).await, old);

    let _worker = Worker::start(fixture::worker::config(&server)).await;
    server.sql("UPDATE encryption SET state = 'decrypting', data_key_id = NULL, generation = generation + 1").await;
    eventually("it is off", async || count(&server, "encryption WHERE state = 'off'").await == 1)
        .await;
    let plain = dump(&server);
    for marker in &markers {
        assert!(has(&plain, marker), "{marker}");
    }
    assert!(!plain.contains("$flynn-encrypted$") && !plain.contains("\"$encrypted\""));
    assert_eq!(read_all(&server, &new_paths).await, new);
    server.stop().await;
    tasks.shutdown(std::time::Duration::ZERO).await;
}

#[tokio::test]
async fn a_missing_or_wrong_master_key_fails_only_requests_with_secrets() {
    let mut server = Server::start().await;
    let app = server.post("/apps", r#"{"name": "shop"}"#).await.field("id");
    let release = json!({"app_id": app, "env": {"A": "1"}}).to_string();
    let path = format!("/releases/{}", server.post("/releases", &release).await.field("id"));
    let (master, key) = (MasterKey::generate().unwrap(), DataKey::generate().unwrap());
    let env = json::encrypt(&key, "releases.env", json!({"A": "2"}), Secret::AllBut(&[])).unwrap();
    let (id, wrapped) = (key.id(), master.wrap_key(&key).unwrap());
    let replace = format!(
        "INSERT INTO data_keys VALUES ('{id}', '', '{wrapped}'); \
         UPDATE encryption SET data_key_id = '{id}'; UPDATE releases SET env = '{env}'"
    );
    server.sql(&replace).await;

    for master_id in [master.id(), master_key().id()] {
        server
            .sql(&format!("UPDATE data_keys SET master_key_id = '{master_id}' WHERE id = '{id}'"))
            .await;
        server = server.restart().await;
        for answer in [server.get(&path).await, server.post("/releases", &release).await] {
            assert!(answer.status == 503 && answer.body.contains("master key"), "{answer:?}");
            assert!(!answer.body.contains("data key"), "{answer:?}");
        }
        assert_eq!(server.get("/apps/shop").await.status, 200);
    }

    // The controller recovers without a restart.
    let wrapped = master_key().wrap_key(&key).unwrap();
    server.sql(&format!("UPDATE data_keys SET wrapped = '{wrapped}' WHERE id = '{id}'")).await;
    eventually("the key is loaded", async || server.get(&path).await.status == 200).await;
    assert_eq!(server.get(&path).await.json()["env"], json!({"A": "2"}));
    server.stop().await;
}
