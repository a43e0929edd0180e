//! Shared volumes: their commands, and what the controller gives to jobs.

use std::sync::{Arc, Mutex};

use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::{ClaimedVolumes, Volume, VolumeClaim};
use fixture::{On, eventually};
use futures_util::future::join_all;
use kit_http::{ApiError, ClientError};
use serde_json::{Value, json};

use crate::demo::{Demo, release, text};

/// Lets the host create volumes of up to 1 GB, and returns their IDs.
fn serve_volumes(demo: &Demo) -> Arc<Mutex<Vec<String>>> {
    let created = Arc::new(Mutex::new(Vec::new()));
    let known = created.clone();
    let create = async move |Json(info): Json<Value>| {
        let mut known = known.lock().unwrap();
        if info["size"].as_u64() > Some(1 << 30) {
            return Err(ApiError::conflict("the disk is too small"));
        }
        if known.contains(&text(&info["id"])) {
            return Err(ApiError::object_exists("the volume exists"));
        }
        known.push(text(&info["id"]));
        Ok(Json(info))
    };
    demo.host.extend(Router::new().route("/storage/providers/default/volumes", post(create)));
    created
}

/// The scheduler's request for a job of an app's current release.
async fn claim(
    demo: &Demo,
    app: &str,
    kind: &str,
    host: &str,
) -> Result<ClaimedVolumes, ClientError> {
    let release = text(&demo.release(app).await["id"]).parse().unwrap();
    let claim = VolumeClaim { release, process_type: kind.to_owned(), host: host.parse().unwrap() };
    demo.api().claim_volumes(app, &claim).await
}

/// The volumes of a one-off job of the app.
async fn one_off(demo: &Demo, app: &str) -> Value {
    demo.succeeds(&format!("-a {app} run -d true")).await;
    demo.host.jobs().pop().unwrap()["config"]["volumes"].take()
}

