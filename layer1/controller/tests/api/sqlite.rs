//! The SQLite databases that builds have found.

use controller_api::{
    BuildResult, BuildStep, ConsentRequired, NewBuildDeployment, Promotion, Release, Risk,
    VolumesChange,
};
use kit_http::ClientError;
use serde_json::{Value, json};

use crate::support::Server;

const KEPT: [&str; 2] = ["web:/var/lib/sqlite flynn-sqlite", "worker:/var/lib/sqlite flynn-sqlite"];

fn finding(path: Option<&str>) -> Value {
    let volume = path.map(|_| "/var/lib/sqlite");
    json!({"risk": "temporary-sqlite", "evidence": "app.py", "paths": Vec::from_iter(path), "volume": volume})
}

/// Creates the release of a slug. One without a finding is like those of version 0.6.0.
pub(crate) async fn build(
    server: &Server,
    app: &str,
    finding: Option<Value>,
) -> Result<Release, ClientError> {
    let mut meta = json!({"slugbuilder.process_types": "web,worker,release"});
    if let Some(finding) = finding {
        meta["slugbuilder.findings"] = json!([finding]).to_string().into();
    }
    let mut artifacts = Vec::new();
    for meta in [json!({}), meta] {
        let uri = format!("http://blobstore.discoverd/{}", kit_ids::ArtifactId::random());
        let manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
        let body = json!({"type": "flynn", "uri": uri, "meta": meta, "manifest": manifest,
            "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
        artifacts.push(server.post("/artifacts", &body.to_string()).await.field("id"));
    }
    let build = BuildResult {
        runner: artifacts[0].parse().ok(),
        artifact: artifacts[1].parse().ok(),
        meta: [("slugrunner.stack".to_owned(), "heroku-18".to_owned())].into(),
        ..BuildResult::default()
    };
    let step = Some(BuildStep::Create);
    let request = NewBuildDeployment { build, step, ..NewBuildDeployment::default() };
    Ok(server.api().deploy_build(app, &request).await?.release)
}

pub(crate) async fn make_current(server: &Server, release: &Release) {
    let app = release.app_id.as_ref().unwrap();
    let body = json!({"id": release.id}).to_string();
    server.put(&format!("/apps/{app}/release"), &body).await.ok();
}

/// Gives the app a release with a volume, as `flynn volume add` does.
async fn add_volume(server: &Server, release: &Release, path: &str) {
    let mut new = json!(Release { id: None, ..release.clone() });
    new["processes"]["web"]["volumes"] = json!([{ "path": path, "name": "own" }]);
    let created = server.post("/releases", &new.to_string()).await.ok();
    make_current(server, &serde_json::from_value(created).unwrap()).await;
}

fn volumes(release: &Release) -> Vec<String> {
    let shared = release.shared_volumes();
    shared.map(|(name, volume)| format!("{name}:{} {}", volume.path, volume.name)).collect()
}

#[tokio::test]
async fn a_database_gets_a_volume_or_its_build_is_refused() {
    let server = Server::start().await;
    let api = server.api();
    for name in ["shop", "live", "notes", "cache"] {
        server.post("/apps", &json!({ "name": name }).to_string()).await.ok();
    }
    let known = || Some(finding(Some("/app/data/db")));
    let unknown = || Some(finding(None));

    let release = build(&server, "shop", known()).await.unwrap();
    assert_eq!(volumes(&release), KEPT);
    make_current(&server, &release).await;
    assert_eq!(volumes(&build(&server, "shop", known()).await.unwrap()), KEPT);
    let promotion = Promotion { from: "shop".to_owned(), release: String::new() };
    drop(api.promote("live", &promotion).await.unwrap());
    assert_eq!(volumes(&api.app_releases("live").await.unwrap()[0]), KEPT);

    // The volume stays, even if another process type would still mount it.
    let removal =
        |path: &str| VolumesChange { remove: vec![path.to_owned()], ..Default::default() };
    let unmount = removal("/var/lib/sqlite");
    let error = api.change_volumes("shop", "web", &unmount).await.unwrap_err();
    let required = ConsentRequired::from_error(error.api().unwrap()).unwrap();
    assert_eq!(required.risk, Risk::TemporarySqlite);
    let mut unmounted = json!(Release { id: None, ..release.clone() });
    unmounted["processes"]["web"]["volumes"] = json!([]);
    let unmounted = unmounted.to_string();
    assert_eq!(server.post("/releases", &unmounted).await.status, 409);

    // The volume that was added for another path does not hold this database.
    let error = build(&server, "shop", unknown()).await.unwrap_err();
    let refusal = error.api().unwrap();
    assert_eq!(ConsentRequired::from_error(refusal).unwrap().risk, Risk::TemporarySqlite);
    assert!(refusal.message.contains("`flynn -a shop volume add web:/data`"), "{error}");

    // A build that no longer links to the volume needs a server in its place.
    let error = build(&server, "shop", None).await.unwrap_err();
    assert!(error.api().unwrap().message.contains("would start without its data"), "{error}");
    let mut with_server = json!(Release { id: None, ..release.clone() });
    with_server["env"]["DATABASE_URL"] = "postgres://db/shop".into();
    let created = server.post("/releases", &with_server.to_string()).await.ok();
    make_current(&server, &serde_json::from_value(created).unwrap()).await;
    assert_eq!(volumes(&build(&server, "shop", None).await.unwrap()), KEPT);

    add_volume(&server, &build(&server, "notes", None).await.unwrap(), "/app/data").await;
    for finding in [known(), unknown()] {
        assert_eq!(
            volumes(&build(&server, "notes", finding).await.unwrap()),
            ["web:/app/data own", "worker:/app/data own"]
        );
    }

    make_current(&server, &build(&server, "notes", known()).await.unwrap()).await;
    let error = api.change_volumes("notes", "web", &removal("/app/data")).await.unwrap_err();
    assert!(error.api().unwrap().message.contains("web:/app/data keeps"), "{error}");
    with_server["processes"]["web"]["volumes"] = json!([]);
    server.post("/releases", &with_server.to_string()).await.ok();

    for app in ["cache", "shop"] {
        let consent = api.add_consent(app, Risk::TemporarySqlite, "").await.unwrap();
        assert_eq!(consent.author, "cluster key");
    }
    for finding in [known(), unknown()] {
        assert!(volumes(&build(&server, "cache", finding).await.unwrap()).is_empty());
    }
    assert_eq!(volumes(&build(&server, "shop", known()).await.unwrap()), KEPT);
    make_current(&server, &release).await;
    server.post("/releases", &unmounted).await.ok();
}

#[tokio::test]
async fn a_rollback_to_a_slug_without_the_volume_needs_consent() {
    let server = Server::start().await;
    let api = server.api();
    server.post("/apps", r#"{"name": "shop"}"#).await.ok();
    let mut ids = Vec::new();
    let known = || Some(finding(Some("/app/db.sqlite3")));
    let without_sqlite = json!({"risk": "repository-key", "evidence": "settings.py"});
    for finding in [None, Some(without_sqlite), known(), known()] {
        let release = build(&server, "shop", finding).await.unwrap();
        make_current(&server, &release).await;
        ids.push(release.id.unwrap());
    }

    for harmless in &ids[1..3] {
        api.preview_rollback("shop", harmless.as_str()).await.unwrap();
    }
    let error = api.deploy("shop", &ids[0]).await.unwrap_err();
    let refusal = error.api().unwrap();
    assert_eq!(ConsentRequired::from_error(refusal).unwrap().risk, Risk::TemporarySqlite);
    assert!(refusal.message.contains("web:/var/lib/sqlite keeps"), "{error}");

    api.add_consent("shop", Risk::TemporarySqlite, "").await.unwrap();
    api.deploy("shop", &ids[0]).await.unwrap();
}

#[tokio::test]
async fn a_rollback_keeps_a_volume_that_needs_no_links() {
    let server = Server::start().await;
    let api = server.api();
    server.post("/apps", r#"{"name": "shop"}"#).await.ok();
    let without_sqlite = json!({"risk": "repository-key", "evidence": "settings.py"});
    let mut in_storage = finding(Some("/rails/storage/a.sqlite3"));
    in_storage["volume"] = "/rails/storage".into();
    let earlier = build(&server, "shop", Some(without_sqlite)).await.unwrap();
    make_current(&server, &earlier).await;
    let current = build(&server, "shop", Some(in_storage)).await.unwrap();
    make_current(&server, &current).await;

    let deployment = api.deploy("shop", &earlier.id.unwrap()).await.unwrap();
    let path = format!("/releases/{}", deployment.new_release.unwrap());
    let release = server.get(&path).await.ok();
    assert_eq!(release["processes"]["web"]["volumes"][0]["path"], "/rails/storage");
}

#[tokio::test]
async fn an_app_whose_build_has_only_warned_is_unsafe() {
    let server = Server::start().await;
    let api = server.api();
    for name in ["warned", "quiet", "fixed", "accepted"] {
        let app = server.post("/apps", &json!({ "name": name }).to_string()).await.field("id");
        let release = build(&server, name, None).await.unwrap();
        make_current(&server, &release).await;
        let id = release.id.as_ref().unwrap();
        let end = if name == "quiet" { "" } else { "deployment and restart loses its data." };
        let insert = format!(
            "WITH build AS (INSERT INTO builds \
               (app_id, key_app_id, number, state, kind, source, requester, release_id, finished_at) \
               VALUES ('{app}', '{app}', 1, 'succeeded', 'push', '', '{{}}', '{id}', now()) RETURNING id) \
             INSERT INTO build_output SELECT id, piece.* FROM build, \
               (VALUES (1, 'This app uses SQLite (see app.py) without a volume, so each '), (2, '{end}')) AS piece"
        );
        server.sql(&insert).await;
        if name == "fixed" {
            add_volume(&server, &release, "/data").await;
        }
    }
    api.add_consent("accepted", Risk::TemporarySqlite, "").await.unwrap();

    let listed = api.unsafe_apps().await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|found| found.app.as_str())), ["warned"]);
}
