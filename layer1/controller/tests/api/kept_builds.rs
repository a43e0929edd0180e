//! Deploying builds, keeping those that fail, and deploying or building them again.

use axum::extract::State;
use axum::http::Uri;
use axum::routing::{get, post};
use axum::{Json, Router};
use controller_api::{
    BuildDeployment, BuildInput, DeployRefusal as _, Deployment, DeploymentStatus,
    NewBuildDeployment, Release, SourceKind,
};
use fixture::{FakeHost, JobBehaviour, On, TestCluster, eventually};
use host_api::{Job, JobStatus, LogPage};
use kit_http::ApiError;
use serde_json::{Value, json};

/// A cluster with the empty app `shop`, whose jobs crash while `works` is false.
async fn start(works: fn(&Release) -> bool) -> TestCluster {
    let cluster = TestCluster::start().await;
    let app = json!({"name": "shop", "meta": {"gc.max_inactive_slug_releases": "0"}});
    cluster.post("/apps", &app.to_string()).await.ok();
    cluster.scheduler.set_rule(move |release: &Release| match works(release) {
        true => JobBehaviour::Work,
        false => JobBehaviour::Crash,
    });
    cluster
}

/// The ID of a new artifact.
async fn artifact(cluster: &TestCluster, meta: Value) -> Value {
    let uri = format!("http://blobstore.discoverd/{}", kit_ids::ArtifactId::random());
    let manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    let body = json!({"type": "flynn", "uri": uri, "meta": meta, "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs"});
    cluster.post("/artifacts", &body.to_string()).await.ok()["id"].take()
}

/// A request for a new slug with these process types, and further members of the build.
pub(crate) async fn slug(cluster: &TestCluster, types: &str, more: Value) -> NewBuildDeployment {
    let slug = artifact(cluster, json!({"slugbuilder.process_types": types})).await;
    let meta =
        json!({"git": "true", "git.commit": "a".repeat(40), "slugrunner.stack": "heroku-18"});
    let mut build = json!({"artifact": slug, "runner": cluster.artifact().await, "meta": meta});
    build.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(json!({ "build": build })).unwrap()
}

/// A request for a new image, with further members of the build.
pub(crate) async fn image(cluster: &TestCluster, mut build: Value) -> NewBuildDeployment {
    build["artifact"] = artifact(cluster, json!({})).await;
    serde_json::from_value(json!({ "build": build })).unwrap()
}

async fn step(
    cluster: &TestCluster,
    request: &mut NewBuildDeployment,
    step: &str,
) -> BuildDeployment {
    request.step = step.parse().ok();
    let made = cluster.api().deploy_build("shop", request).await.unwrap();
    (request.release, request.base) = (made.release.id.clone(), made.base.clone());
    made
}

/// Waits for the newest deployment, and returns whether it succeeded.
async fn succeeds(cluster: &TestCluster) -> bool {
    let has_finished = "SELECT NOT EXISTS (SELECT 1 FROM deployments JOIN apps ON apps.id = app_id \
         WHERE apps.name = 'shop' AND finished_at IS NULL)";
    crate::support::until_true(cluster, has_finished).await;
    cluster.api().deployments("shop").await.unwrap()[0].status == Some(DeploymentStatus::Complete)
}

async fn deploys(cluster: &TestCluster, mut request: NewBuildDeployment) -> bool {
    step(cluster, &mut request, "deploy").await;
    succeeds(cluster).await
}

async fn set(cluster: &TestCluster, name: &str, value: &str) -> Deployment {
    let change = serde_json::from_value(json!({"set": {name: value}})).unwrap();
    cluster.api().change_env("shop", &change).await.unwrap().deployment
}

async fn counts(cluster: &TestCluster) -> Value {
    let id = cluster.api().app_release("shop").await.unwrap().id.unwrap();
    json!(cluster.api().formation("shop", &id).await.unwrap().processes)
}

