//! A release that responds is never replaced by one that does not, however it breaks and however it is deployed.
//! `restores::responses` has the same table for restores from backups.

use std::time::Duration;

use controller_api::{
    ComposeFile, ComposeRequest, ComposeSource, Deployment, DeploymentStatus, JobState,
    OperationStatus, ProbeMode, Promotion, ScalingPolicy,
};
use fixture::JobBehaviour::{self, Crash, CrashLater, ExitZero, Serve};
use fixture::{COMPONENT_KEY, FakeBuilder, Reply, TestCluster, eventually};
use serde_json::{Value, json};

use crate::kept_builds::{image, slug};

/// The name of the compose service's app too.
const APP: &str = "shop-web";
pub(crate) const WORKS: JobBehaviour = Serve(Reply::Status(404));
/// The ways to break, each with the cause that the error names.
pub(crate) const BREAKS: [(JobBehaviour, &str); 7] = [
    (Crash, "exited with status 3"),
    (ExitZero, "exited with status 0"),
    (CrashLater, "exited with status 4"),
    (Serve(Reply::Nothing), "startup probe"),
    (Serve(Reply::Status(500)), "status 500"),
    (Serve(Reply::FailsAfterProbe), "status 500"),
    (Serve(Reply::ClosesAfterProbe), "does not"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Push,
    Image,
    Variable,
    Promotion,
    Rollback,
    Compose,
}

struct Shop {
    cluster: TestCluster,
    /// A release that the app has had before the current one.
    earlier: String,
}

impl Shop {
    /// An app whose current release has one job with this behaviour.
    async fn start(way: Way, behaviour: JobBehaviour) -> Self {
        let keys = kit_auth::Keys::parse(COMPONENT_KEY);
        let cluster = TestCluster::start_with(|config| config.component_keys = keys).await;
        cluster.scheduler.set_rule(move |_| behaviour);
        let mut shop = Self { cluster, earlier: String::new() };
        if way == Way::Compose {
            FakeBuilder::start(&shop.cluster).await;
        } else {
            shop.cluster.post("/apps", &json!({ "name": APP }).to_string()).await.ok();
            shop.cluster.post("/apps", r#"{"name": "staging"}"#).await.ok();
        }
        let first = if matches!(way, Way::Image | Way::Compose) { way } else { Way::Push };
        shop.deploy(first, "web").await.unwrap();
        shop.earlier = shop.current().await;
        if way == Way::Rollback {
            shop.deploy(Way::Variable, "web").await.unwrap();
        }
        shop
    }

    async fn current(&self) -> String {
        self.cluster.release(APP).await["id"].as_str().unwrap().to_owned()
    }

    /// Gives all releases but the current one this behaviour.
    async fn next_release(&self, current: JobBehaviour, next: JobBehaviour) {
        self.cluster.scheduler.set_behaviour(&self.current().await, current);
        self.cluster.scheduler.set_rule(move |_| next);
    }

    /// Deploys a release whose build has these process types, and returns the deployment or its error.
    async fn deploy(&self, way: Way, types: &str) -> Result<Deployment, String> {
        let api = self.cluster.api();
        let unique = kit_ids::ArtifactId::random();
        let refusal = |error: kit_http::ClientError| error.to_string();
        match way {
            Way::Push => {
                let build = slug(&self.cluster, types, json!({})).await;
                api.deploy_build(APP, &build).await.map_err(refusal)?;
            }
            Way::Image => {
                let build = image(&self.cluster, json!({"procfile": {types: ["run"]}})).await;
                api.deploy_build(APP, &build).await.map_err(refusal)?;
            }
            Way::Variable => {
                let change = json!({"set": {"VERSION": unique}}).to_string();
                self.cluster.patch(&format!("/apps/{APP}/env"), &change).await.ok();
            }
            Way::Promotion => {
                let build = slug(&self.cluster, types, json!({"formation": {"web": 0}})).await;
                api.deploy_build("staging", &build).await.unwrap();
                self.cluster.settle("staging").await;
                let promotion = Promotion { from: "staging".to_owned(), release: String::new() };
                let mut events = api.promote(APP, &promotion).await.map_err(refusal)?;
                while let Some(event) = events.next_json::<Value>().await {
                    event.map_err(|error| error.to_string())?;
                }
            }
            Way::Rollback => {
                let earlier = self.earlier.parse().unwrap();
                let current = self.current().await.parse().unwrap();
                let counts = controller_api::ProcessCounts::new();
                api.deploy_from(APP, &earlier, Some(&current), &counts).await.map_err(refusal)?;
            }
            Way::Compose => self.compose_up(unique.as_str()).await?,
        }
        self.result().await
    }

    async fn compose_up(&self, version: &str) -> Result<(), String> {
        let api = self.cluster.api();
        let yaml = format!(
            "services: {{web: {{image: 'shop:1', ports: ['80:80'], environment: [VERSION={version}]}}}}"
        );
        let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
        let mut request = ComposeRequest::up(ComposeSource { files, ..ComposeSource::default() });
        request.digest = Some(api.plan_compose("shop", &request).await.unwrap().digest);
        let mut operation = api.start_compose("shop", &request).await.unwrap();
        while operation.status == OperationStatus::Running {
            operation = api.await_compose_progress(&operation).await.unwrap();
        }
        operation.error.map_or(Ok(()), Err)
    }

    /// The newest deployment once it has finished, or its error.
    async fn result(&self) -> Result<Deployment, String> {
        let newest = async || self.cluster.api().deployments(APP).await.unwrap().remove(0);
        eventually("the deployment finishes", async || newest().await.finished_at.is_some()).await;
        let deployment = newest().await;
        if deployment.status == Some(DeploymentStatus::Complete) {
            return Ok(deployment);
        }
        let id = deployment.id.unwrap();
        let query = format!("SELECT failure FROM deployments WHERE id = '{id}'");
        let client = self.cluster.database.pool().client().await.unwrap();
        Err(client.query_one(&query, &[]).await.unwrap().get(0))
    }

    /// Ends the wait of a deployment as soon as a probe holds its job back.
    async fn without_waiting<T>(&self, deployment: impl Future<Output = T>) -> T {
        let expire = async {
            loop {
                let query = "UPDATE deployments SET deploy_timeout = 0 WHERE finished_at IS NULL AND new_release_id IN \
                     (SELECT release_id FROM jobs WHERE state = 'starting' AND host_error LIKE 'the startup probe%')";
                self.cluster.sql(query).await;
                self.expire_if_reported().await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            result = deployment => result,
            never = expire => never,
        }
    }

    /// The same once the worker has reported that a job does not pass its own probe.
    async fn expire_if_reported(&self) {
        let api = self.cluster.api();
        let Some(id) = api.deployments(APP).await.unwrap().remove(0).id else { return };
        let path = format!("/events?object_types=deployment&object_id={id}");
        if self.cluster.get(&path).await.body.contains("startup probe's connection") {
            self.cluster
                .sql(&format!("UPDATE deployments SET deploy_timeout = 0 WHERE id = '{id}'"))
                .await;
        }
    }

    /// The UUIDs of the jobs that are up.
    async fn serving(&self) -> Vec<String> {
        let jobs = self.cluster.api().jobs(APP).await.unwrap().into_iter();
        let up = jobs.filter(|job| job.state == Some(JobState::Up));
        up.map(|job| job.uuid.unwrap().to_string()).collect()
    }
}

/// Lets an app's web process go to sleep.
pub(crate) async fn fall_asleep(cluster: &TestCluster, app: &str) {
    crate::autoscaling::router(cluster).await.lock().service = format!("{app}-web");
    let policy =
        ScalingPolicy { sleep_after: Some(Duration::from_secs(3600).into()), autoscale: None };
    cluster.api().set_scaling_policy(app, "web", &policy).await.unwrap();
    cluster
        .sql("UPDATE scaling_policies SET active_at = now() - interval '1 day'; NOTIFY events")
        .await;
    let is_asleep = async || {
        let jobs = cluster.api().jobs(app).await.unwrap();
        jobs.iter().all(|job| job.state == Some(JobState::Down))
    };
    eventually("it sleeps", is_asleep).await;
}

async fn broken_releases_fail(way: Way) {
    let shop = Shop::start(way, WORKS).await;
    let release = shop.current().await;
    let jobs = shop.serving().await;
    assert_eq!(jobs.len(), 1);
    for (behaviour, cause) in BREAKS {
        shop.next_release(WORKS, behaviour).await;
        let deployment = shop.deploy(way, "web");
        // A job that crashes later also refuses the probe, which must not end the wait before the crash.
        let result = if matches!(behaviour, Serve(_)) {
            shop.without_waiting(deployment).await
        } else {
            deployment.await
        };
        let error = result.unwrap_err();
        assert!(error.contains(cause), "{behaviour:?}: {error}");
        assert_eq!(shop.current().await, release, "{behaviour:?}");
        eventually("only the old job is up", async || shop.serving().await == jobs).await;
    }
    let registered = shop.cluster.scheduler.registered_replies();
    assert!(!registered.contains(&Reply::Status(500)) && !registered.contains(&Reply::Nothing));

    shop.next_release(WORKS, WORKS).await;
    if matches!(way, Way::Push | Way::Promotion) {
        let error = shop.deploy(way, "worker").await.unwrap_err();
        let cause = "it has no process type web, which is running and serves shop-web.example.test";
        assert!(error.contains(cause), "{error}");
        assert_eq!(shop.serving().await, jobs);
    }
    assert_eq!(shop.deploy(way, "web").await.unwrap().warnings, [""; 0]);
    assert_ne!(shop.current().await, release);
}

#[tokio::test]
async fn a_broken_push_fails() {
    broken_releases_fail(Way::Push).await;
}

#[tokio::test]
async fn a_broken_image_fails() {
    broken_releases_fail(Way::Image).await;
}

#[tokio::test]
async fn a_breaking_variable_fails() {
    broken_releases_fail(Way::Variable).await;
}

#[tokio::test]
async fn a_broken_promotion_fails() {
    broken_releases_fail(Way::Promotion).await;
}

#[tokio::test]
async fn a_broken_rollback_fails() {
    broken_releases_fail(Way::Rollback).await;
}

#[tokio::test]
async fn a_broken_compose_service_fails() {
    broken_releases_fail(Way::Compose).await;
}

#[tokio::test]
async fn a_restart_keeps_jobs_that_respond() {
    let shop = Shop::start(Way::Push, WORKS).await;
    let jobs = shop.serving().await;
    shop.cluster.scheduler.set_rule(|_| Serve(Reply::Status(500)));
    shop.cluster.api().restart(APP, "").await.unwrap();
    let failed = async {
        let newest = async || shop.cluster.api().deployments(APP).await.unwrap().remove(0).status;
        eventually("the restart fails", async || newest().await == Some(DeploymentStatus::Failed))
            .await;
    };
    shop.without_waiting(failed).await;
    assert_eq!(shop.serving().await, jobs);
}

#[tokio::test]
async fn a_release_without_the_routed_type_is_deployed_once_that_is_stopped() {
    let shop = Shop::start(Way::Push, WORKS).await;
    let scale = async |count: u32| {
        let path = format!("/apps/{APP}/formations/{}", shop.current().await);
        shop.cluster.put(&path, &json!({"processes": {"web": count}}).to_string()).await.ok();
        shop.cluster.settle(APP).await;
    };
    let with_web = shop.current().await;
    scale(0).await;
    shop.deploy(Way::Push, "worker").await.unwrap();
    let without_web = shop.current().await;
    let shop = Shop { earlier: with_web, ..shop };
    shop.deploy(Way::Rollback, "").await.unwrap();
    let path = format!("/apps/{APP}/formations/{}", shop.current().await);
    shop.cluster.put(&path, r#"{"processes": {"web": 2}}"#).await.ok();
    shop.cluster.settle(APP).await;

    let shop = Shop { earlier: without_web, ..shop };
    let error = shop.deploy(Way::Rollback, "").await.unwrap_err();
    assert!(error.contains("stop it first with `flynn -a shop-web scale web=0`"), "{error}");
    assert_eq!(shop.serving().await.len(), 2);
}

#[tokio::test]
async fn apps_that_do_no_worse_than_before_are_deployed() {
    use Reply::{NotHttp, Nothing, OnlyFor, Status};
    let own_host = OnlyFor("shop-web.example.test");
    let shop = Shop::start(Way::Push, Serve(NotHttp)).await;
    assert!(shop.result().await.unwrap().warnings[0].contains("probe off"));
    let mut current = NotHttp;
    for (next, warning) in [
        (NotHttp, "with HTTP"),
        (Nothing, "does not respond"),
        (Status(500), "status 500"),
        (Status(500), "status 500"),
        (Status(401), ""),
        (own_host, ""),
        (own_host, ""),
        (Status(503), "status 503"),
        (Status(302), ""),
    ] {
        shop.next_release(Serve(current), Serve(next)).await;
        let warnings = shop.deploy(Way::Variable, "").await.unwrap().warnings.concat();
        assert!(warnings.contains(warning), "{next:?}: {warnings}");
        assert_eq!(warnings.is_empty(), warning.is_empty(), "{next:?}: {warnings}");
        current = next;
    }
}

#[tokio::test]
async fn the_probe_can_be_turned_off_and_yields_to_a_health_check() {
    let shop = Shop::start(Way::Push, WORKS).await;
    let probe = async || {
        let scheduler = fixture::server::client(&shop.cluster.running, COMPONENT_KEY);
        let formations =
            controller_api::Client::from_http(scheduler).resolved_formations().await.unwrap();
        formations[0].release.as_ref().unwrap().processes["web"].check().unwrap().probe
    };
    let switch = async |state: &str| {
        let meta = json!({"meta": {"flynn-startup-probe": state}}).to_string();
        shop.cluster.post(&format!("/apps/{APP}"), &meta).await
    };
    assert_eq!(probe().await, Some(ProbeMode::Optional));
    assert!(switch("no").await.body.contains("must be"));
    switch("off").await.ok();
    assert_eq!(probe().await, None);
    shop.next_release(WORKS, Serve(Reply::Status(500))).await;
    assert_eq!(shop.deploy(Way::Variable, "").await.unwrap().warnings, [""; 0]);

    switch("on").await.ok();
    shop.cluster.put(&format!("/apps/{APP}/processes/web/check"), r#"{"path": "/up"}"#).await.ok();
    assert_eq!(shop.result().await.unwrap().warnings, [""; 0]);
    assert_eq!(probe().await, None);
}

#[tokio::test]
async fn a_release_with_a_volume_that_never_responds_is_rolled_back() {
    let shop = Shop::start(Way::Push, WORKS).await;
    let mut release = shop.cluster.release(APP).await;
    release["id"].take();
    release["processes"]["web"]["volumes"] = json!([{"path": "/data"}]);
    let earlier = shop.cluster.post("/releases", &release.to_string()).await.field("id");
    let shop = Shop { earlier, ..shop };
    shop.deploy(Way::Rollback, "").await.unwrap();
    let release = shop.current().await;
    let jobs = shop.serving().await;

    shop.next_release(WORKS, Serve(Reply::Nothing)).await;
    let error = shop.without_waiting(shop.deploy(Way::Variable, "")).await.unwrap_err();
    assert!(error.ends_with("To skip the probe: flynn deployment probe off"), "{error}");
    assert_eq!(shop.current().await, release);
    eventually("the old release has a job", async || shop.serving().await.len() == 1).await;
    assert_ne!(shop.serving().await, jobs);
}

#[tokio::test]
async fn a_sleeping_release_is_protected() {
    for way in [Way::Variable, Way::Rollback] {
        let shop = Shop::start(way, WORKS).await;
        let release = shop.current().await;
        fall_asleep(&shop.cluster, APP).await;
        shop.next_release(WORKS, Serve(Reply::Status(500))).await;
        let error = shop.without_waiting(shop.deploy(way, "")).await.unwrap_err();
        assert!(error.contains("status 500"), "{way:?}: {error}");
        assert_eq!(shop.current().await, release);
    }
}
