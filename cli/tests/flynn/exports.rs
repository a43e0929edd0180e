//! `flynn export` and `flynn import`: volumes that cannot be read, and JSON members of newer controllers.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex};

use axum::extract::Path;
use axum::routing::get;
use fixture::FakeBuilder;
use host_api::CopyPart;
use kit_http::Query;
use serde_json::json;

use crate::demo::{Demo, text};
use crate::invocation::TestUser;

/// The app has no code.
async fn start() -> Demo {
    Demo::with(json!({"artifacts": [], "processes": {"web": {}}}), json!({})).await
}

/// The entries of the user's `e.tar`.
fn entries(user: &TestUser) -> BTreeMap<String, Vec<u8>> {
    let file = std::fs::File::open(user.home.path().join("e.tar")).expect("an archive");
    let mut entries = BTreeMap::new();
    for entry in tar::Archive::new(file).entries().expect("a tar archive") {
        let (mut entry, mut content) = (entry.expect("an entry"), Vec::new());
        entry.read_to_end(&mut content).expect("a readable entry");
        entries.insert(String::from_utf8_lossy(&entry.path_bytes()).into_owned(), content);
    }
    entries
}

#[tokio::test]
async fn unreadable_and_truncated_volumes_fail_the_export_and_its_import() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"the files of a volume").unwrap();
    let mut warnings = host_api::WarningWriter::default();
    warnings.add("\"log\" changed", false);
    warnings.add(&format!("\"db\" {}", host_api::CHANGED_DURING_COPY), true);
    let mut files = encoder.finish().unwrap();
    let half = files[..files.len() / 2].to_vec();
    files.extend(warnings.finish());
    // The scripted controller serves only text, so it redirects to this server.
    let host = axum::Router::new().route("/whole", get(files.clone())).route("/half", get(half));
    let demo = start().await;
    let url = format!("http://{}", fixture::serve(&demo.tasks, host).await);
    let down = demo.record_volume("demo", 1, "/down").await;
    demo.sql(&format!("UPDATE volumes SET host_id = 'host1' WHERE id = '{down}'")).await;
    let mut id = String::new();
    for (number, path) in [(2, "/half"), (3, "/whole")] {
        id = demo.record_volume("demo", number, path).await;
        let call = format!("GET /apps/demo/volumes/{id}/files");
        demo.proxy.answer_headers(&call, 307, &[("location", &format!("{url}{path}"))], "");
    }
    let user = &demo.user;

    let output = user.flynn("-a demo export -f e.tar").await;
    assert_eq!(output.status, 1, "{output:?}");
    for message in [
        "volume web:/down of app demo is not in the export: host host1 is unavailable",
        "volume web:/half of app demo is not in the export: the downloaded archive is truncated",
        "warning: volume web:/whole of app demo: \"log\" changed",
        "volume web:/whole of app demo changed while it was read, so its copy may be corrupt",
        "hint: use --no-volumes",
    ] {
        assert!(output.err.contains(message), "{output:?}");
    }
    let mut saved = entries(user);
    saved.retain(|name, _| name.ends_with(".tgz"));
    assert_eq!(saved, BTreeMap::from([(format!("demo/volume-{id}.tgz"), files)]));

    let output = user.flynn("import -f e.tar -n copy").await;
    assert!(
        output.status == 1 && output.err.contains("web:/down of app demo is not in the export"),
        "{output:?}"
    );
    assert!(output.err.contains("use --no-volumes"), "{output:?}");
    assert_eq!(demo.get("/apps/copy").await.status, 404);
    let output = user.flynn("import -f e.tar -n copy --no-volumes").await;
    assert_eq!(output.status, 0, "{output:?}");
}

#[tokio::test]
async fn schedules_that_commands_added_are_exported_and_imported() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo cron add @yearly added --retries 2").await;
    demo.succeeds("-a demo cron add @yearly declared").await;
    demo.sql("UPDATE schedules SET from_app_json = true WHERE settings ->> 'retries' = '0'").await;
    demo.check("-a demo export --no-volumes -f e.tar", 0, &[]).await;
    let output = demo.succeeds("import -f e.tar -n copy").await;
    assert!(
        output.err.contains("warning: copy now runs the exported app's schedules"),
        "{output:?}"
    );
    let jobs = demo.api().jobs("copy").await.unwrap();
    assert!(jobs.iter().any(|job| job.state == Some(controller_api::JobState::Up)), "{jobs:?}");
    let copies = demo.get("/apps/copy/schedules").await.ok();
    assert!(
        copies[0]["command"] == "added" && copies[0]["retries"] == 2 && copies[1].is_null(),
        "{copies}"
    );
}