/// The apps `demo` and `other` in one group. `demo` declares the volume `media`.
async fn in_group() -> Demo {
    let demo = Demo::start().await;
    demo.app_with("other", release(), json!({})).await;
    demo.post("/groups", r#"{"name":"shop"}"#).await.ok();
    for app in ["demo", "other"] {
        let body = json!({"group": "shop", "names": [app]}).to_string();
        demo.put(&format!("/apps/{app}/group"), &body).await.ok();
    }
    demo.succeeds("-a demo volume add --name media web:/media").await;
    demo
}

#[tokio::test]
async fn concurrent_jobs_get_one_volume_and_its_host() {
    let demo = in_group().await;
    let created = serve_volumes(&demo);
    demo.succeeds("-a other volume add --name media --from demo --read-only web:/in").await;
    let claims =
        ["demo", "other"].repeat(4).into_iter().map(|app| claim(&demo, app, "web", "host0"));
    let (claims, job) = tokio::join!(join_all(claims), one_off(&demo, "other"));
    let [id] = &created.lock().unwrap().clone()[..] else { panic!("{created:?}") };
    for claimed in claims {
        assert!(claimed.unwrap().volumes.values().map(|it| it.as_str()).eq([id.as_str()]));
    }
    let binding = json!({"target": "/in", "volume": id, "writeable": false, "delete_on_stop": false, "shared": true});
    assert_eq!(job, json!([binding]));

    // A later volume of the group follows the first, whatever the scheduler proposes.
    demo.succeeds("-a other volume add --name cache worker:/cache").await;
    assert_eq!(claim(&demo, "other", "worker", "host7").await.unwrap().host.as_str(), "host0");
    let listed = demo.succeeds("-a other volume").await;
    assert_eq!(listed.rows()[1], format!("{id} web /in - host0 - demo/media:ro"));

    // The controller was killed after the host had created the volume.
    demo.sql("UPDATE volumes SET state = 'pending'").await;
    assert_eq!(one_off(&demo, "demo").await[0]["volume"], *id);
    assert_eq!(created.lock().unwrap().len(), 2);
    demo.sql("UPDATE volumes SET host_id = 'lost', state = 'created'").await;
    demo.fails("-a demo run -d true", "are on host lost, which is unavailable").await;
}

#[tokio::test]
async fn all_jobs_that_are_given_a_path_get_one_volume() {
    let demo = Demo::start().await;
    serve_volumes(&demo);
    demo.succeeds("-a demo volume add web:/data").await;
    demo.succeeds("-a demo volume add worker:/data").await;
    let id = text(&one_off(&demo, "demo").await[0]["volume"]);
    let claimed = async |kind| {
        claim(&demo, "demo", kind, "host7").await.unwrap().volumes["/data"].to_string()
    };
    assert_eq!([claimed("web").await, claimed("worker").await], [id.as_str(); 2]);

    demo.succeeds("-a demo volume remove web:/data").await;
    demo.fails("-a demo volume remove -y web:/data", "at worker:/data").await;
    let removed = demo.succeeds("-a demo volume remove -y worker:/data").await;
    assert!(removed.err.contains("flynn -a demo volume restore web:/data"), "{removed:?}");
    demo.succeeds("-a demo volume restore web:/data").await;
    assert_eq!(claimed("web").await, id);

    let unnamed = demo.current().await;
    demo.succeeds("-a demo volume add --name files web:/data").await;
    assert_eq!(claimed("web").await, id);
    demo.succeeds(&format!("-a demo release rollback -y {unnamed}")).await;
    assert_eq!(claimed("web").await, id);
}

#[tokio::test]
async fn a_second_job_needs_a_choice_that_keeps_the_files() {
    let mut first = release();
    first["processes"]["web"]["volumes"] = json!([{"path": "/data"}, {"path": "/app"}]);
    let demo = Demo::with(first, json!({"web": 1})).await;
    let id = demo.record_volume("demo", 1, "/data").await;
    demo.fails("-a demo scale web=2", "`flynn -a demo volume add web:/data`").await;
    assert_eq!(one_off(&demo, "demo").await, Value::Null);
    assert_eq!(demo.host.jobs()[0]["config"]["read_only_paths"], json!(["/app", "/data"]));

    demo.succeeds("-a demo volume add web:/data").await;
    demo.fails("-a demo scale web=2", "`flynn -a demo volume add --per-job web:/app`").await;
    demo.succeeds("-a demo volume add --per-job web:/app").await;
    demo.succeeds("-a demo scale web=2").await;
    assert_eq!(one_off(&demo, "demo").await[0]["volume"], id);
    assert_eq!(demo.host.jobs()[1]["config"].get("read_only_paths"), None);
}

#[tokio::test]
async fn commands_still_write_to_the_paths_of_volumes_from_before_the_update() {
    let mut first = release();
    first["processes"]["web"]["volumes"] = json!([{"path": "/data"}]);
    let demo = Demo::with(first, json!({"web": 1})).await;
    let migration = include_str!("../../../layer1/controller/migrations/V78__temporary_paths.sql");
    demo.sql(migration.split_once("\n\n").unwrap().1).await;
    assert_eq!(one_off(&demo, "demo").await, Value::Null);
    assert_eq!(demo.host.jobs()[0]["config"].get("read_only_paths"), None);

    demo.succeeds("-a demo cron add @yearly worker").await;
    let [listed] = &demo.api().unsafe_apps().await.unwrap()[..] else { panic!("not one app") };
    assert!(listed.fix.contains("`flynn -a demo volume add web:/data`"), "{listed:?}");
    demo.succeeds("-a demo volume add --per-job web:/data").await;
    assert!(demo.api().unsafe_apps().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_schedule_creates_the_volume_of_its_process_type() {
    let demo = in_group().await;
    let created = serve_volumes(&demo);
    demo.succeeds("-a demo volume add --name reports worker:/media").await;
    let schedule = demo.json("-a demo cron --json add @yearly worker").await;
    demo.succeeds(&format!("-a demo cron run -d {}", text(&schedule["id"]))).await;
    eventually("the job is sent", async || !demo.host.jobs().is_empty()).await;
    let [volume] = &demo.api().app_volumes("demo").await.unwrap()[..] else {
        panic!("{created:?}")
    };
    assert_eq!(volume.name, "reports");
    assert_eq!(demo.host.jobs()[0]["config"]["volumes"][0]["volume"], json!(volume.id));
}

#[tokio::test]
async fn an_imported_volume_is_shared_again() {
    let demo = in_group().await;
    let missing = async || ApiError::object_not_found("no such volume");
    let files = get(missing).put(async |_: String| "{}");
    demo.host.extend(Router::new().route("/storage/volumes/{id}/files", files));
    let release = demo.current().await.parse().ok();
    let saved = Volume { name: "media".to_owned(), release, ..Volume::default() };
    let upload = async || demo.api().upload_volume("demo", &saved, |it| it.body("files")).await;
    let imported = upload().await.unwrap();
    assert_eq!(one_off(&demo, "demo").await[0]["volume"], json!(imported.id));
    assert!(upload().await.unwrap_err().to_string().contains("already has a volume media"));
}

#[tokio::test]
async fn a_refused_volume_can_be_created_with_another_size() {
    let demo = Demo::start().await;
    let created = serve_volumes(&demo);
    demo.succeeds("-a demo volume add --name data --size 2GB web:/data").await;
    demo.fails("-a demo run -d true", "the volume data on host0: the disk is too small").await;
    demo.succeeds("-a demo volume resize --size 1GB data").await;
    let job = one_off(&demo, "demo").await;
    assert_eq!(job[0]["volume"], created.lock().unwrap()[0]);
}

#[tokio::test]
async fn an_existing_volume_becomes_shared_with_its_data() {
    let mut first = release();
    first["processes"]["web"]["volumes"] = json!([{"path": "/data"}]);
    let demo = Demo::with(first, json!({})).await;
    let id = demo.record_volume("demo", 1, "/data").await;
    demo.fails("-a demo volume add worker:/data", "it would lack the files of web:/data").await;
    let output = demo.succeeds("-a demo cron add @yearly true").await;
    assert!(output.err.contains("flynn volume add web:/data"), "{output:?}");
    let output = demo.succeeds("-a demo volume add --name data web:/data").await;
    assert!(output.err.contains("The volume keeps its files."), "{output:?}");
    demo.succeeds("-a demo volume add --name data worker:/data").await;
    let claimed = async |kind| {
        claim(&demo, "demo", kind, "host7").await.unwrap().volumes["/data"].to_string()
    };
    assert_eq!([claimed("web").await, claimed("worker").await], [id.as_str(); 2]);

    // A request that omits the name keeps the shared volume.
    let mut edited = demo.release("demo").await;
    edited["id"].take();
    edited["processes"]["worker"]["volumes"] = json!([{"path": "/data"}]);
    let posted = demo.post("/releases", &edited.to_string()).await.ok();
    assert_eq!(
        posted["processes"]["worker"]["volumes"],
        json!([{"path": "/data", "name": "data"}])
    );

    demo.put("/apps/demo/release", &json!({"id": demo.first}).to_string()).await.ok();
    assert_eq!(claimed("web").await, id, "a release without the name gets the same data");
    demo.fails("-a demo volume remove -y data", "demo mounts the shared volume data at web:/data")
        .await;
}

#[tokio::test]
async fn a_restored_shared_volume_does_not_replace_the_volume_at_its_former_path() {
    let demo = Demo::start().await;
    demo.record_volume("demo", 1, "/data").await;
    for words in
        ["add --name old web:/data", "remove web:/data", "remove -y old", "add --per-job web:/data"]
    {
        demo.succeeds(&format!("-a demo volume {words}")).await;
    }
    demo.record_volume("demo", 2, "/data").await;
    demo.succeeds("-a demo volume restore old").await;
    assert!(claim(&demo, "demo", "web", "host0").await.unwrap().volumes.is_empty());
}

#[tokio::test]
async fn no_shared_volume_hides_data_or_needs_two_hosts() {
    let mut first = release();
    first["processes"]["web"]["volumes"] = json!([{"path": "/a"}, {"path": "/b"}, {"path": "/c"}]);
    let demo = Demo::with(first, json!({})).await;
    for (number, path) in [(1, "/a"), (2, "/b"), (3, "/c"), (4, "/c")] {
        demo.record_volume("demo", number, path).await;
    }
    demo.fails("-a demo volume add --name c web:/c", "2 jobs have had their own volumes").await;
    demo.succeeds("-a demo volume add --name a web:/a").await;
    demo.fails("-a demo volume add --name a web:/b", "would hide the files of the volume web:/b")
        .await;
    demo.sql("UPDATE volumes SET host_id = 'host1' WHERE path = '/b'").await;
    demo.fails("-a demo volume add --name b web:/b", "a is on host0 and b is on host1").await;
    demo.fails("-a demo volume add --name a/b web:/d", "invalid volume name").await;
}

#[tokio::test]
async fn a_volume_stays_while_any_app_mounts_it() {
    let demo = in_group().await;
    serve_volumes(&demo);
    demo.fails("-a other volume add --name mdia --from demo web:/in", "has no shared volume mdia")
        .await;
    demo.succeeds("-a other volume add --name media --from demo web:/in").await;
    let id = one_off(&demo, "other").await[0]["volume"].take();
    demo.succeeds("-a demo volume remove web:/media").await;
    for words in
        ["demo volume remove -y media", "demo delete -y", "demo group leave", "other group leave"]
    {
        demo.fails(&format!("-a {words}"), "other mounts the shared volume media at web:/in").await;
    }
    demo.succeeds("-a other volume remove web:/in").await;
    demo.succeeds("-a demo volume remove -y media").await;
    demo.succeeds("-a demo volume restore media").await;
    demo.succeeds("-a demo delete -y").await;
    demo.succeeds("-a other volume restore --from demo media").await;
    demo.succeeds("-a other volume add --name media web:/media").await;
    assert_eq!(one_off(&demo, "other").await[0]["volume"], id);
}

#[tokio::test]
async fn a_process_type_that_returns_mounts_its_shared_volume_again() {
    let demo = in_group().await;
    serve_volumes(&demo);
    one_off(&demo, "demo").await;
    let mut next = demo.release("demo").await;
    (next["id"], next["processes"]) = (Value::Null, json!({"worker": {}}));
    let without = demo.post("/releases", &next.to_string()).await.field("id");
    demo.put("/apps/demo/release", &json!({"id": without}).to_string()).await.ok();
    next["processes"]["web"] = json!({});
    let returned = demo.post("/releases", &next.to_string()).await.ok();
    assert_eq!(
        returned["processes"]["web"]["volumes"],
        json!([{"path": "/media", "name": "media"}])
    );
}

#[tokio::test]
async fn mounting_the_volume_of_another_app_needs_its_group_and_a_role() {
    let mut demo = in_group().await;
    serve_volumes(&demo);
    demo.app_with("outside", release(), json!({})).await;
    let mount = "volume add --name media --from demo";
    demo.fails(&format!("-a outside {mount} web:/in"), "only apps in the same group").await;
    demo.succeeds(&format!("-a other {mount} web:/in")).await;
    let writable = text(&demo.release("other").await["id"]);
    demo.succeeds(&format!("-a other {mount} --read-only web:/in")).await;

    demo.log_in("deployer", On::App("other")).await;
    demo.succeeds("-a other env set A=1").await;
    assert_eq!(one_off(&demo, "other").await[0]["writeable"], false);
    for words in [
        format!("{mount} web:/in"),
        format!("run -d -r {writable} true"),
        format!("release rollback -y {writable}"),
        format!("scale -r {writable} web=1"),
    ] {
        demo.fails(
            &format!("-a other {words}"),
            "requires the role deployer on the app that owns it",
        )
        .await;
    }
}

#[tokio::test]
async fn no_endpoint_runs_a_former_release_with_another_apps_volume() {
    let demo = in_group().await;
    serve_volumes(&demo);
    demo.succeeds("-a other volume add --name media --from demo web:/in").await;
    let old = demo.release("other").await;
    let (id, artifact) = (text(&old["id"]), old["artifacts"].as_array().unwrap().last().unwrap());
    demo.succeeds("-a other volume remove -y web:/in").await;
    let base = demo.release("other").await["id"].clone();
    let deployer = demo.user("mounter", "deployer", On::App("other")).await;
    let build = json!({"build": {"artifact": artifact}, "release": id, "base": base});
    let mut keep = build.clone();
    keep["step"] = "keep".into();
    for (method, path, body) in [
        ("POST", "deploy-build".to_owned(), keep),
        ("POST", "deploy-build".to_owned(), build),
        ("POST", "deploy".to_owned(), json!({"id": id})),
        ("PUT", "release".to_owned(), json!({"id": id})),
        ("PUT", format!("formations/{id}"), json!({"processes": {"web": 1}})),
        ("POST", "runs".to_owned(), json!({"release": id, "retries": 1})),
    ] {
        let path = format!("/apps/other/{path}");
        let response = deployer.send(method.parse().unwrap(), &path, &body.to_string()).await;
        assert_eq!(response.status, 403, "{path}: {response:?}");
    }
    // A worker would start its attempts, without the rights of the admin.
    let run =
        demo.post("/apps/other/runs", &json!({"release": id, "retries": 1}).to_string()).await;
    assert!(run.status == 400 && run.body.contains("more access to the volume media"), "{run:?}");
    assert_eq!(demo.release("other").await["id"], base);
}
