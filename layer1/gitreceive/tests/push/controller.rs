//! A controller as pushes see it: one app, its releases and deployments, build jobs that keep what they
//! were sent, release commands, a first job that comes up or does not.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use bytes::{Bytes, BytesMut};
use controller_api::{
    App, AppInfo, Artifact, BuildStep, NewBuildDeployment, Release, Route, RouteSummary,
};
use futures_util::StreamExt as _;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use kit_http::sse::{self, Event};
use kit_tasks::Tasks;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{broadcast, watch};

use crate::{access, builds, compose, records, ssh};

pub(crate) const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
pub(crate) const NAME: &str = "demo";
pub(crate) const BUILDER: &str = "0f0e0d0c-2222-4222-8333-00000000000b";
pub(crate) const DOCKERBUILDER: &str = "0f0e0d0c-2222-4222-8333-00000000000d";
pub(crate) const RUNNER: &str = "0f0e0d0c-2222-4222-8333-00000000000c";

#[derive(Clone, Debug)]
pub(crate) struct Controller {
    state: Arc<Mutex<Inner>>,
    events: broadcast::Sender<Value>,
    /// Builds do not end while this is true.
    pub(crate) hold: watch::Sender<bool>,
    tasks: Tasks,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inner {
    /// What the app was deployed as, the current one last.
    pub(crate) releases: Vec<Value>,
    /// Releases that nothing was deployed as yet.
    created: Vec<Value>,
    /// How each deployment ended.
    deployments: BTreeMap<String, Value>,
    events: Vec<Value>,
    /// The step of each request to deploy a build.
    pub(crate) steps: Vec<BuildStep>,
    pub(crate) formations: BTreeMap<String, u32>,
    pub(crate) builds: Vec<Build>,
    pub(crate) plan: Plan,
    pub(crate) accounts: access::Accounts,
    pub(crate) ssh: ssh::Keys,
    pub(crate) queue: builds::Queue,
    pub(crate) records: records::Records,
    pub(crate) projects: compose::Projects,
    /// The team that owns the app.
    pub(crate) team: &'static str,
    pub(crate) app_meta: Value,
    pub(crate) app_created_at: Option<&'static str>,
    /// The current release of the app `parent`.
    pub(crate) parent_release: Option<Value>,
    /// Requests for release commands.
    pub(crate) commands: Vec<Value>,
    /// The resources that were created, all of one provider.
    pub(crate) resources: Vec<Value>,
    /// Images that were made of layers.
    pub(crate) images: Vec<Value>,
    /// Ids of jobs whose end was asked for.
    pub(crate) killed: Vec<String>,
    next: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) output: String,
    pub(crate) errors: String,
    pub(crate) exit: u32,
    pub(crate) types: &'static str,
    /// Why deployments fail, if they do.
    pub(crate) deploy_error: Option<&'static str>,
    /// How release commands end.
    pub(crate) command_exit: u32,
    /// Variables that somebody sets right before a deployment begins.
    pub(crate) set_before_deploy: Option<(&'static str, &'static str)>,
    /// The layers of slugs, and a layer that only builds need.
    pub(crate) layers: Vec<Value>,
    pub(crate) tools: Vec<Value>,
    /// The layers of installs.
    pub(crate) dependencies: Vec<Value>,
    /// If set, builds report their artifact, and exit with this status once it is deployed.
    pub(crate) exit_after_deployment: Option<u32>,
    /// Whether slugs look like those of a builder that did not read its runtime layers back.
    pub(crate) is_unverified: bool,
}