#[tokio::test]
async fn settings_are_imported_or_named() {
    let demo = Demo::start().await;
    // The fake host delivers nothing.
    demo.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    demo.sql(r#"UPDATE apps SET meta = meta || '{"flynn-created-from": "Heroku"}'"#).await;
    for words in [
        "drain add syslog://127.0.0.1:514",
        "drain add https://127.0.0.1/secret-path",
        "scale web=0,disk=ssd",
        "route add custom.test",
        "export --no-volumes -f e.tar",
    ] {
        demo.succeeds(&format!("-a demo {words}")).await;
    }
    let output = demo.succeeds("import -q -f e.tar -n copy").await;
    for text in [
        "copy sends its log to syslog://127.0.0.1:514",
        "the drain https://127.0.0.1/*** is not imported",
        "the host tags of copy are not imported",
        "the route custom.test is not imported without -r",
    ] {
        assert!(output.err.contains(text), "{text}: {output:?}");
    }
    assert!(!String::from_utf8_lossy(&entries(&demo.user)["demo/app.json"]).contains("Heroku"));
    let drains = demo.api().drains(Some("copy")).await.unwrap();
    assert_eq!(Vec::from_iter(drains.iter().map(|it| &it.url)), ["syslog://127.0.0.1:514"]);
}

#[tokio::test]
async fn a_statement_of_a_dump_that_fails_has_its_own_exit_status() {
    let demo = Demo::start().await;
    FakeBuilder::start(&demo).await;
    let mut archive = tar::Builder::new(Vec::new());
    for (name, text) in [("app.json", "{}"), ("release.json", "{}"), ("postgres.dump", "SQL")] {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, format!("old/{name}"), text.as_bytes()).unwrap();
    }
    std::fs::write(demo.user.home.path().join("e.tar"), archive.into_inner().unwrap()).unwrap();
    let refusal = kit_http::ApiError::validation_plain("syntax error");
    let refusal = refusal.with_reason(controller_api::REASON_STATEMENT_FAILED);
    demo.provider("postgres").fail_next(fixture::Call::Restore, refusal);
    let output = demo.flynn("import -f e.tar -n copy").await;
    assert!(output.status == 3 && output.err.contains("syntax error"), "{output:?}");
    assert_eq!(demo.get("/apps/copy").await.status, 404);
}

#[tokio::test]
async fn an_app_that_lacks_a_write_only_variable_gets_its_settings_before_it_starts() {
    let demo = Demo::running().await;
    for words in [
        "env set --write-only SECRET=hidden",
        "cron add @yearly invoices",
        "scale web --min 1 --max 3 --target-cpu 80",
        "route add free.test",
        "route add taken.test",
        "export --no-volumes -f e.tar",
        "route remove free.test",
    ] {
        demo.succeeds(&format!("-a demo {words}")).await;
    }
    demo.scheduler.set_rule(|release| match release.env.contains_key("SECRET") {
        true => fixture::JobBehaviour::Work,
        false => fixture::JobBehaviour::Crash,
    });
    let output = demo.flynn("import -r -f e.tar -n copy").await;
    assert_eq!(output.status, 1, "{output:?}");
    for text in ["did not start: set SECRET with", "route taken.test was not added: "] {
        assert!(output.err.contains(text), "{output:?}");
    }
    assert_eq!(output.err.matches("was not added").count(), 1, "{output:?}");
    demo.succeeds("-a copy env set --write-only SECRET=hidden").await;
    let api = demo.api();
    assert_eq!(api.schedules("copy").await.unwrap().len(), 1);
    assert_eq!(api.scaling("copy").await.unwrap().processes[0].count, 1);
    assert!(api.app_routes("copy").await.unwrap().iter().any(|it| it.domain == "free.test"));
}

