//! Project apps, and the builds of their services, with a fake of the controller's compose endpoints.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use bytes::Bytes;
use controller_api::{
    ArtifactInput, ArtifactSource, BuildInput, BuildOutcome, ComposeRequest, Failure, FailureKind,
    META_COMPOSE_LINK,
};
use serde_json::{Value, json};

use crate::access::add_tokens;
use crate::builds::{finished, queue_input};
use crate::controller::{Controller, DOCKERBUILDER, Plan, RUNNER, until};
use crate::world::World;

#[derive(Clone, Debug, Default)]
pub(crate) struct Projects {
    refusals: Vec<Value>,
    /// Whether the service `web` has only internal networks.
    is_internal: bool,
    /// The consents of the app.
    pub(crate) consents: Vec<Value>,
    error: Option<&'static str>,
    is_running: bool,
    started: Vec<ComposeRequest>,
    uploads: Vec<String>,
}

pub(crate) fn routes() -> Router<Controller> {
    let plan = async |State(it): State<Controller>, Json(request): Json<ComposeRequest>| {
        let Projects { mut refusals, is_internal, .. } = it.state().projects.clone();
        let consent = json!({"app": "shop-web", "risk": "internet-access", "subject": ""});
        let consents = Vec::from_iter(is_internal.then_some(consent));
        refusals.extend((is_internal && request.accept.is_empty()).then(|| json!({"text": "no"})));
        let uploads = Vec::from_iter(request.source.unwrap().contexts.into_keys());
        Json(json!({
            "project": "shop", "team": "red", "refusals": refusals, "consents": consents, "uploads": uploads,
        }))
    };
    let consents = async |State(it): State<Controller>| Json(it.state().projects.consents.clone());
    let start = async |State(it): State<Controller>, Json(request): Json<ComposeRequest>| {
        it.state().projects.started.push(request);
        operation(State(it)).await
    };
    let upload = async |State(it): State<Controller>, Path(digest): Path<String>, tar: Bytes| {
        it.state().projects.uploads.push(digest.clone());
        Json(json!({"digest": digest, "size": tar.len()}))
    };
    Router::new()
        .route("/apps/{app}/consents", get(consents))
        .route("/compose/shop/plan", post(plan))
        .route("/compose/shop/operations", post(start))
        .route("/compose/shop/operations/{id}", get(operation))
        .route("/teams/red/build-contexts/{digest}", put(upload))
        .route("/ca-cert", get(async || "the cluster's CA"))
}

async fn operation(State(controller): State<Controller>) -> Json<Value> {
    let Projects { error, is_running, .. } = controller.state().projects.clone();
    let status = match (is_running, error) {
        (true, _) => "running",
        (false, Some(_)) => "failed",
        (false, None) => "complete",
    };
    Json(json!({
        "id": RUNNER, "project": "shop", "action": "up", "status": status, "author": "a", "error": error,
        "steps": [{"service": "web", "text": "deploying"}], "created_at": "2026-01-01T00:00:00Z",
    }))
}

