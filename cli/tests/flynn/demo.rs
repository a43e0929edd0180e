//! A test cluster with the app `demo`, and a user whose requests to it are recorded.

use std::ops::Deref;

use axum::extract::Query;
use axum::routing::get;
use axum::{Json, Router};
use discoverd_api::Instance;
use fixture::{KEY, On, TestCluster, User, serve};
use serde_json::{Value, json};

use crate::controller::Controller;
use crate::invocation::{CommandOutput, TestUser};

/// It dereferences to its cluster.
pub(crate) struct Demo {
    cluster: TestCluster,
    /// Forwards the user's requests, except those for which the test scripts a response.
    pub(crate) proxy: Controller,
    pub(crate) user: TestUser,
    /// The ID of the app.
    pub(crate) id: String,
    /// The ID of its first release.
    pub(crate) first: String,
}

impl Deref for Demo {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

/// The first release of `demo`, unless a test has its own.
pub(crate) fn release() -> Value {
    json!({
        "env": {"FOO": "bar"},
        "meta": {"k": "v"},
        "processes": {
            "web": {"args": ["/bin/web"], "env": {"WEBVAR": "1"}},
            "worker": {"args": ["/bin/worker"]},
        },
    })
}

pub(crate) fn uuid(number: u32) -> String {
    format!("0f000000-0000-4000-8000-{number:012}")
}

/// A member that must be a string.
#[track_caller]
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

/// Registers a router that has always applied the stored routes.
pub(crate) async fn start_router(cluster: &TestCluster) {
    let api = cluster.api();
    let routes = async move |Query(pairs): Query<Vec<(String, String)>>| {
        Json(api.app_routes(pairs[0].1.rsplit('/').next().unwrap()).await.unwrap())
    };
    let addr = serve(&cluster.tasks, Router::new().route("/routes", get(routes))).await;
    cluster.discoverd.register("router-api", Instance::new("http", &addr.to_string()));
}

impl Demo {
    /// The app has no jobs, so its deployments complete at once.
    pub(crate) async fn start() -> Self {
        Self::with(release(), json!({})).await
    }

    /// One `web` job is up.
    pub(crate) async fn running() -> Self {
        Self::with(release(), json!({"web": 1})).await
    }

    pub(crate) async fn with(release: Value, counts: Value) -> Self {
        let cluster = TestCluster::start().await;
        let id = cluster.app_with("demo", release, counts).await;
        let first = text(&cluster.release("demo").await["id"]);
        let proxy = Controller::in_front_of(&cluster).await;
        let demo = Self { user: TestUser::at(&proxy.url, KEY), cluster, proxy, id, first };
        start_router(&demo).await;
        demo
    }

    /// Continues as `dev@example.com`, who has one role and [`fixture::PASSWORD`].
    pub(crate) async fn log_in(&mut self, role: &str, on: On<'_>) -> User {
        let user = self.cluster.user("dev", role, on).await;
        self.set_password(&user).await;
        self.user = TestUser::at(&self.proxy.url, &user.token);
        user
    }

    /// Creates an app without a release, and returns its ID.
    pub(crate) async fn empty_app(&self, name: &str) -> String {
        self.post("/apps", &json!({"name": name}).to_string()).await.field("id")
    }

    /// The ID of the current release of `demo`.
    pub(crate) async fn current(&self) -> String {
        text(&self.release("demo").await["id"])
    }

    pub(crate) async fn flynn(&self, words: &str) -> CommandOutput {
        self.user.flynn(words).await
    }

    /// Runs a command that must succeed.
    pub(crate) async fn succeeds(&self, words: &str) -> CommandOutput {
        let output = self.flynn(words).await;
        assert_eq!(output.status, 0, "{words}: {output:?}");
        output
    }

    /// Runs a command that must fail with this text in its error.
    pub(crate) async fn fails(&self, words: &str, error: &str) {
        let output = self.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(error), "{words}: {error}: {output:?}");
    }