/// The exported objects are scripted as a newer controller returns them.
#[tokio::test]
async fn unknown_json_members_are_exported_and_do_not_fail_an_import() {
    let demo = start().await;
    let (mut app, mut release) = (demo.get("/apps/demo").await.ok(), demo.release("demo").await);
    (app["future"], release["processes"]["web"]["future"]) = (json!(1), json!(2));
    let route = json!({"type": "http", "service": "demo-web", "domain": "x.test", "drain_backends": true, "future": 3});
    let default = demo.get("/apps/demo/routes").await.ok()[0].take();
    demo.proxy
        .answer("GET /apps/demo", &app.to_string())
        .answer("GET /apps/demo/release", &release.to_string())
        .answer("GET /apps/demo/routes", &json!([default, route]).to_string());
    demo.check("-a demo export --no-volumes -f e.tar", 0, &[]).await;
    let imported = "1| Imported copy (added 2 routes, provisioned 0 resources)";
    demo.check("import -q -r -f e.tar -n copy", 0, &[imported]).await;
    let saved = entries(&demo.user);
    for name in ["app", "release", "routes"] {
        let json = String::from_utf8_lossy(&saved[&format!("demo/{name}.json")]);
        assert!(json.contains("\"future\""), "{json}");
    }
    assert_eq!(text(&demo.get("/apps/copy/routes").await.ok()[0]["service"]), "copy-web");
}

#[tokio::test]
async fn the_volumes_of_an_app_share_a_snapshot_that_includes_no_other_app() {
    let demo = start().await;
    demo.app_with("shop", crate::demo::release(), json!({})).await;
    let foreign = demo.record_volume("shop", 1, "/data").await;
    let first = demo.record_volume("demo", 2, "/a").await;
    let second = demo.record_volume("demo", 3, "/b").await;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    let files = move |Query(part): Query<CopyPart>| {
        seen.lock().unwrap().push(part);
        let mut trailer = host_api::WarningWriter::default();
        trailer.set_snapshot(host_api::SnapshotReport { pause_ms: 310, bytes: 5 << 20 });
        let empty = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::future::ready([empty.finish().unwrap(), trailer.finish()].concat())
    };
    demo.host.extend(axum::Router::new().route("/storage/volumes/{id}/files", get(files)));

    let output = demo.succeeds("-a demo export -f e.tar").await;
    let report = "The snapshot paused demo for 0.31 s and used 10MB";
    assert_eq!(output.err.matches(report).count(), 1, "{output:?}");
    let volumes = format!("{first},{foreign},{second}");
    let part = CopyPart { snapshot: "name".to_owned(), volumes, ..CopyPart::default() };
    demo.api().download_volume_part("demo", &first, &part).await.unwrap();
    assert_eq!(demo.succeeds("-a demo export -q -f e.tar").await.err, "");
    let parts = requests.lock().unwrap();
    assert!(parts[0].members().count() == 2 && !parts[1].is_first(), "{parts:?}");
    assert_eq!(parts[0].snapshot, parts[1].snapshot);
    assert_eq!(parts[2].volumes, format!("{first},{second}"));
}

#[tokio::test]
async fn an_import_with_the_original_password_in_a_file_is_not_started() {
    let demo = Demo::running().await;
    FakeBuilder::start(&demo).await;
    demo.record_volume("demo", 1, "/data").await;
    for words in ["resource add redis", "volume add web:/data", "cron add @yearly purge"] {
        demo.succeeds(&format!("-a demo {words}")).await;
    }
    let password = demo.provider("redis").databases().remove(0).password;
    let mut files =
        tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    let mut header = tar::Header::new_gnu();
    header.set_size(password.len() as u64);
    files.append_data(&mut header, "etc/app.ini", password.as_bytes()).unwrap();
    let files = files.into_inner().unwrap().finish().unwrap();
    let import = async |Path((_, id)): Path<(String, String)>, _: axum::body::Bytes| {
        axum::Json(host_api::VolumeInfo { id, ..Default::default() })
    };
    demo.host
        .extend(axum::Router::new().route("/storage/volumes/{id}/files", get(files).put(import)));
    demo.succeeds("-a demo export -f e.tar").await;

    let output = demo.succeeds("import -f e.tar -n copy").await;
    for part in [
        r#"warning: the file "etc/app.ini" in volume web:/data of app demo contains the password"#,
        "warning: copy is not started",
        "start it with `flynn -a copy scale web=",
    ] {
        assert!(output.err.contains(part), "{output:?}");
    }
    assert!(!output.err.contains(&password));
    assert!(demo.api().jobs("copy").await.unwrap().is_empty());
    assert!(demo.api().schedules("copy").await.unwrap()[0].settings.paused);
    let release = demo.api().app_release("copy").await.unwrap().id;
    demo.succeeds("promote demo copy").await;
    assert_ne!(demo.api().app_release("copy").await.unwrap().id, release);
    assert!(demo.api().jobs("copy").await.unwrap().is_empty());
    demo.succeeds("-a copy scale web=1").await;

    demo.succeeds("import -f e.tar -n empty --no-volumes").await;
    assert!(!demo.api().jobs("empty").await.unwrap().is_empty());
}