impl Default for Plan {
    fn default() -> Self {
        let output = "-----> Static app detected\n       indented\n".to_owned();
        Self {
            output,
            errors: String::new(),
            exit: 0,
            types: "web",
            deploy_error: None,
            command_exit: 0,
            set_before_deploy: None,
            layers: Vec::new(),
            tools: Vec::new(),
            dependencies: Vec::new(),
            exit_after_deployment: None,
            is_unverified: false,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Build {
    pub(crate) request: Value,
    pub(crate) stdin: Vec<u8>,
    /// The whole source was sent.
    pub(crate) is_fed: bool,
    /// The program ended by itself.
    pub(crate) is_done: bool,
    pub(crate) signals: Vec<u32>,
    /// Nobody is connected any more.
    pub(crate) is_left: bool,
}

impl Controller {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        Self {
            state: Arc::default(),
            events: broadcast::channel(64).0,
            hold: watch::channel(false).0,
            tasks: tasks.clone(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, Inner> {
        self.state.lock()
    }

    /// Everything as it is now.
    pub(crate) fn snapshot(&self) -> Inner {
        self.state().clone()
    }

    pub(crate) fn forget_deployments(&self) {
        self.state().deployments.clear();
    }

    pub(crate) fn router(&self) -> Router {
        let routes = [RouteSummary::from(&Route::http("demo.test", "demo-web"))];
        let info = AppInfo { routes: routes.into(), ..AppInfo::default() };
        Router::new()
            .route("/dashboard", get(Json(json!({"url": "https://dashboard.test:8443"}))))
            .route("/apps", get(Json(json!([]))))
            .route("/apps/{app}/info", get(Json(info)))
            .route("/apps/{app}", get(app))
            .route("/apps/{app}/release", get(current_release))
            .route("/apps/{app}/releases", get(releases))
            .route("/apps/{app}/deployments", get(deployments))
            .route("/apps/{app}/log", get(log))
            .route("/apps/{app}/jobs", post(run_job).get(jobs))
            .route("/apps/{app}/jobs/{id}", delete(kill_job))
            .route("/apps/{app}/deploy-build", post(deploy_build))
            .route("/deployments/{id}", get(deployment))
            .route("/artifacts/{id}", get(artifact))
            .route("/artifacts", post(create_artifact))
            .route("/events", get(events))
            .route("/apps/{app}/resources", get(resources))
            .route("/apps/{app}/volumes", get(Json(json!([]))))
            .route("/providers/redis", get(Json(json!({"id": RUNNER}))))
            .route("/providers/redis/status", get(Json(json!({"started": true}))))
            .route("/providers/redis/resources", post(create_resource))
            .route("/apps/{app}/pushes", post(records::create))
            .route("/build-claims", post(builds::claim))
            .route("/build-claims/{id}", axum::routing::put(builds::report))
            .route("/ssh/host-key", get(ssh::host_key))
            .route("/ssh/logins", post(ssh::login))
            .route("/ssh/logouts", post(ssh::logout))
            .merge(compose::routes())
            .layer(axum::middleware::from_fn_with_state(self.clone(), access::guard))
            .with_state(self.clone())
    }

    fn id(&self) -> String {
        let mut state = self.state();
        state.next += 1;
        format!("00000000-0000-4000-8000-{:012}", state.next)
    }

    fn tell(&self, kind: &str, object: &str, data: &Value) {
        let mut state = self.state();
        state.next += 1;
        let event = json!({
            "id": state.next, "app": APP, "object_type": kind, "object_id": object, "data": data});
        state.events.push(event.clone());
        // Without a listener nobody needs to hear of it. Sent under the lock: who subscribes under it
        // sees each event once.
        drop(self.events.send(event));
    }
}

type World = State<Controller>;

fn not_found() -> Response {
    StatusCode::NOT_FOUND.into_response()
}

async fn app(State(controller): World, Path(app): Path<String>) -> Response {
    if app != APP && app != NAME {
        return not_found();
    }
    let release = controller.state().releases.last().map(|release| release["id"].clone());
    let team = controller.state().team;
    let meta = controller.state().app_meta.clone();
    let created_at = controller.state().app_created_at;
    let app = json!({
        "id": APP, "name": NAME, "team": team, "meta": meta, "release": release, "deploy_timeout": 30,
        "created_at": created_at,
    });
    Json(app).into_response()
}

async fn resources(State(controller): World) -> Response {
    Json(controller.state().resources.clone()).into_response()
}

async fn create_resource(State(controller): World) -> Response {
    let id = controller.id();
    let env = json!({"REDIS_URL": format!("redis://{id}")});
    let resource = json!({"id": id, "provider": RUNNER, "env": env});
    controller.state().resources.push(resource.clone());
    Json(resource).into_response()
}

async fn current_release(State(controller): World, Path(app): Path<String>) -> Response {
    let state = controller.state();
    let release =
        if app == "parent" { state.parent_release.as_ref() } else { state.releases.last() };
    release.map_or_else(not_found, |release| Json(release).into_response())
}

async fn artifact(State(controller): World, Path(id): Path<String>) -> Response {
    if [BUILDER, DOCKERBUILDER, RUNNER].contains(&id.as_str()) {
        return Json(json!({"id": id, "type": "flynn", "uri": "http://x"})).into_response();
    }
    let state = controller.state();
    let is_built = |build: &Build| build.is_done && build.request["env"]["SLUG_IMAGE_ID"] == *id;
    let Some(build) = state.builds.iter().find(|build| is_built(build)) else { return not_found() };
    let mut meta = json!({"blobstore": "true"});
    if let Some(defaults) = build.request["env"].get("BUILD_ENV_FLYNN_DEFAULTS") {
        meta["slugbuilder.defaults"] = defaults.clone();
    }
    if !state.plan.types.is_empty() {
        meta["slugbuilder.process_types"] = json!(state.plan.types);
    }
    if !state.plan.tools.is_empty() {
        meta["slugbuilder.tools"] = json!(json!(state.plan.tools).to_string());
    }
    meta["slugbuilder.dependencies"] = json!(json!(state.plan.dependencies).to_string());
    let verified = if state.plan.is_unverified { "true" } else { "read-back" };
    meta["slugbuilder.runtimes_verified"] = json!(verified);
    let manifest = json!({"_type": "application/vnd.flynn.image.manifest.v1+json",
        "rootfs": [{"layers": state.plan.layers}],
        "entrypoints": {"_default": {"args": ["/serve"]}}});
    Json(json!({"id": id, "type": "flynn", "uri": "http://y", "meta": meta, "manifest": manifest,
        "layer_url_template": "http://y/slugs/layers/{id}.squashfs"}))
    .into_response()
}

async fn create_artifact(State(controller): World, Json(mut image): Json<Value>) -> Response {
    let mut state = controller.state();
    image["id"] = json!(format!("0f0e0d0c-5555-4222-8333-{:012}", state.images.len()));
    state.images.push(image.clone());
    Json(image).into_response()
}

/// Merges with the real controller's code.
async fn deploy_build(
    State(controller): World,
    headers: axum::http::HeaderMap,
    Json(request): Json<NewBuildDeployment>,
) -> Response {
    controller.state().records.named.extend(headers.get(controller_api::BUILD_HEADER).cloned());
    let (step, build) = (request.step.unwrap(), &request.build);
    let slug = Path(build.artifact.as_ref().unwrap().to_string());
    let slug = artifact(State(controller.clone()), slug).await.into_body();
    let slug = axum::body::to_bytes(slug, 1 << 20).await.unwrap();
    let slug: Artifact = serde_json::from_slice(&slug).unwrap();
    let (id, mut state) = (controller.id(), controller.state());
    state.steps.push(step);
    if let Some((name, value)) = state.plan.set_before_deploy.take_if(|_| step == BuildStep::Deploy)
    {
        let mut changed = state.releases.last().cloned().unwrap();
        changed["id"] = json!(RUNNER);
        changed["env"][name] = json!(value);
        state.releases.push(changed);
    }
    let read = |release: &Value| -> Release { serde_json::from_value(release.clone()).unwrap() };
    let current = state.releases.last().map(read);
    let base = current.as_ref().and_then(|release| release.id.as_ref());
    let is_scaled = base.is_some_and(|id| state.formations.contains_key(id.as_str()));
    let app = App { id: APP.parse().ok(), name: NAME.to_owned(), ..App::default() };
    let (mut planned, _) =
        registry_api::build::plan(&app, current.as_ref(), is_scaled, build, &slug);
    let earlier = state.created.iter().map(read).find(|it| it.id == request.release);
    if let Some(earlier) = earlier.as_ref().filter(|_| request.base == planned.base) {
        planned.release = earlier.clone();
    } else {
        planned.release.id = id.parse().ok();
        state.created.push(json!(planned.release));
    }
    drop(state);
    let needs_command = earlier.is_some_and(|earlier| earlier.env != planned.release.env)
        && planned.release.processes.contains_key("release");
    if step == BuildStep::Deploy && !needs_command {
        let order = json!({"id": planned.release.id, "processes": planned.first_counts});
        planned.deployment = serde_json::from_value(deploy(&controller, &order)).ok();
    }
    Json(planned).into_response()
}

async fn releases(State(controller): World) -> Response {
    let state = controller.state();
    Json(state.releases.iter().chain(&state.created).collect::<Vec<_>>()).into_response()
}

fn deploy(controller: &Controller, order: &Value) -> Value {
    let id = controller.id();
    let (error, is_first) = {
        let mut state = controller.state();
        let current = state.releases.last().map_or(json!(""), |release| release["id"].clone());
        let at = state.created.iter().position(|release| release["id"] == order["id"]);
        let error = state.plan.deploy_error;
        if error.is_none() {
            let release = state.created.remove(at.unwrap());
            state.releases.push(release);
        }
        let count = order["processes"]["web"].as_u64();
        let before = current.as_str().and_then(|id| state.formations.get(id).copied());
        if let Some(before) = before.filter(|_| error.is_none()) {
            state.formations.insert(order["id"].as_str().unwrap().to_owned(), before);
        }
        if let Some(count) = count.filter(|_| error.is_none()) {
            let release = order["id"].as_str().unwrap().to_owned();
            state.formations.insert(release, u32::try_from(count).unwrap());
        }
        (error, count.is_some())
    };
    let status = if error.is_some() { "failed" } else { "complete" };
    let cancellation = match error.unwrap_or_default() {
        error if error.contains("was canceled") => Some(json!({})),
        error if error.contains("was replaced") => Some(json!({"replacement": "rollback"})),
        _ => None,
    };
    let ended = json!({"id": id, "status": status, "new_release": order["id"], "cancellation": cancellation,
        "finished_at": "2026-01-01T00:00:00Z"});
    controller.state().deployments.insert(id.clone(), ended);
    let event = |status, error: &str| {
        json!({"deployment": id, "release": order["id"], "status": status,
            "job_type": "web", "error": error, "canceled": cancellation.is_some() && status == "failed"})
    };
    controller.tell("deployment", &id, &event("pending", ""));
    if is_first {
        let waiting = "nothing listens on port 8080 yet; the program runs";
        controller.tell("deployment", &id, &event("pending", waiting));
        controller.tell("deployment", &id, &event("pending", waiting));
        if error.is_none() {
            let up = json!({"status": "pending", "job_type": "web", "job_state": "up"});
            controller.tell("deployment", &id, &up);
            controller.tell("deployment", &id, &up);
        }
    }
    controller.tell("deployment", &id, &event(status, error.unwrap_or_default()));
    json!({"id": id, "status": "pending"})
}

async fn deployments(State(controller): World) -> Response {
    Json(controller.state().deployments.values().cloned().collect::<Vec<_>>()).into_response()
}

/// The job of a release that failed printed two lines.
async fn log(Query(query): Query<BTreeMap<String, String>>) -> Response {
    let line = |text: &str| json!({"job_id": query["job_id"], "msg": text}).to_string();
    [line("starting"), line("Error: Cannot find module 'express'")].join("\n").into_response()
}

async fn deployment(State(controller): World, Path(id): Path<String>) -> Response {
    let known = controller.state().deployments.get(&id).cloned();
    known.map_or_else(not_found, |deployment| Json(deployment).into_response())
}

async fn events(
    State(controller): World,
    Query(query): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    let (past, receiver) = {
        let state = controller.state();
        let after = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
        let is_wanted = |event: &&Value| event["id"].as_u64() > after;
        let past = state.events.iter().filter(is_wanted).cloned().collect::<Vec<_>>();
        (past, controller.events.subscribe())
    };
    let past = if query.contains_key("past") { past } else { Vec::new() };
    let matches = move |event: &Value| {
        [("object_types", "object_type"), ("object_id", "object_id")]
            .into_iter()
            .all(|(asked, field)| query.get(asked).is_none_or(|asked| event[field] == **asked))
    };
    let state = (past.into_iter(), receiver);
    let events = futures_util::stream::unfold(state, async |(mut past, mut receiver)| {
        let event = match past.next() {
            Some(event) => event,
            None => receiver.recv().await.ok()?,
        };
        Some((event, (past, receiver)))
    });
    let events = events.filter(move |event| std::future::ready(matches(event)));
    sse::response(Box::pin(events.map(|event| Event::json(&event))))
}

async fn jobs(State(controller): World) -> Response {
    let state = controller.state();
    let failed = state.created.iter().enumerate().map(|(at, release)| {
        let uuid = format!("00000000-0000-4000-a000-{at:012}");
        json!({"id": format!("host-{uuid}"), "uuid": uuid, "type": "web", "name": "web.1", "state": "down",
            "release": release["id"], "exit_status": 1})
    });
    let jobs = state.builds.iter().enumerate().map(|(at, build)| {
        let ended = build.is_done || !build.signals.is_empty();
        json!({
            "uuid": format!("00000000-0000-4000-9000-{at:012}"),
            "type": "slugbuilder",
            "meta": build.request["meta"],
            "state": if ended { "down" } else { "up" },
        })
    });
    Json(jobs.chain(failed).collect::<Vec<_>>()).into_response()
}

async fn kill_job(State(controller): World, Path((_, id)): Path<(String, String)>) -> Response {
    controller.state().killed.push(id);
    StatusCode::OK.into_response()
}

async fn run_job(State(controller): World, mut request: Request) -> Response {
    let (response, upgrading) = kit_http::accept_upgrade(&mut request, host_api::UPGRADE_PROTOCOL);
    let body = axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap();
    let request: Value = serde_json::from_slice(&body).unwrap();
    if request["args"] != json!(["/builder/build.sh"]) {
        let exit = controller.state().plan.command_exit;
        controller.state().commands.push(request);
        controller.tasks.clone().spawn("command", async move {
            let Ok(mut connection) = upgrading.connection().await else { return };
            let output = ServerFrame::Data(Stream::Stdout, Bytes::from_static(b"migrated\n"));
            for frame in [output, ServerFrame::Exit(exit)] {
                connection.write_all(&frame.encode()).await.unwrap();
            }
            connection.flush().await.unwrap();
        });
        return response;
    }
    let at = {
        let mut state = controller.state();
        state.builds.push(Build { request, ..Build::default() });
        state.builds.len() - 1
    };
    let tasks = controller.tasks.clone();
    tasks.spawn("build", async move {
        let Ok(connection) = upgrading.connection().await else { return };
        let (reader, writer) = tokio::io::split(connection);
        let listening = listen(&controller, at, reader);
        tokio::join!(listening, work(&controller, at, writer));
    });
    response
}

async fn listen(controller: &Controller, at: usize, mut reader: impl tokio::io::AsyncRead + Unpin) {
    let mut buffer = BytesMut::new();
    loop {
        while let Some(frame) = ClientFrame::decode(&mut buffer).unwrap() {
            let build = &mut controller.state().builds[at];
            match frame {
                ClientFrame::Stdin(bytes) if bytes.is_empty() => build.is_fed = true,
                ClientFrame::Stdin(bytes) => build.stdin.extend_from_slice(&bytes),
                ClientFrame::Signal(number) => build.signals.push(number),
                ClientFrame::Resize { .. } => {}
            }
        }
        if reader.read_buf(&mut buffer).await.unwrap_or(0) == 0 {
            controller.state().builds[at].is_left = true;
            return;
        }
    }
}

/// Works on the source once it is whole, ends when it may; ends early when asked to.
async fn work(controller: &Controller, at: usize, mut writer: impl tokio::io::AsyncWrite + Unpin) {
    let plan = controller.state().plan.clone();
    let status = loop {
        let build = controller.state().builds[at].clone_state();
        let held = *controller.hold.borrow();
        match build {
            (_, true, _) | (_, _, true) => break None,
            (true, false, false) if !held => break Some(plan.exit),
            _ => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
        }
    };
    let Some(status) = status else { return };
    controller.state().builds[at].is_done = status == 0;
    // The split shows that lines do not come in whole frames.
    let bytes = Bytes::from(plan.output.into_bytes());
    let half = bytes.len() / 2;
    let frames = [
        ServerFrame::Data(Stream::Stdout, bytes.slice(..half)),
        ServerFrame::Data(Stream::Stdout, bytes.slice(half..)),
        ServerFrame::Data(Stream::Stderr, plan.errors.into()),
    ];
    for frame in frames {
        writer.write_all(&frame.encode()).await.unwrap();
    }
    if plan.exit_after_deployment.is_some() {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let mark = ServerFrame::Data(stream, Bytes::from_static(slug::PUBLISHED));
            writer.write_all(&mark.encode()).await.unwrap();
        }
        writer.flush().await.unwrap();
        while controller.state().releases.len() <= at {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }
    let exit = ServerFrame::Exit(plan.exit_after_deployment.unwrap_or(status));
    writer.write_all(&exit.encode()).await.unwrap();
    writer.flush().await.unwrap();
}

impl Build {
    fn clone_state(&self) -> (bool, bool, bool) {
        (self.is_fed, !self.signals.is_empty(), self.is_left)
    }

    /// The files of the source, with their modes; directories end with a slash.
    pub(crate) fn files(&self) -> BTreeMap<Vec<u8>, Entry> {
        let mut archive = tar::Archive::new(&self.stdin[..]);
        let read = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
            let mut entry = entry.unwrap();
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut entry, &mut bytes).unwrap();
            let header = entry.header();
            let found = Entry {
                mode: header.mode().unwrap(),
                time: header.mtime().unwrap(),
                link: entry.link_name_bytes().map(std::borrow::Cow::into_owned),
                bytes,
            };
            (entry.path_bytes().into_owned(), found)
        };
        archive.entries().unwrap().map(read).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) mode: u32,
    pub(crate) time: u64,
    pub(crate) link: Option<Vec<u8>>,
    pub(crate) bytes: Vec<u8>,
}

/// Waits until the newest build has reached some state.
pub(crate) async fn until(what: &str, mut reached: impl FnMut() -> bool) {
    let all = async {
        while !reached() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), all)
        .await
        .unwrap_or_else(|_| panic!("not in time: {what}"));
}
