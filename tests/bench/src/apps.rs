//! Creates and deploys many small apps through the controller's API.

use std::time::Duration;

use anyhow::{Context as _, bail};
use cluster_tests::Platform;
use controller_api::{App, Client, DeploymentStatus, ProcessCounts, Release};
use discoverd_api::Servers;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_ids::{AppId, ArtifactId, ReleaseId};
use serde_json::json;

/// As many as the worker deploys at a time, and some that are being created or deleted.
const CONCURRENCY: usize = 14;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Apps {
    pub(crate) controller: Client,
    pub(crate) discoverd: discoverd_api::Client,
    artifacts: Vec<ArtifactId>,
}

impl Apps {
    pub(crate) async fn connect(platform: &Platform) -> anyhow::Result<Self> {
        let discoverd = discoverd_api::Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
        let instances = discoverd.instances("controller").await?;
        let addr = &instances.first().context("no controller is registered")?.addr;
        let controller = Client::new(&format!("http://{addr}"), &platform.key()?)?;
        // This app keeps the image when the others are deleted.
        platform.app("image", &json!({})).await?;
        let artifacts = controller.app_release("image").await?.artifacts;
        Ok(Self { controller, discoverd, artifacts })
    }

    /// Creates an app with its default route.
    pub(crate) async fn create(&self, name: &str) -> anyhow::Result<AppId> {
        let app = App { name: name.to_owned(), ..App::default() };
        self.controller.create_app(&app).await?.id.context("the app has no ID")
    }

    /// Creates a release with a web server that has an HTTP health check.
    pub(crate) async fn release(&self, app: &AppId, name: &str) -> anyhow::Result<ReleaseId> {
        let check = json!({"type": "http", "path": "/"});
        let service = json!({"name": format!("{name}-web"), "create": true, "check": check});
        let web = json!({
            "args": ["/bin/test-apps", "ping"],
            "ports": [{"port": 8080, "proto": "tcp", "service": service}],
        });
        let release = Release {
            app_id: Some(app.clone()),
            artifacts: self.artifacts.clone(),
            processes: serde_json::from_value(json!({ "web": web }))?,
            ..Release::default()
        };
        self.controller.create_release(&release).await?.id.context("the release has no ID")
    }

    /// Deploys a release and waits until it runs. An app's first release gets one job.
    pub(crate) async fn deploy(
        &self,
        app: &str,
        release: &ReleaseId,
        current: Option<&ReleaseId>,
    ) -> anyhow::Result<()> {
        let counts: ProcessCounts =
            current.is_none().then(|| ("web".into(), 1)).into_iter().collect();
        let mut deployment = self.controller.deploy_from(app, release, current, &counts).await?;
        let id = deployment.id.clone().context("the deployment has no ID")?;
        while deployment.finished_at.is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            deployment = self.controller.deployment(&id).await?;
        }
        if deployment.status == Some(DeploymentStatus::Failed) {
            let jobs = self.controller.jobs(app).await?;
            bail!("cannot deploy {app}: {jobs:?}");
        }
        Ok(())
    }
}

/// The number of apps: `BENCH_APPS`, or 1,000.
pub(crate) fn count() -> anyhow::Result<u16> {
    std::env::var("BENCH_APPS").map_or(Ok(1000), |text| text.parse().context("invalid BENCH_APPS"))
}

/// Runs `work` for several numbers at a time.
pub(crate) async fn concurrently(
    numbers: impl Iterator<Item = u16>,
    work: impl AsyncFn(u16) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    stream::iter(numbers)
        .map(|number| work(number))
        .buffer_unordered(CONCURRENCY)
        .try_collect()
        .await
}
