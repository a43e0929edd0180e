//! The sizes of objects, and lists of large objects.

use serde_json::{Map, Value, json};

use super::{has_run_in_child, peak_mib};
use crate::support::{Answer, Server, accepting, send};
use crate::users::{On, User};

/// An app with an artifact, and its deployer.
async fn start() -> (Server, User, Value) {
    let server = Server::start().await;
    let app = server.team_app("red", "shop").await;
    let artifact = r#"{"type": "file", "uri": "http://example.com/a"}"#;
    let artifact = server.post("/artifacts?app=shop", artifact).await.field("id");
    let deployer = server.user("dev", "deployer", On::Team("red")).await;
    let processes = json!({"web": {"args": ["x"]}});
    (server, deployer, json!({"app_id": app, "artifacts": [artifact], "processes": processes}))
}

fn with(object: &Value, field: &str, value: Value) -> String {
    let mut object = object.clone();
    object[field] = value;
    object.to_string()
}

fn entries(count: usize, value: &Value) -> Value {
    Map::from_iter((0..count).map(|n| (format!("k{n}"), value.clone()))).into()
}

#[track_caller]
fn assert_refused(response: &Answer, text: &str) {
    assert!(response.status == 400 && response.body.contains(text), "{:.300}", response.line());
}

#[tokio::test]
async fn objects_are_limited_and_larger_ones_keep_working() {
    let (server, dev, release) = start().await;
    let text = |bytes: usize| json!({"A": "a".repeat(bytes)});
    for (field, value, limit) in [
        ("env", text(257 << 10), "at most 256 KiB"),
        ("env", entries(2001, &json!("")), "at most 2000 entries"),
        ("meta", text(257 << 10), "at most 256 KiB"),
        ("processes", entries(101, &json!({})), "at most 100 entries"),
        ("processes", json!({"web": {"env": text(257 << 10)}}), "at most 256 KiB"),
        ("artifacts", json!(vec![&release["artifacts"][0]; 17]), "at most 16 entries"),
    ] {
        assert_refused(&dev.post("/releases", &with(&release, field, value)).await, limit);
    }

    // A cluster admin can import what an earlier version has stored.
    let large = |kib: usize| with(&release, "env", text(kib << 10));
    let id = server.post("/releases", &large(400)).await.field("id");
    let make_current = async |id: &str| {
        dev.put("/apps/shop/release", &json!({"id": id}).to_string()).await.field("id");
    };
    make_current(&id).await;
    assert_refused(&dev.post("/releases", &large(401)).await, "at most 256 KiB");
    make_current(&dev.post("/releases", &large(399)).await.field("id")).await;
    dev.post("/releases", &large(400)).await.field("id");

    let meta = |kib: usize| json!({"meta": text(kib << 10)}).to_string();
    assert_refused(&dev.post("/apps/shop/meta", &meta(65)).await, "at most 64 KiB");
    assert_eq!(server.post("/apps/shop/meta", &meta(100)).await.status, 200);
    assert_eq!(dev.post("/apps/shop/meta", &meta(99)).await.status, 200);

    let job = json!({"release": id, "env": text(500 << 10)}).to_string();
    assert_refused(&dev.post("/apps/shop/jobs", &job).await, "at most 256 KiB");

    let formation = format!("/apps/shop/formations/{id}");
    let tags = |name: &str| json!({"tags": {name: text(40 << 10)}}).to_string();
    assert_eq!(dev.put(&formation, &tags("web")).await.status, 200);
    assert_refused(&dev.put(&formation, &tags("other")).await, "at most 64 KiB");
    server.stop().await;
}

#[tokio::test]
async fn an_app_has_a_limited_number_of_active_formations() {
    let (server, dev, release) = start().await;
    let mut ids = Vec::new();
    for _ in 0..21 {
        ids.push(dev.post("/releases", &release.to_string()).await.field("id"));
    }
    let scale = async |id: &str, count: u32| {
        let body = json!({"processes": {"web": count}}).to_string();
        dev.put(&format!("/apps/shop/formations/{id}"), &body).await
    };
    for id in &ids[..20] {
        assert_eq!(scale(id, 1).await.status, 200);
    }
    assert_refused(&scale(&ids[20], 1).await, "at most 20 releases");
    let deployment = json!({"id": ids[20], "processes": {"web": 1}}).to_string();
    assert_refused(&dev.post("/apps/shop/deploy", &deployment).await, "at most 20 releases");
    for (position, count) in [(20, 0), (0, 2), (0, 0), (20, 1)] {
        assert_eq!(scale(&ids[position], count).await.status, 200);
    }
    server.stop().await;
}

