//! Imports of uploaded exports by a team's admin, who has no other role.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::Bytes;
use controller_api::export::{AppArchive, ImportRequest};
use controller_api::{REASON_STATEMENT_FAILED, Restore};
use fixture::{Call, DOMAIN, FakeBuilder, On, eventually};
use futures_util::stream;
use kit_artifact::LayerDigest;
use kit_http::ApiError;
use serde_json::{Value, json};

use super::world::{World, follow};
use crate::stages::{Rounds, Tier};

const IMAGE: &str = "0f000000-0000-4000-8000-000000000001";
const VOLUME: &str = "0f000000-0000-4000-8000-000000000002";
const LAYER: &[u8] = b"the layer";
const DUMP: &str = "the secret rows";

/// The members of an export with an image, a database, a volume and one job.
struct Export {
    documents: Value,
    files: BTreeMap<String, Vec<u8>>,
}

impl Export {
    fn new() -> Self {
        let mut digest = LayerDigest::new();
        digest.update(LAYER);
        let layer = digest.finish();
        let user = "a".repeat(32);
        let url = format!("postgres://{user}:{}@leader.postgres.discoverd/d", "b".repeat(32));
        let env = json!({"FLYNN_POSTGRES": "postgres", "PGUSER": user, "DATABASE_URL": url});
        let web = json!({"args": ["web"], "service": "old-web", "volumes": [{"path": "/data"}]});
        let documents = json!({
            "app.json": {"name": "old"},
            "routes.json": [{"type": "http", "service": "old-web", "domain": format!("old.{DOMAIN}")}],
            "release.json": {"artifacts": [IMAGE], "env": env, "processes": {"web": web}},
            "artifacts.json": [{"id": IMAGE, "meta": {"blobstore": "true"}, "manifest": {"rootfs": [{"layers": [layer]}]}}],
            "formation.json": {"processes": {"web": 1}},
            "resources.json": [{"provider": "postgres", "env": env, "dump": "postgres.dump"}],
            "volumes.json": [{"volume": {"id": VOLUME, "job_type": "web", "path": "/data"}}],
        });
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&[0; 1024]).unwrap();
        let files = BTreeMap::from([
            (format!("{}.layer", layer.id), LAYER.to_vec()),
            ("postgres.dump".to_owned(), DUMP.into()),
            (format!("volume-{VOLUME}.tgz"), gzip.finish().unwrap()),
        ]);
        Self { documents, files }
    }

    fn request(&self, name: &str) -> ImportRequest {
        let documents = serde_json::from_value(self.documents.clone()).unwrap();
        let files = self.files.iter().map(|(name, it)| (name.clone(), it.len() as u64)).collect();
        let apps = vec![AppArchive { documents, files }];
        ImportRequest { name: Some(name.to_owned()), routes: true, apps, ..Default::default() }
    }

    async fn send(&self, world: &World, request: &ImportRequest) -> Result<Restore, String> {
        let bytes = Vec::from_iter(self.files.values().cloned().map(Bytes::from).map(Ok));
        let started = world.admin.api().start_import(request, stream::iter(bytes)).await;
        started.map_err(|error| error.to_string())
    }

    /// Returns the error of the request or of its restore.
    async fn import(&self, world: &World, name: &str) -> Result<Restore, String> {
        let started = self.send(world, &self.request(name)).await?;
        let done = follow(&world.admin.api(), started).await;
        done.error.clone().map_or(Ok(done), Err)
    }
}

async fn start() -> (World, FakeBuilder) {
    let world = World::start().await;
    let store = FakeBuilder::start(&world).await;
    (world, store)
}

async fn until_upload_is_deleted(store: &FakeBuilder) {
    eventually("the upload is deleted", async || store.blobs_below("/imports/").is_empty()).await;
}

async fn assert_nothing_is_left(world: &World, store: &FakeBuilder, name: &str) {
    assert_eq!(world.get(&format!("/apps/{name}")).await.status, 404);
    assert_eq!(world.count("resources WHERE owner_id IS NULL AND deleted_at IS NULL").await, 0);
    let staged = "volumes WHERE app_id IS NULL AND kept_until > now() + interval '1 hour'";
    assert_eq!(world.count(staged).await, 0);
    until_upload_is_deleted(store).await;
}

