//! Files, settings that override the image, and what `app.json` declares.

use controller_api::{
    BuildDeployment, Client, NewBuildDeployment, Promotion, PromotionEvent, files,
};
use fixture::{On, TestCluster};
use serde_json::{Value, json};

/// `secret` in Base64.
const SECRET: &str = "c2VjcmV0";

/// Deploys a new image to `shop`, with further members of the build.
async fn deploy(cluster: &TestCluster, api: &Client, build: Value) -> BuildDeployment {
    deploy_to(cluster, api, "shop", build).await
}

async fn deploy_to(
    cluster: &TestCluster,
    api: &Client,
    app: &str,
    mut build: Value,
) -> BuildDeployment {
    let uri = format!("http://blobstore.discoverd/{}", kit_ids::ArtifactId::random());
    let manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    let image = json!({"type": "flynn", "uri": uri, "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
    build["artifact"] =
        cluster.post(&format!("/artifacts?app={app}"), &image.to_string()).await.ok()["id"].take();
    let request: NewBuildDeployment = serde_json::from_value(json!({ "build": build })).unwrap();
    let made = api.deploy_build(app, &request).await.unwrap();
    cluster.settle(app).await;
    made
}

async fn start() -> TestCluster {
    let cluster = TestCluster::start().await;
    cluster.team_app("a", "shop").await;
    deploy(&cluster, &cluster.api(), json!({"processes": {"worker": ["work"]}})).await;
    cluster
}

async fn patch(cluster: &TestCluster, path: &str, body: Value) -> Value {
    let response = cluster.patch(&format!("/apps/shop/{path}"), &body.to_string()).await.ok();
    cluster.settle("shop").await;
    response
}

#[tokio::test]
async fn files_and_settings_outlive_builds_and_are_hidden_from_viewers() {
    let cluster = start().await;
    let file = json!({"path": "/etc/app.conf", "content": SECRET, "mode": 0o600});
    let change = patch(&cluster, "files", json!({"set": [file]})).await;
    assert_eq!(change["description"], "Set file /etc/app.conf");
    let run = json!({"command": [SECRET], "user": "www", "check": {"command": [SECRET]}});
    patch(&cluster, "processes/worker/run", json!({ "set": run })).await;
    let description = cluster.release("shop").await["description"].take();
    assert_eq!(description, "Change command, health check, user of worker");
    deploy(&cluster, &cluster.api(), json!({})).await;
    assert_eq!(cluster.get("/apps/shop/files").await.ok(), json!([file]));
    assert_eq!(cluster.get("/apps/shop/processes").await.ok()[1]["run"], run);
    assert_eq!(cluster.release("shop").await["meta"]["restart-after:worker"], "60");

    let viewer = cluster.user("viewer", "viewer", On::App("shop")).await;
    let id = cluster.release("shop").await["id"].as_str().unwrap().to_owned();
    let formation = format!("/apps/shop/formations/{id}?expand=true");
    for path in ["/apps/shop/releases", "/apps/shop/processes", "/events", &formation] {
        assert!(!viewer.get(path).await.ok().to_string().contains(SECRET), "{path}");
    }
    assert!(!cluster.get("/audit").await.ok().to_string().contains(SECRET));
}

#[tokio::test]
async fn invalid_files_and_settings_are_refused_on_every_path() {
    let cluster = start().await;
    let deployer = cluster.user("dev", "deployer", On::App("shop")).await;
    let large =
        json!({"set": [{"path": "/large", "content": "AAAA".repeat(files::MAX_BYTES / 3)}]});
    deployer.patch("/apps/shop/files", &large.to_string()).await.ok();
    cluster.settle("shop").await;
    for (path, body, want) in [
        ("files", json!({"set": [{"path": "/a", "content": SECRET}]}), "at most 1 MiB"),
        ("files", json!({"set": [{"path": "/proc/a"}]}), "the platform provides /proc"),
        ("files", json!({"set": [{"path": "/large/a"}]}), "/large is a file"),
        ("files", json!({"remove": ["/a"]}), "shop has no file"),
        ("processes/web/volumes", json!({"add": {"/large": 0}}), "/large cannot be a file"),
        ("processes/web/run", json!({"set": {"stop_signal": "STOPPP"}}), "invalid stop signal"),
    ] {
        let line = deployer.patch(&format!("/apps/shop/{path}"), &body.to_string()).await.line();
        assert!(line.contains(want), "{line}");
    }
    for (key, want) in [
        ("file:/a", "invalid metadata"),
        ("process:web", "invalid settings"),
        ("restart-after:web", "invalid restart time"),
    ] {
        let mut release = cluster.release("shop").await;
        (release["id"], release["meta"][key]) = (json!(""), json!("x"));
        let line = deployer.post("/releases", &release.to_string()).await.line();
        assert!(line.contains(want), "{line:.300}");
    }
}

#[tokio::test]
async fn a_command_check_gives_a_worker_a_service_and_its_deployment_time() {
    let cluster = start().await;
    let service = async || cluster.release("shop").await["processes"]["worker"]["service"].take();
    let check = json!({"command": ["ping"], "start_period": 300_000_000_000_u64});
    let deployment =
        patch(&cluster, "processes/worker/run", json!({"set": {"check": check}})).await;
    assert_eq!(
        (service().await, &deployment["deploy_timeout"]),
        (json!("shop-worker"), &json!(420))
    );
    cluster.delete("/apps/shop/processes/worker/check").await.ok();
    cluster.settle("shop").await;
    assert_eq!(service().await, Value::Null);
}

#[tokio::test]
async fn the_later_command_wins() {
    let cluster = start().await;
    let api = cluster.api();
    let settings = async || json!(api.app_release("shop").await.unwrap().run_settings("worker"));
    deploy(&cluster, &api, json!({"processes": {"worker": ["a"]}, "entrypoint": ["/e"]})).await;
    assert_eq!(settings().await, json!({"entrypoint": ["/e"], "command": ["a"]}));
    deploy(&cluster, &api, json!({"procfile": {"worker": ["b"]}})).await;
    assert_eq!(settings().await, json!({"entrypoint": ["/e"]}));
}

/// The first build would take the port for the main one, or drop it.
#[tokio::test]
async fn a_port_is_refused_before_the_first_deployment() {
    let cluster = TestCluster::start().await;
    cluster.team_app("a", "shop").await;
    patch(&cluster, "processes/web/volumes", json!({"add": {"/data": 0}})).await;
    let line = cluster.put("/apps/shop/processes/web/ports/tcp/22", "").await.line();
    assert!(line.contains("deploy the app first"), "{line}");
}

/// What a job of the type `worker` would run.
async fn worker_args(cluster: &TestCluster) -> Vec<String> {
    let api = cluster.api();
    let (app, release) = (api.app("shop").await.unwrap(), api.app_release("shop").await.unwrap());
    let image = [api.artifact(&release.artifacts[0]).await.unwrap()];
    let builder = controller_api::JobBuilder::new(&app, &release, &image).unwrap();
    builder.formation_job("host0-1".parse().unwrap(), "worker", Vec::new()).unwrap().config.args
}

#[tokio::test]
async fn the_entrypoint_of_a_deployment_is_never_repeated() {
    let cluster = start().await;
    for entrypoint in ["/e", "/f"] {
        let build = json!({"processes": {"worker": ["a"]}, "entrypoint": [entrypoint]});
        deploy(&cluster, &cluster.api(), build).await;
        assert_eq!(worker_args(&cluster).await, [entrypoint, "a"]);
    }
    patch(&cluster, "processes/worker/run", json!({"set": {"entrypoint": ["/g"]}})).await;
    assert_eq!(worker_args(&cluster).await, ["/g", "a"]);
    patch(&cluster, "processes/worker/run", json!({"unset": ["command"]})).await;
    assert_eq!(worker_args(&cluster).await, ["/g"]);
}

/// Promotes a build with `worker` to `shop`, after `changes` to the source. Returns the warnings.
async fn promote(cluster: &TestCluster, changes: &[(&str, Value)]) -> Vec<String> {
    let api = cluster.api();
    cluster.post("/apps", r#"{"name": "staging", "team": "a"}"#).await.ok();
    let build = json!({"processes": {"worker": ["new"]}, "entrypoint": ["/e"]});
    deploy_to(cluster, &api, "staging", build).await;
    cluster.put("/apps/staging/processes/worker/ports/udp/53", "").await.ok();
    cluster.settle("staging").await;
    for (path, body) in changes {
        cluster.patch(&format!("/apps/staging/{path}"), &body.to_string()).await.ok();
        cluster.settle("staging").await;
    }
    let promotion = Promotion { from: "staging".to_owned(), release: String::new() };
    let (mut stream, mut warnings) = (api.promote("shop", &promotion).await.unwrap(), Vec::new());
    while let Some(event) = stream.next_json().await {
        if let PromotionEvent::Warning(warning) = event.unwrap() {
            warnings.push(warning);
        }
    }
    cluster.settle("shop").await;
    warnings
}

#[tokio::test]
async fn a_promoted_command_replaces_the_earlier_one() {
    let cluster = start().await;
    let build = json!({"processes": {"worker": ["old"]}, "entrypoint": ["/e"]});
    deploy(&cluster, &cluster.api(), build).await;
    assert_eq!(promote(&cluster, &[]).await, Vec::<String>::new());
    assert_eq!(worker_args(&cluster).await, ["/e", "new"]);
}

#[tokio::test]
async fn a_promotion_names_the_files_and_settings_that_it_omits() {
    let cluster = start().await;
    let changes = [
        ("files", json!({"set": [{"path": "/conf", "content": SECRET}]})),
        ("processes/worker/run", json!({"set": {"user": "www", "check": {"command": ["ping"]}}})),
    ];
    let warnings = promote(&cluster, &changes).await.join("\n");
    let ports = cluster.release("shop").await["processes"]["worker"]["ports"].take();
    assert_eq!(ports, Value::Null, "a UDP port must not get a TCP check");
    for want in ["user of worker is not", "command check of worker is not", "/conf"] {
        assert!(warnings.contains(want), "{want}: {warnings}");
    }
}

#[tokio::test]
async fn app_json_applies_only_what_has_changed_in_it() {
    let cluster = start().await;
    let api = cluster.api();
    let file = |content: &str| {
        json!({"settings": {
            "files": [{"path": "/conf", "content": content}],
            "limits": {"web": {"memory": 256 << 20}},
            "volumes": {"web": [{"path": "/data"}]},
        }})
    };
    let state = async || {
        let web = cluster.release("shop").await["processes"]["web"].take();
        let content = cluster.get("/apps/shop/files").await.ok()[0]["content"].clone();
        json!([content, web["resources"]["memory"]["limit"], web["volumes"][0]["path"]])
    };
    deploy(&cluster, &api, file(SECRET)).await;
    assert_eq!(state().await, json!([SECRET, 256 << 20, "/data"]));
    patch(&cluster, "files", json!({"set": [{"path": "/conf", "content": "YQ=="}]})).await;
    let notes = deploy(&cluster, &api, file(SECRET)).await.notes;
    assert_eq!(notes, ["Keeping the file /conf, which was changed after app.json set it"]);
    assert_eq!(state().await[0], "YQ==");
    deploy(&cluster, &api, file("Yg==")).await;
    assert_eq!(state().await[0], "Yg==");
    let notes = deploy(&cluster, &api, json!({"settings": {}})).await.notes;
    assert!(notes[0].ends_with("Its data is kept"), "{notes:?}");
    assert_eq!(state().await, json!([null, 1 << 30, null]));
}

#[tokio::test]
async fn app_json_changes_routes_with_the_rights_of_the_pusher() {
    let cluster = start().await;
    let admin = cluster.user("owner", "admin", On::App("shop")).await.api();
    let deployer = cluster.user("dev", "deployer", On::App("shop")).await.api();
    let file = |port: Option<u16>| {
        json!({"settings": {"routes": [
            {"type": "http", "domain": "Shop.example.org", "path": "/api", "process": "web", "process_port": port},
            {"type": "http", "domain": "shop.example.org", "process": "web"},
            {"type": "http", "domain": "worker.example.org", "process": "worker"},
        ]}})
    };
    let services = async || {
        let routes = cluster.get("/apps/shop/routes").await.ok();
        let own = routes.as_array().unwrap().iter().filter(|it| it["domain"] == "shop.example.org");
        let mut services = Vec::from_iter(own.map(|it| it["service"].as_str().unwrap().to_owned()));
        services.sort();
        services
    };
    let warnings = deploy(&cluster, &deployer, file(None)).await.warnings;
    assert!(warnings[0].ends_with("worker has no tcp port: set process_port"), "{warnings:?}");
    assert!(warnings[1].ends_with("requires the role admin on shop"), "{warnings:?}");
    assert!(services().await.is_empty());
    let made = deploy(&cluster, &admin, file(None)).await;
    assert_eq!(services().await, ["shop-web", "shop-web"], "{:?}", made.warnings);
    assert_eq!(deploy(&cluster, &deployer, file(None)).await.warnings.len(), 1);
    let made = deploy(&cluster, &admin, file(Some(9000))).await;
    assert_eq!(services().await, ["shop-web", "shop-web-9000"], "{:?}", made.warnings);
    deploy(&cluster, &deployer, json!({"settings": {}})).await;
    assert_eq!(services().await.len(), 2);
    deploy(&cluster, &admin, json!({"settings": {}})).await;
    assert!(services().await.is_empty());

    let key = controller_api::META_PREVIEW_OF;
    cluster.sql(&format!("UPDATE apps SET meta = jsonb_build_object('{key}', id)")).await;
    let notes = deploy(&cluster, &admin, file(None)).await.notes;
    assert!(services().await.is_empty(), "{notes:?}");
}