/// Three releases of the size that earlier versions accepted exceed the 64 MiB that clients read at once, because
/// JSON has six bytes for a control character.
#[tokio::test]
async fn large_releases_do_not_fail_the_list_of_formations() {
    let (server, dev, release) = start().await;
    let mut ids = Vec::new();
    for _ in 0..4 {
        let id = dev.post("/releases", &release.to_string()).await.field("id");
        dev.put(&format!("/apps/shop/formations/{id}"), r#"{"processes": {"web": 1}}"#)
            .await
            .json();
        ids.insert(0, id);
    }
    server.sql("UPDATE releases SET env = jsonb_build_object('A', repeat(chr(1), 3800000)) WHERE number > 1").await;
    let url = format!("http://{}", server.running.addr());
    let http = kit_http::Client::builder(&url).key(crate::support::KEY);
    let http = http.request_timeout(crate::support::DEADLINE * 5).build().unwrap();
    let formations = controller_api::Client::from_http(http).active_formations().await.unwrap();
    let releases = Vec::from_iter(formations.iter().map(|it| it.release.as_ref().unwrap()));
    assert_eq!(Vec::from_iter(releases.iter().map(|it| it.id.as_ref().unwrap().as_str())), ids);
    assert_eq!(releases[2].env["A"].len(), 3_800_000);
    assert!(formations.iter().all(|it| it.artifacts.len() == 1));
    server.stop().await;
}

#[tokio::test]
async fn lists_are_not_held_in_memory() {
    if has_run_in_child("objects::lists_are_not_held_in_memory") {
        return;
    }
    let (server, dev, release) = start().await;
    for _ in 0..50 {
        dev.post("/releases", &release.to_string()).await.field("id");
    }
    let env = "jsonb_build_object('A', repeat('x', 2000000))";
    server.sql(&format!("UPDATE releases SET env = {env}")).await;
    // The restarted controller does not read these events as new ones.
    let server = server.restart().await;
    server.sql(&format!("UPDATE events SET data = data || jsonb_build_object('env', {env}) WHERE object_type = 'release'")).await;
    let viewer = server.user("viewer", "viewer", On::Team("red")).await;
    let before = peak_mib();
    for path in ["/events?object_types=release", "/releases", "/apps/shop/releases"] {
        let list = send(&viewer.http, accepting(path, "application/json")).await.json();
        let numbers =
            list.as_array().unwrap().iter().map(|it| &it.get("data").unwrap_or(it)["number"]);
        assert!(numbers.map(|it| it.as_i64().unwrap()).eq((1..=50).rev()), "{path}");
        assert!(peak_mib() < before + 90, "{path}: from {before} to {} MiB", peak_mib());
    }
    server.stop().await;
}

#[tokio::test]
async fn lists_of_several_pages_are_complete_and_ordered() {
    let (server, dev, release) = start().await;
    let app = server.get("/apps/shop").await.field("id");
    let release = dev.post("/releases", &release.to_string()).await.field("id");
    server.team_app("blue", "hidden").await;
    let manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    for number in 1..=3 {
        server.team_app("red", &format!("red{number}")).await;
        let route = controller_api::Route::http(&format!("{number}.example.com"), "shop-web");
        server.post("/apps/shop/routes", &json!(route).to_string()).await.ok();
        crate::volumes::record(&server, (&app, &release), number, "web").await;
        let uri = format!("http://blobstore.discoverd/{number}");
        let artifact = json!({"type": "flynn", "uri": uri, "manifest": manifest,
            "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
        server.post(&format!("/artifacts?app={app}"), &artifact.to_string()).await.field("id");
    }
    let large = "jsonb_build_object('a', repeat('x', 300000))";
    for (table, change) in [
        ("apps", format!("meta = {large}")),
        ("artifacts", format!("meta = {large}")),
        ("volumes", format!("meta = {large}")),
        ("routes", "redirect_to = repeat('x', 300000)".to_owned()),
    ] {
        let list = async || {
            let response =
                dev.http.send(kit_http::Request::get(&format!("/{table}"))).await.unwrap();
            let is_paged = !response.headers().contains_key(http::header::CONTENT_LENGTH);
            let all: Vec<Value> = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
            (Vec::from_iter(all.into_iter().map(|mut it| it["id"].take())), is_paged)
        };
        let (ids, is_paged) = list().await;
        assert!(ids.len() >= 3 && !is_paged, "{table}: {ids:?}");
        server.sql(&format!("UPDATE {table} SET {change}")).await;
        // The scheduler needs all volumes from one snapshot, so that list is never paged.
        assert_eq!(list().await, (ids, table != "volumes"), "{table}");
    }
    server.stop().await;
}