    pub(crate) async fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.succeeds(words).await.out).unwrap()
    }

    /// Runs a command and compares its whole output, as [`TestUser::check`] does. `{release}` stands for the release
    /// of `demo` that is current afterwards.
    pub(crate) async fn check(&self, words: &str, status: u8, lines: &[&str]) {
        let output = self.flynn(words).await;
        let release = self.get("/apps/demo/release").await;
        let release = if release.status == 200 { release.field("id") } else { String::new() };
        let lines: Vec<_> = lines.iter().map(|line| line.replace("{release}", &release)).collect();
        TestUser::check(&output, status, &Vec::from_iter(lines.iter().map(String::as_str)));
    }

    #[track_caller]
    pub(crate) fn assert_unchanged(&self) {
        assert!(self.proxy.changes().is_empty(), "{:?}", self.proxy.changes());
    }

    /// Runs `flynn -a APP resource add ARGUMENTS`, and returns the new resource.
    pub(crate) async fn add_database(&self, app: &str, arguments: &str) -> Value {
        let list = async || self.get(&format!("/apps/{app}/resources")).await.ok();
        let before = list().await;
        let output = TestUser::of(self).flynn(&format!("-a {app} resource add {arguments}")).await;
        assert_eq!(output.status, 0, "{output:?}");
        let is_new =
            |it: &&Value| before.as_array().unwrap().iter().all(|old| old["id"] != it["id"]);
        list().await.as_array().unwrap().iter().find(is_new).unwrap().clone()
    }

    /// Records a job of the first release as a scheduler does. `job` adds to and replaces the default members.
    pub(crate) async fn record_job(&self, number: u32, job: Value) {
        let uuid = uuid(number);
        let mut body = json!({
            "id": format!("host0-{uuid}"), "uuid": uuid, "host_id": "host0", "app": self.id,
            "release": self.first, "type": "web", "state": "up",
        });
        let members = body.as_object_mut().unwrap();
        members.extend(job.as_object().unwrap().clone());
        members.retain(|_, value| !value.is_null());
        self.put(&format!("/apps/demo/jobs/{uuid}"), &body.to_string()).await.ok();
    }

    /// Records a volume of 5 GB of an app's `web` type as a scheduler does, and returns its ID.
    pub(crate) async fn record_volume(&self, app: &str, number: u32, path: &str) -> String {
        let (id, release) = (uuid(number), self.release(app).await);
        let body = json!({
            "id": id, "host_id": "host0", "type": "data", "state": "created", "app": release["app_id"],
            "release": release["id"], "job_type": "web", "path": path, "size": 5_u64 << 30,
        });
        self.put(&format!("/volumes/{id}"), &body.to_string()).await.ok();
        id
    }

    /// Adds an HTTP route to the service `APP-web`, and returns it. `route` has its other members.
    pub(crate) async fn add_route(&self, app: &str, domain: &str, mut route: Value) -> Value {
        (route["type"], route["domain"]) = (json!("http"), json!(domain));
        (route["service"], route["drain_backends"]) = (json!(format!("{app}-web")), json!(true));
        self.post(&format!("/apps/{app}/routes"), &route.to_string()).await.ok()
    }

    /// Registers a router of an earlier version.
    pub(crate) async fn start_old_router(&self) {
        let addr = serve(&self.tasks, Router::new()).await.to_string();
        let job = format!("host2-{}", uuid(1));
        self.discoverd
            .register("router-api", Instance::new("http", &addr).with_meta("FLYNN_JOB_ID", &job));
    }

    /// Registers a log aggregator that has these lines for every app. It applies the filters of a request.
    pub(crate) async fn start_aggregator(&self, lines: Vec<Value>) {
        let log = async move |Query(filters): Query<Vec<(String, String)>>| {
            let allows = |line: &Value, (name, wanted): &(String, String)| {
                let member = if name == "stream_types" { "stream" } else { name };
                line[member].as_str().is_none_or(|own| wanted.split(',').any(|it| it == own))
            };
            let found =
                lines.iter().filter(|line| filters.iter().all(|filter| allows(line, filter)));
            found.map(|line| format!("{line}\n")).collect::<String>()
        };
        let addr = serve(&self.tasks, Router::new().route("/log/{app}", get(log))).await;
        let instance = Instance::new("tcp", &addr.to_string());
        self.discoverd
            .register("logaggregator", instance.with_meta("http_port", &addr.port().to_string()));
    }
}
