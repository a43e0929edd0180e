//! `flynn export` and `flynn import`: volumes that cannot be read, and JSON members of newer controllers.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

use axum::routing::get;
use serde_json::{Value, json};

use crate::answers::{A, D, F, Q, R, R2};
use crate::controller::Controller;
use crate::invocation::TestUser;

/// App `demo` without code, whose objects have a member that the client does not know.
async fn app() -> Controller {
    let controller = Controller::start().await;
    let app = json!({ "id": A, "name": "demo", "future": 1 }).to_string();
    let release = json!({ "id": R, "app_id": A, "processes": { "web": { "future": 2 } } });
    let route = json!({ "type": "http", "service": "demo-web", "domain": "x.test", "future": 3 });
    let deployed = json!({ "id": D, "status": "complete", "finished_at": "2026-11-21T04:27:14Z" });
    controller
        .answer("GET /apps/demo", &app)
        .answer("GET /apps/demo/release", &release.to_string())
        .answer("GET /apps/demo/routes", &json!([route]).to_string())
        .answer("POST /apps", &json!({ "id": Q, "name": "copy" }).to_string())
        .answer("POST /releases", &json!({ "id": R2 }).to_string())
        .answer("POST /apps/copy/deploy", &deployed.to_string())
        .answer("POST /apps/copy/routes", &route.to_string());
    controller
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
    let mut files = encoder.finish().unwrap();
    let half = files[..files.len() / 2].to_vec();
    files.extend(warnings.finish());
    // The scripted controller serves only text, so it redirects to this server.
    let host = axum::Router::new().route("/whole", get(files.clone())).route("/half", get(half));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    #[expect(clippy::disallowed_methods, reason = "ends with the test's runtime")]
    tokio::spawn(async move { axum::serve(listener, host).await });

    let controller = app().await;
    let volumes = [(D, "/down"), (F, "/half"), (Q, "/whole")]
        .map(|(id, path)| json!({ "id": id, "job_type": "web", "path": path }));
    let request = |id: &str| format!("GET /apps/demo/volumes/{id}/files");
    controller
        .answer("GET /apps/demo/volumes/persistent", &json!(volumes).to_string())
        .answer_status(&request(D), 409, r#"{"code":"conflict","message":"host1 is down"}"#)
        .answer_headers(&request(F), 307, &[("location", &format!("{url}/half"))], "")
        .answer_headers(&request(Q), 307, &[("location", &format!("{url}/whole"))], "");
    let user = TestUser::with(&controller);

    let output = user.flynn("-a demo export -f e.tar").await;
    assert_eq!(output.status, 1, "{output:?}");
    for message in [
        "volume web:/down of app demo is not in the export: conflict: host1 is down",
        "volume web:/half of app demo is not in the export: the downloaded archive is truncated",
        "warning: volume web:/whole of app demo: \"log\" changed",
        "hint: use --no-volumes",
    ] {
        assert!(output.err.contains(message), "{output:?}");
    }
    let mut saved = entries(&user);
    saved.retain(|name, _| name.ends_with(".tgz"));
    assert_eq!(saved, BTreeMap::from([(format!("demo/volume-{Q}.tgz"), files)]));

    let output = user.flynn("import -f e.tar -n copy").await;
    assert!(
        output.status == 1 && output.err.contains("web:/down of app demo is not in the export"),
        "{output:?}"
    );
    assert!(!controller.changes().iter().any(|request| request.contains("/deploy")));
    let output = user.flynn("import -f e.tar -n copy --no-volumes").await;
    assert_eq!(output.status, 0, "{output:?}");
}

#[tokio::test]
async fn schedules_that_commands_added_are_exported_and_imported() {
    let controller = app().await;
    let added = json!({"schedule": "@daily", "command": "a", "retries": 2, "paused": false});
    let listed =
        json!([added, {"schedule": "@daily", "command": "b", "from_app_json": true}]).to_string();
    controller
        .answer("GET /apps/demo/schedules", &listed)
        .answer("GET /apps/copy/schedules", &listed)
        .answer("POST /apps/copy/schedules", "{}");
    let user = TestUser::with(&controller);
    TestUser::check(&user.flynn("-a demo export --no-volumes -f e.tar").await, 0, &[]);
    let output = user.flynn("import -f e.tar -n copy").await;
    assert!(
        output.err.contains("warning: copy now runs the exported app's schedules"),
        "{output:?}"
    );
    let changes = controller.changes();
    let created = changes.iter().filter_map(|it| it.strip_prefix("POST /apps/copy/schedules "));
    let created: Vec<Value> = created.map(|body| serde_json::from_str(body).unwrap()).collect();
    assert_eq!(created, [added]);
}

#[tokio::test]
async fn unknown_json_members_survive_export_and_import() {
    let controller = app().await;
    let user = TestUser::with(&controller);
    TestUser::check(&user.flynn("-a demo export --no-volumes -f e.tar").await, 0, &[]);
    let output = user.flynn("import -r -f e.tar -n copy").await;
    TestUser::check(&output, 0, &["1| Imported copy (added 2 routes, provisioned 0 resources)"]);
    let changes = controller.changes();
    let body = |request: &str| -> Value {
        let body = changes.iter().find_map(|change| change.strip_prefix(request));
        serde_json::from_str(body.unwrap()).unwrap()
    };
    assert_eq!(body("POST /apps "), json!({ "name": "copy", "future": 1 }));
    assert_eq!(
        body("POST /releases "),
        json!({ "app_id": Q, "processes": { "web": { "future": 2 } } })
    );
    let route = body("POST /apps/copy/routes ");
    assert_eq!((&route["service"], &route["future"]), (&json!("copy-web"), &json!(3)));
}