/// Lets the fake host run jobs. They exit at once, and fail without the variable `B`.
fn run_jobs(cluster: &TestCluster) {
    // `Path` would also get the parameter of the fake host's own route.
    let find = async |State(host): State<FakeHost>, uri: Uri| {
        let job = sent_jobs(&host).into_iter().find(|job| uri.path().ends_with(job.id.as_str()));
        let job = job.ok_or_else(|| ApiError::object_not_found("host: unknown job"))?;
        let (status, exit) = if job.config.env.contains_key("B") {
            (JobStatus::Done, 0)
        } else {
            (JobStatus::Crashed, 3)
        };
        Ok::<_, ApiError>(Json(json!({"job": job, "status": status, "exit_status": exit})))
    };
    let routes = Router::new()
        .route("/host/jobs/{id}", get(find))
        .route("/host/logs/search", post(async || Json(LogPage::default())));
    cluster.host.extend(routes.with_state(cluster.host.clone()));
}

fn sent_jobs(host: &FakeHost) -> Vec<Job> {
    serde_json::from_value(host.jobs().into()).unwrap()
}

#[tokio::test]
async fn each_variable_stays_until_the_first_build_starts() {
    let cluster = start(|it| it.env.contains_key("A") && it.env.contains_key("B")).await;
    let build = json!({"defaults": {"SECRET": "s"}, "formation": {"worker": 2},
        "settings": {"strategy": "one-by-one"}});
    let request = slug(&cluster, "web,worker", build).await;
    assert!(!deploys(&cluster, request.clone()).await);
    assert!(!cluster.api().app_source("shop").await.unwrap().unwrap().is_deployed);

    let first = set(&cluster, "A", "1").await;
    assert!(first.finished_at.is_some() && first.next_deployment.is_some(), "{first:?}");
    assert_eq!(cluster.api().deployment(first.id.as_ref().unwrap()).await.unwrap(), first);
    assert!(!succeeds(&cluster).await);
    assert_eq!(json!(cluster.env("shop").await), json!({"A": "1"}));
    // The app keeps no inactive release, so the first attempt is collected.
    cluster.post("/apps/shop/gc", "").await;
    let releases = async || cluster.api().app_releases("shop").await.unwrap().len();
    eventually("the collection runs", async || releases().await == 2).await;

    set(&cluster, "B", "2").await;
    assert!(succeeds(&cluster).await);
    let release = cluster.release("shop").await;
    assert_eq!(release["env"], json!({"A": "1", "B": "2", "SECRET": "s"}));
    assert_eq!(release["artifacts"][1], json!(request.build.artifact));
    assert_eq!(release["processes"]["web"]["service"], "shop-web");
    assert_eq!(counts(&cluster).await, json!({"web": 1, "worker": 2}));
    assert_eq!(json!(cluster.api().app("shop").await.unwrap().strategy), "one-by-one");
    assert_eq!(set(&cluster, "C", "3").await.next_deployment, None);
}

#[tokio::test]
async fn limits_and_health_checks_start_the_build_and_outlast_a_later_push() {
    let cluster = start(|it| it.processes.contains_key("second")).await;
    let api = cluster.api();
    assert!(!deploys(&cluster, slug(&cluster, "web,first", json!({})).await).await);
    let limits = json!({"memory": 1 << 29});
    let changed = api.change_limits("shop", "web", &serde_json::from_value(limits).unwrap()).await;
    assert!(changed.unwrap().deployment.next_deployment.is_some() && !succeeds(&cluster).await);
    let check = r#"{"type": "http", "path": "/up"}"#;
    let changed = cluster.put("/apps/shop/processes/web/check", check).await.json();
    assert!(changed["next_deployment"].is_string() && !succeeds(&cluster).await, "{changed}");
    let tried = api.app_releases("shop").await.unwrap().remove(0);

    assert!(deploys(&cluster, slug(&cluster, "web,second", json!({})).await).await);
    let pushed = api.app_release("shop").await.unwrap();
    assert_eq!(pushed.processes.keys().collect::<Vec<_>>(), ["second", "web"]);
    for release in [tried, pushed] {
        let web = &release.processes["web"];
        assert_eq!((&web.check().unwrap().path[..], &web.args[2][..]), ("/up", "web"));
        assert_eq!(json!(web.resources)["memory"]["limit"], 1 << 29);
    }
    assert!(api.app_source("shop").await.unwrap().unwrap().is_deployed);
}