async fn interrupt(tier: Tier) {
    let (world, store) = start().await;
    let export = Export::new();
    let mut rounds = Rounds::start(&world, "restores", tier).await.without_updates();
    while let Some(round) = rounds.next() {
        let name = &round.name;
        let start = async || export.send(&world, &export.request(name)).await.unwrap().id;
        let outcome = rounds.run(&round, start).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {outcome:?}");
        if outcome.is_canceled {
            assert_nothing_is_left(&world, &store, name).await;
        } else {
            let state = world.state(name).await;
            assert!(state.ends_with(&format!(" postgres={DUMP} jobs=1")), "{round:?}: {state}");
            let volumes = world.api().persistent_volumes(name).await.unwrap();
            let files = world.backups.read_volume(volumes[0].id.as_ref().unwrap());
            assert_eq!(files, [0; 1024][..], "{round:?}");
            assert_eq!(world.api().app_routes(name).await.unwrap().len(), 1, "{round:?}");
            until_upload_is_deleted(&store).await;
        }
        let mut open = world.provider("postgres").databases();
        open.retain(|it| it.removed_at.is_none());
        assert_eq!(open.len(), world.api().resources().await.unwrap().len(), "{round:?}");
    }
}

#[tokio::test]
async fn every_stage_of_an_import() {
    interrupt(Tier::Stages).await;
}

#[tokio::test]
async fn every_commit_of_an_import() {
    interrupt(Tier::Commits).await;
}

#[tokio::test]
async fn an_upload_is_encrypted_and_deleted_whatever_becomes_of_it() {
    let (world, store) = start().await;
    let mut export = Export::new();
    // It has several records, and the last one is short.
    let dump = DUMP.repeat(40_000).into_bytes();
    export.files.insert("postgres.dump".to_owned(), dump.clone());
    let api = world.admin.api();

    let mut truncated = export.request("shop");
    truncated.apps[0].files.last_mut().unwrap().1 += 1;
    let error = export.send(&world, &truncated).await.unwrap_err();
    assert!(error.contains("the upload is shorter than its files"), "{error}");
    assert_nothing_is_left(&world, &store, "shop").await;

    world.kill_worker().await;
    let started = export.send(&world, &export.request("shop")).await.unwrap();
    let stored = store.blobs_below("/imports/");
    assert_eq!(stored.len(), 2);
    assert!(stored.values().all(|it| !String::from_utf8_lossy(it).contains(DUMP)));
    let (path, _) = stored.iter().max_by_key(|(_, it)| it.len()).unwrap();
    store.put_blob(path, &[0; 1 << 20]);
    world.start_worker().await;
    let error = follow(&api, started).await.error.unwrap();
    assert!(error.contains("the uploaded export is missing or damaged"), "{error}");
    assert_nothing_is_left(&world, &store, "shop").await;

    let refusal = ApiError::validation_plain("syntax error").with_reason(REASON_STATEMENT_FAILED);
    world.provider("postgres").fail_next(Call::Restore, refusal);
    let started = export.send(&world, &export.request("shop")).await.unwrap();
    assert_eq!(follow(&api, started).await.reason.as_deref(), Some(REASON_STATEMENT_FAILED));
    assert_nothing_is_left(&world, &store, "shop").await;

    export.import(&world, "shop").await.unwrap();
    assert!(world.connect("shop", "postgres").await.unwrap().data == dump);
    until_upload_is_deleted(&store).await;
}

#[tokio::test]
async fn removed_fields_in_an_export_keep_their_meaning() {
    kit_tls::install_provider();
    let (world, _store) = start().await;
    let day = std::time::Duration::from_secs(86_400);
    let validity = kit_tls::Validity::starting(kit_clock::Wall::from_epoch(day * 1000), day);
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    let pair = authority.issue(&["shop.example"], validity).unwrap();
    let mut export = Export::new();
    export.documents["release.json"]["artifacts"] = json!([IMAGE.replace('-', "")]);
    export.documents["release.json"]["processes"]["web"] =
        json!({"entrypoint": ["serve"], "cmd": ["-v"], "data": true, "service": "old-web"});
    export.documents["routes.json"] = json!([{
        "type": "http", "service": "old-web", "domain": "shop.example",
        "tls_cert": pair.chain_pem(), "tls_key": pair.key_pem(),
    }]);

    export.import(&world, "shop").await.unwrap();

    let web = world.release("shop").await["processes"]["web"].take();
    assert_eq!(web["args"], json!(["serve", "-v"]));
    assert_eq!(web["volumes"][0]["path"], "/data");
    let routes = world.api().app_routes("shop").await.unwrap();
    let route = routes.into_iter().find(|route| route.domain == "shop.example").unwrap();
    assert_eq!(route.certificate.unwrap().cert, pair.chain_pem().trim());
}