async fn project_world(link: &Value) -> World {
    let variables = [("DOCKERBUILDER_IMAGE_ID", DOCKERBUILDER)];
    let world = World::start_with(&variables, |config| config.limits.builds = 1).await;
    add_tokens(&world);
    let mut state = world.controller.state();
    (state.team, state.app_meta) = ("red", json!({META_COMPOSE_LINK: link.to_string()}));
    let env = json!({"TAG": "1", "PROJECT_PATH": "own", "BUILD_REGISTRY_AUTH": "a:b@own"});
    state.releases.push(json!({"id": RUNNER, "env": env}));
    drop(state);
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_to_a_project_app_runs_compose_up_and_gets_its_result() {
    let link = json!({"project": "shop", "compose_files": ["deploy/c.yaml"], "managed": ["db"]});
    let world = project_world(&link).await;
    let url = format!("http://user:deployer-token@{}/demo.git", world.server.addr());
    let work = world.repository("work").await;
    let file = "services:\n  web: {build: .., environment: [CONTROLLER_KEY, TAG]}\n";
    work.write("deploy/c.yaml", file);
    work.write("Dockerfile", "FROM scratch\n");
    let commit = work.commit("two").await;
    let rejected = async |text: &str| {
        let (is_accepted, said) = work.push(&url, &["master"]).await;
        assert!(!is_accepted && said.contains(text), "{said}");
        assert_eq!(work.git(&["ls-remote", &url]).await, "");
    };

    let set_tag = |value: String| {
        world.controller.state().releases.last_mut().unwrap()["env"]["TAG"] = json!(value);
    };
    set_tag(controller_api::write_only::placeholder(RUNNER));
    rejected("cannot use the write-only variable TAG").await;
    set_tag("1".to_owned());

    let refusal =
        |line: u32| json!({"service": "web", "file": "c.yaml", "line": line, "text": "no"});
    world.controller.state().projects.refusals = vec![refusal(1), refusal(2)];
    rejected("c.yaml:2: service web: no").await;
    assert!(world.controller.snapshot().projects.started.is_empty());
    world.controller.state().projects =
        Projects { error: Some("web crashed"), ..Projects::default() };
    rejected("web crashed").await;

    world.controller.state().projects = Projects { is_internal: true, ..Projects::default() };
    rejected("`flynn -a demo consent add internet-access`").await;

    let consent = json!({"risk": "internet-access", "subject": "", "author": "ann"});
    world.controller.state().projects.consents = vec![consent];
    let said = work.push_ok(&url, &["master"]).await;
    assert!(said.contains("web: deploying") && said.contains("Project deployed"), "{said}");
    assert!(work.git(&["ls-remote", &url]).await.contains(&commit));
    let state = world.controller.snapshot();
    let [ComposeRequest { source: Some(source), delete, .. }] = &state.projects.started[..] else {
        panic!("{:?}", state.projects);
    };
    assert!(delete.is_empty() && state.builds.is_empty() && state.steps.is_empty());
    assert_eq!((&source.team[..], &source.compose_files[0][..]), ("red", "c.yaml"));
    assert!(source.managed.contains("db") && source.files["c.yaml"].data == file.as_bytes());
    assert_eq!(Vec::from_iter(source.variables.keys()), ["BUILD_REGISTRY_AUTH", "TAG"]);
    assert_eq!(state.projects.uploads, [source.contexts["web"].clone()]);
    let calls = state.accounts.calls.iter().filter(|call| call.contains(" /compose/"));
    assert!(calls.into_iter().all(|call| call.ends_with(" deployer-token")));

    std::os::unix::fs::symlink("../../outside", work.dir.join("deploy/.env")).unwrap();
    work.commit("three").await;
    let (is_accepted, said) = work.push(&url, &["master"]).await;
    assert!(!is_accepted && said.contains("leaves the project's files"), "{said}");
    world.stop().await;
}

fn archive(name: &str, text: &str) -> Vec<u8> {
    let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    archive.append_data(&mut header, name, text.as_bytes()).unwrap();
    archive.into_inner().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_built_while_its_project_waits_and_is_not_deployed() {
    let world = project_world(&json!({"project": "shop"})).await;
    world.controller.state().projects.is_running = true;
    let project = archive("compose.yaml", "services: {web: {image: nginx}}");
    queue_input(&world, BuildInput::Archive { hex: hex::encode(project) });
    until("the project waits", || !world.controller.state().projects.started.is_empty()).await;

    world.blobs.put("/repos/contexts/1", archive("Dockerfile", "FROM scratch"));
    let source = ArtifactSource::Context {
        digest: String::new(),
        target: Some("last".to_owned()),
        args: BTreeMap::from([("PROJECT_PATH".to_owned(), "argument".to_owned())]),
    };
    let (blob, registry_auth) = (Some("/repos/contexts/1".to_owned()), Some("c:d@new".to_owned()));
    let input = ArtifactInput { source, blob, registry_auth, base_images: BTreeMap::new() };
    queue_input(&world, BuildInput::Artifact(input));
    let last =
        || world.controller.snapshot().queue.reports.into_iter().find(|it| it.outcome.is_some());
    until("the service is built", || last().is_some()).await;

    let (report, state) = (last().unwrap(), world.controller.snapshot());
    assert_eq!(report.outcome, Some(BuildOutcome::Succeeded), "{}", report.error);
    let env = &state.builds[0].request["env"];
    assert_eq!(json!(report.artifact), env["SLUG_IMAGE_ID"]);
    assert_eq!(env["CLUSTER_CA_CERT"], "the cluster's CA");
    assert!(state.steps.is_empty(), "a release was requested");
    let files = state.builds[0].files().into_iter().map(|(name, entry)| {
        let name = String::from_utf8(name).unwrap();
        format!("{}={}", name.rsplit('/').next().unwrap(), String::from_utf8(entry.bytes).unwrap())
    });
    let expected = [
        "BUILD_REGISTRY_AUTH=c:d@new",
        "DOCKERFILE_CONTEXT=context",
        "DOCKERFILE_TARGET=last",
        "FLYNN_BUILD_ARG_PROJECT_PATH=argument",
        "Dockerfile=FROM scratch",
    ];
    assert_eq!(Vec::from_iter(files), expected);

    world.controller.state().queue.reports.clear();
    world.controller.state().projects.is_running = false;
    until("the project is deployed", || last().is_some()).await;
    assert_eq!(last().unwrap().outcome, Some(BuildOutcome::Succeeded));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_of_a_project_app_fails_with_its_operation() {
    let world = project_world(&json!({"project": "shop"})).await;
    world.controller.state().projects.error = Some("web crashed");
    let project = archive("compose.yaml", "services: {web: {image: nginx}}");
    queue_input(&world, BuildInput::Archive { hex: hex::encode(project) });
    let (outcome, text) = finished(&world).await;
    assert!(outcome == BuildOutcome::Failed && text.ends_with("web crashed"), "{text}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_service_has_the_builders_cause() {
    let world = project_world(&json!({"project": "shop"})).await;
    let failure = Failure::new(FailureKind::ImageNotPulled, "cannot pull a: denied", "log in");
    let errors = format!("{} !     denied\n", failure.to_report());
    world.controller.state().plan = Plan { errors, exit: 1, ..Plan::default() };
    let source = ArtifactSource::Image { image: "a".to_owned() };
    let input =
        ArtifactInput { source, blob: None, registry_auth: None, base_images: BTreeMap::new() };
    queue_input(&world, BuildInput::Artifact(input));
    let (_, text) = finished(&world).await;
    assert!(
        text.ends_with(" !     denied\ncannot pull a: denied") && !text.contains("flynn-failure"),
        "{text:?}"
    );
    let report = world.controller.snapshot().queue.reports.pop().unwrap();
    assert_eq!(report.failure, Some(Box::new(failure)));
    world.stop().await;
}