#[tokio::test]
async fn a_command_that_is_set_before_the_first_build_starts_is_kept() {
    let cluster = start(|it| it.processes.contains_key("second")).await;
    let api = cluster.api();
    // Like a volume, a limit gives the app a process type without a command.
    let limits = serde_json::from_value(json!({"memory": 1 << 29})).unwrap();
    api.change_limits("shop", "web", &limits).await.unwrap();
    let set_command = async |word: &str| {
        let change = serde_json::from_value(json!({"set": {"command": [word]}})).unwrap();
        api.change_run_settings("shop", "web", &change).await.unwrap();
    };
    let newest_command = async || {
        let newest = api.app_releases("shop").await.unwrap().remove(0);
        newest.run_settings("web").command.unwrap_or_default()
    };

    set_command("one").await;
    assert!(!deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    assert_eq!(newest_command().await, ["one"]);
    set_command("two").await;
    assert!(!succeeds(&cluster).await);
    assert_eq!(newest_command().await, ["two"]);
    let build = json!({"meta": {"image": "i"}, "procfile": {"web": ["own"]}});
    assert!(!deploys(&cluster, image(&cluster, build).await).await);
    assert_eq!(newest_command().await, ["two"]);
    assert!(deploys(&cluster, slug(&cluster, "web,second", json!({})).await).await);
    assert_eq!(newest_command().await, ["two"]);
}

#[tokio::test]
async fn changes_of_a_kept_build_override_an_unchanged_app_json() {
    let cluster = start(|it| it.processes.contains_key("second")).await;
    let api = cluster.api();
    let file = json!({"settings": {"limits": {"web": {"memory": 1 << 28, "cpu": 500}},
        "checks": {"web": {"type": "http", "path": "/file"}}, "stop_timeouts": {"web": 90}}});
    assert!(!deploys(&cluster, slug(&cluster, "web", file.clone()).await).await);
    let limits = serde_json::from_value(json!({"memory": 1 << 29})).unwrap();
    api.change_limits("shop", "web", &limits).await.unwrap();
    assert!(!succeeds(&cluster).await);
    cluster.put("/apps/shop/processes/web/check", r#"{"type": "http", "path": "/up"}"#).await.ok();
    assert!(!succeeds(&cluster).await);

    assert!(deploys(&cluster, slug(&cluster, "web,second", file).await).await);
    let web = api.app_release("shop").await.unwrap().processes.remove("web").unwrap();
    assert_eq!(web.check().unwrap().path, "/up");
    assert_eq!(json!(web.resources)["memory"]["limit"], 1 << 29);
    assert_eq!(json!(web.resources)["cpu"]["limit"], 500);
    assert_eq!(web.effective_stop_timeout().as_secs(), 90);
}

#[tokio::test]
async fn a_refused_build_does_not_prevent_the_change() {
    let cluster = start(|_| false).await;
    assert!(!deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    cluster.sql("INSERT INTO hold DEFAULT VALUES").await;
    let next = set(&cluster, "A", "1").await.next_deployment.unwrap();
    let refused = cluster.api().deployment(&next).await.unwrap();
    assert_eq!(refused.status, Some(DeploymentStatus::Failed));
    assert_eq!(json!(cluster.env("shop").await), json!({"A": "1"}));
    assert_eq!(cluster.api().app_releases("shop").await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_kept_build_runs_its_release_command_first_and_its_script_last() {
    let cluster = start(|_| true).await;
    run_jobs(&cluster);
    let mut request = slug(&cluster, "web,release", json!({"postdeploy": "seed"})).await;
    step(&cluster, &mut request, "create").await;
    assert_eq!(cluster.api().app_source("shop").await.unwrap(), None, "the push may be canceled");
    assert_eq!(step(&cluster, &mut request, "keep").await.deployment, None);

    set(&cluster, "A", "1").await;
    assert!(!succeeds(&cluster).await);
    let jobs = cluster.api().jobs("shop").await.unwrap();
    assert!(jobs.iter().all(|job| job.process_type != "web"), "{jobs:?}");

    set(&cluster, "B", "2").await;
    assert!(succeeds(&cluster).await);
    assert_eq!(counts(&cluster).await["web"], 1);
    eventually("the script runs", async || cluster.host.jobs().len() == 3).await;
    let sent = sent_jobs(&cluster.host);
    let commands = Vec::from_iter(sent.iter().map(|job| job.config.args[1..].join(" ")));
    assert_eq!(commands, ["start release", "start release", "bash -c seed"]);
}

#[tokio::test]
async fn a_kept_build_skips_its_script_if_the_app_may_have_data() {
    let cluster = start(|_| true).await;
    let mut request = slug(&cluster, "web", json!({"postdeploy": "seed"})).await;
    step(&cluster, &mut request, "keep").await;
    set(&cluster, "DATABASE_URL", "postgres://production.test/shop").await;
    assert!(succeeds(&cluster).await);
    assert_eq!(counts(&cluster).await["web"], 1);
    assert_eq!(cluster.get("/apps/shop/runs").await.ok(), json!([]));
    let events = cluster.get("/events?app_id=shop").await.ok().to_string();
    assert!(events.contains("Skipped scripts.postdeploy of app.json, because DATABASE_URL"));
}

#[tokio::test]
async fn a_change_between_the_steps_of_a_push_is_kept() {
    let cluster = start(|_| true).await;
    let mut request = slug(&cluster, "web,release", json!({})).await;
    let created = step(&cluster, &mut request, "create").await;
    assert_eq!(set(&cluster, "A", "1").await.next_deployment, None);
    let again = step(&cluster, &mut request, "deploy").await;
    assert!(again.deployment.is_none() && again.release.id != created.release.id);
    let deployed = step(&cluster, &mut request, "deploy").await;
    assert!(deployed.is_first && deployed.release.id == again.release.id);
    assert!(succeeds(&cluster).await);

    // Without a release command, one request is enough.
    let mut request = slug(&cluster, "web", json!({})).await;
    step(&cluster, &mut request, "create").await;
    set(&cluster, "B", "2").await;
    assert!(succeeds(&cluster).await);
    // The collection after that deployment spares the push's release.
    let database = cluster.database.pool().client().await.unwrap();
    let collections = "SELECT 1 FROM worker_jobs WHERE task ->> 'kind' = 'app_garbage_collection'";
    let is_done = async || database.query(collections, &[]).await.unwrap().is_empty();
    eventually("the collection runs", is_done).await;
    cluster.kill_worker().await;
    let deployed = step(&cluster, &mut request, "deploy").await;
    assert_eq!(json!(deployed.release.env), json!({"A": "1", "B": "2"}));
    assert!(deployed.deployment.is_some() && deployed.first_counts.is_empty());
    let busy = cluster.api().deploy_build("shop", &request).await.unwrap_err();
    assert!(busy.is_deploy_in_progress(), "{busy}");
}

#[tokio::test]
async fn an_image_avoids_a_taken_service_and_follows_the_port_that_is_set() {
    let cluster = start(|it| it.processes["web"].ports[0].port == 3000).await;
    cluster.post("/apps", r#"{"name": "shop-a"}"#).await.ok();
    let build =
        json!({"env": {"PORT": "80"}, "meta": {"image": "i"}, "procfile": {"a-web": ["a"]}});
    let mut request = image(&cluster, build).await;
    assert!(!deploys(&cluster, request.clone()).await);
    set(&cluster, "PORT", "3000").await;
    assert!(succeeds(&cluster).await);
    assert_eq!(cluster.release("shop").await["processes"]["a-web"]["service"], "shop--a-web");
    request.unless_current = true;
    assert_eq!(step(&cluster, &mut request, "deploy").await.deployment, None);
}

#[tokio::test]
async fn a_running_app_follows_its_port_variable() {
    let cluster = start(|_| true).await;
    assert!(deploys(&cluster, image(&cluster, json!({"meta": {"image": "i"}})).await).await);
    let change = async |change: Value| {
        let change = serde_json::from_value(change).unwrap();
        let warnings = cluster.api().change_env("shop", &change).await.unwrap().warnings;
        assert!(succeeds(&cluster).await);
        let release = cluster.api().app_release("shop").await.unwrap();
        (release.processes["web"].ports[0].port, warnings.len())
    };
    assert_eq!(change(json!({"set": {"PORT": "8025"}})).await, (8025, 0));
    assert_eq!(change(json!({"set": {"PORT": "http"}})).await, (8025, 1));
    assert_eq!(change(json!({"unset": ["PORT"]})).await, (8080, 0));
    assert!(deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    assert_eq!(change(json!({"set": {"PORT": "3000"}})).await, (3000, 0));
    assert_eq!(change(json!({"processes": {"web": {"set": {"PORT": "80"}}}})).await, (80, 0));
    assert_eq!(change(json!({"processes": {"web": {"unset": ["PORT"]}}})).await, (3000, 0));
    assert_eq!(change(json!({"unset": ["PORT"]})).await, (8080, 0));
}

#[tokio::test]
async fn a_kept_slug_starts_on_the_port_that_is_set() {
    let cluster = start(|release| release.processes["web"].ports[0].port == 3000).await;
    assert!(!deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    set(&cluster, "PORT", "3000").await;
    assert!(succeeds(&cluster).await);
    assert!(deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
}

#[tokio::test]
async fn an_unused_port_variable_applies_only_when_it_is_set_again() {
    let cluster = start(|_| true).await;
    assert!(deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    let mut unused = cluster.release("shop").await;
    unused["id"] = Value::Null;
    unused["env"] = json!({"PORT": "3000"});
    let unused = json!({"id": cluster.post("/releases", &unused.to_string()).await.ok()["id"]});
    cluster.post("/apps/shop/deploy", &unused.to_string()).await.ok();
    let port = async || {
        assert!(succeeds(&cluster).await);
        cluster.api().app_release("shop").await.unwrap().processes["web"].ports[0].port
    };
    assert_eq!(port().await, 8080);

    set(&cluster, "A", "1").await;
    assert_eq!(port().await, 8080);
    let previous = json!({"id": cluster.release("shop").await["id"]});
    set(&cluster, "PORT", "3000").await;
    assert_eq!(port().await, 3000);

    cluster.post("/apps/shop/deploy", &previous.to_string()).await.ok();
    assert_eq!(port().await, 8080, "a rollback restores the port");
}

#[tokio::test]
async fn a_first_deployment_of_an_older_client_is_kept() {
    let cluster = start(|it| it.env.contains_key("A")).await;
    let mut request = slug(&cluster, "web", json!({})).await;
    let created = step(&cluster, &mut request, "create").await;
    let id = created.release.id.unwrap();
    cluster.api().deploy_from("shop", &id, None, &created.first_counts).await.unwrap();
    assert!(!succeeds(&cluster).await);
    set(&cluster, "A", "1").await;
    assert!(succeeds(&cluster).await);
    assert_eq!(counts(&cluster).await["web"], 1);
}

#[tokio::test]
async fn redeploy_deploys_the_latest_build_with_the_current_configuration() {
    let cluster = start(|it| !it.processes.contains_key("new") || it.env.contains_key("A")).await;
    let api = cluster.api();
    assert!(api.redeploy("shop").await.unwrap_err().to_string().contains("shop has no build"));
    assert!(deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    let first = api.app_release("shop").await.unwrap();
    api.redeploy("shop").await.unwrap();
    assert!(succeeds(&cluster).await);
    let again = api.app_release("shop").await.unwrap();
    assert_eq!((&again.description[..], &again.artifacts), ("Redeploy aaaaaaa", &first.artifacts));

    let request = slug(&cluster, "web,new", json!({})).await;
    assert!(!deploys(&cluster, request.clone()).await);
    assert_eq!(set(&cluster, "A", "1").await.next_deployment, None);
    assert!(succeeds(&cluster).await);
    assert_eq!(api.app_release("shop").await.unwrap().artifacts, first.artifacts);
    api.redeploy("shop").await.unwrap();
    assert!(succeeds(&cluster).await);
    assert_eq!(cluster.release("shop").await["artifacts"][1], json!(request.build.artifact));
}

#[tokio::test]
async fn a_rebuild_uses_the_remembered_source() {
    let cluster = start(|_| true).await;
    let (api, commit) = (cluster.api(), "a".repeat(40));
    assert!(api.rebuild("shop").await.unwrap_err().to_string().contains("shop has no build"));
    let url = "https://example.test/a.git";
    for (meta, kind, input) in [
        (
            json!({"git.commit": commit}),
            SourceKind::Push,
            json!({"kind": "push", "commit": commit}),
        ),
        (
            json!({"git.commit": commit, "git.url": format!("{url}#v1")}),
            SourceKind::Git,
            json!({"kind": "git", "git": {"url": url, "reference": "v1"}}),
        ),
        (
            json!({"image": "nginx:1", "image.source": "nginx:1"}),
            SourceKind::Image,
            json!({"kind": "image", "image": "nginx:1"}),
        ),
        (json!({"image": "nginx:1"}), SourceKind::Upload, Value::Null),
    ] {
        let build = json!({"meta": meta, "formation": {"web": 0}});
        assert!(deploys(&cluster, image(&cluster, build).await).await);
        assert_eq!(api.app_source("shop").await.unwrap().unwrap().kind, kind);
        let Ok(input) = serde_json::from_value::<BuildInput>(input) else {
            assert!(api.rebuild("shop").await.unwrap_err().to_string().contains("was uploaded"));
            continue;
        };
        let build = api.rebuild("shop").await.unwrap();
        assert_eq!(api.claim_build().await.unwrap().unwrap().input, input);
        api.cancel_build("shop", &build.id).await.unwrap();
    }
}

#[tokio::test]
async fn the_variables_of_a_build_have_valid_names_and_replace_references() {
    let cluster = start(|_| true).await;
    let api = cluster.api();
    let change = json!({"set": {"HTTP_PORT": "80"}, "references": {"PORT": "${HTTP_PORT}"}});
    api.change_env("shop", &serde_json::from_value(change).unwrap()).await.unwrap();
    let mut request = image(&cluster, json!({"env": {"PORT": "3000"}})).await;
    let port = step(&cluster, &mut request, "create").await.release.env.remove("PORT");
    let request = image(&cluster, json!({"defaults": {"A=B": "1"}})).await;
    let refusal = api.deploy_build("shop", &request).await.err().map(|error| error.to_string());
    let is_refused = refusal.as_ref().is_some_and(|it| it.contains("invalid variable name"));
    assert_eq!((port.as_deref(), is_refused), (Some("3000"), true), "{refusal:?}");
}

#[tokio::test]
async fn invalid_builds_and_foreign_artifacts_are_refused() {
    let cluster = start(|_| true).await;
    let other = cluster.app("other").await;
    let (ada, foreign) =
        (cluster.user("ada", "deployer", On::App("shop")).await, cluster.release(&other).await);
    let artifact = &foreign["artifacts"][0];
    for (body, want) in [
        (json!({}), "artifact is required"),
        (json!({"build": {"artifact": artifact}}), "an artifact does not exist"),
        (json!({"build": {"artifact": artifact}, "release": foreign["id"]}), "of this build"),
        (json!({"build": {"formation": {"web": 10_001}}}), "up to 10000"),
        (json!({"build": {"settings": {"strategy": "sirenia"}}}), "the strategy sirenia"),
    ] {
        let refusal = ada.post("/apps/shop/deploy-build", &body.to_string()).await;
        assert!(refusal.body.contains(want), "{want}: {refusal:?}");
    }
    assert_eq!(cluster.api().app_releases("shop").await.unwrap(), []);
}

#[tokio::test]
async fn a_kept_build_expires_after_its_last_attempt() {
    let cluster = start(|_| false).await;
    cluster.post("/apps", r#"{"name": "recent"}"#).await.ok();
    let mut request = slug(&cluster, "web", json!({})).await;
    request.step = "deploy".parse().ok();
    cluster.api().deploy_build("recent", &request).await.unwrap();
    assert!(!deploys(&cluster, slug(&cluster, "web", json!({})).await).await);
    let age = "UPDATE releases SET created_at = now() - interval '60 days'; \
         UPDATE deployments SET finished_at = now() - interval '60 days' \
         WHERE app_id = (SELECT id FROM apps WHERE name = 'shop')";
    cluster.sql(age).await;
    // A controller deletes old rows when it starts.
    controller::start(crate::support::config(&cluster.database), &cluster.tasks).await.unwrap();
    let is_kept = async |app: &str| cluster.api().app_source(app).await.unwrap().is_some();
    eventually("the build expires", async || !is_kept("shop").await).await;
    assert!(is_kept("recent").await);
    assert_eq!(set(&cluster, "A", "1").await.next_deployment, None);
}