#[tokio::test]
async fn an_export_passes_the_checks_of_the_single_endpoints() {
    let (world, store) = start().await;
    world.app("other").await;
    let other = world.get("/apps/other").await.field("id");
    let foreign = world.release("other").await["artifacts"][0].take();
    let web = "/release.json/processes/web";
    for (object, member, value, error) in [
        ("/app.json", "meta", json!({"flynn-system-app": "true"}), "cluster-admin"),
        ("/app.json", "strategy", json!("sirenia"), "cluster-admin"),
        (web, "host_network", json!(true), "cluster-admin"),
        (web, "service", json!("controller"), "controller"),
        (web, "args", json!(["x".repeat(300 << 10)]), "at most 256 KiB"),
        ("/release.json", "artifacts", json!([foreign]), "has no image for artifact"),
        ("/formation.json", "processes", json!({"web": 1_000_000}), "must be between"),
        ("/artifacts.json/0/manifest/rootfs/0/layers/0", "id", json!("aa"), "aa.layer is missing"),
        ("/resources.json/0", "dump", json!("other.dump"), "other.dump is missing"),
        ("/resources.json/0", "provider", json!("oracle"), "unknown provider"),
        ("/volumes.json/0/volume", "path", json!("data"), "must be absolute"),
        ("", "maintenance-page.json", json!("x".repeat(65 << 10)), "larger than 64 KiB"),
    ] {
        let mut export = Export::new();
        export.documents.pointer_mut(object).unwrap()[member] = value;
        let refused = export.import(&world, "shop").await.unwrap_err();
        assert!(refused.contains(error), "{object}/{member}: {refused}");
        assert_nothing_is_left(&world, &store, "shop").await;
    }

    let mut export = Export::new();
    let mut huge = export.request("shop");
    huge.apps[0].files[0].1 = 101 << 30;
    assert!(export.send(&world, &huge).await.unwrap_err().contains("at most 100 GiB"));
    assert!(export.import(&world, "other").await.unwrap_err().contains("is in use"));
    let deployer = world.user("dev", "deployer", On::Team("sales")).await;
    let refused = deployer.api().start_import(&export.request("shop"), stream::empty()).await;
    assert!(refused.unwrap_err().to_string().contains("requires the role admin"));

    // The IDs in an export name nothing in this cluster.
    export.documents["app.json"]["id"] = json!(other);
    export.documents["app.json"]["meta"] = json!({"flynn-created-from": "elsewhere"});
    export.documents["app.json"]["team"] = json!("default");
    export.documents["release.json"]["processes"]["job"] =
        json!({"volumes": [{"path": "/shared", "name": "media", "app": other}]});
    export.documents["routes.json"] =
        json!([{"type": "http", "service": "other-web", "domain": "shop.test"}]);
    export.documents["scaling.json"] = json!({"web": {"autoscale": {"min": 3, "max": 1}}});
    export.documents["drains.json"] = json!([{"url": "ftp://logs.test", "format": "logplex"}]);
    export.documents["future.json"] = json!({});
    let done = export.import(&world, "shop").await.unwrap();
    let messages = Vec::from_iter(done.messages.into_iter().map(|it| it.text)).join("\n");
    for text in [
        "job:/shared was another app's shared volume",
        "the metadata key \"flynn-created-from\" of old is not imported",
        "The route shop.test was not added",
        "the scaling policy of web is not imported",
        "the drain ftp://logs.test is not imported",
        "\"future.json\" in the archive is not imported",
    ] {
        assert!(messages.contains(text), "{text}: {messages}");
    }
    assert_eq!(world.get("/apps/shop").await.field("team"), "sales");
    assert!(!world.release("shop").await.to_string().contains(&format!("\"{other}\"")));

    world.put("/teams/sales/quota", r#"{"apps": 2, "memory": 1048576}"#).await.ok();
    let refused = Export::new().import(&world, "stopped").await.unwrap_err();
    assert!(refused.contains("did not start") && refused.contains("quota"), "{refused}");
    assert!(world.state("stopped").await.ends_with(&format!(" postgres={DUMP} jobs=0")));
    let refused = Export::new().import(&world, "second").await.unwrap_err();
    assert!(refused.contains("quota"), "{refused}");
    assert_nothing_is_left(&world, &store, "second").await;
}
