//! Canceling deployments. The commands are tested in the CLI's `cancel`.

use controller_api::{Deployment, DeploymentStatus, JobState, RunState};
use fixture::{JobBehaviour, On, TestCluster, eventually};
use serde_json::json;

use crate::kept_builds::slug;

async fn set(cluster: &TestCluster, name: &str) -> Deployment {
    let change = serde_json::from_value(json!({"set": {name: "1"}})).unwrap();
    cluster.api().change_env("shop", &change).await.unwrap().deployment
}

fn path(app: &str, deployment: &Deployment) -> String {
    format!("/apps/{app}/deployments/{}/cancel", deployment.id.as_ref().unwrap())
}

async fn count_jobs(cluster: &TestCluster, release: &str, state: JobState) -> usize {
    let jobs = cluster.api().jobs("shop").await.unwrap().into_iter();
    jobs.filter(|job| job.release.as_ref().unwrap().as_str() == release && job.state == Some(state))
        .count()
}

#[tokio::test]
async fn a_deployer_cancels_while_no_worker_runs() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    cluster.app("other").await;
    cluster.scheduler.set_rule(|release| match release.env.contains_key("HANG") {
        true => JobBehaviour::Hang,
        false => JobBehaviour::Work,
    });
    let deployment = set(&cluster, "HANG").await;
    let new = deployment.new_release.clone().unwrap().to_string();
    let starts = async || count_jobs(&cluster, &new, JobState::Starting).await == 1;
    eventually("its job starts", starts).await;
    cluster.kill_worker().await;

    let cancel = path("shop", &deployment);
    let viewer = cluster.user("bob", "viewer", On::App("shop")).await;
    let deployer = cluster.user("ada", "deployer", On::App("shop")).await;
    assert_eq!(viewer.post(&cancel, "{}").await.status, 403);
    assert_eq!(cluster.post(&path("other", &deployment), "{}").await.status, 404);
    assert_eq!(deployer.post(&cancel, r#"{"replacement": "change"}"#).await.status, 409);
    assert_eq!(
        deployer.post(&cancel, "{}").await.ok()["cancellation"]["author"],
        "ada@example.com"
    );
    assert_eq!(deployer.post(&cancel, "{}").await.status, 409);
    cluster.start_worker().await;
    cluster.settle("shop").await;

    // This is all that older clients read.
    let last = cluster.api().last_deployment_event("shop", &deployment.id.unwrap()).await;
    let last = last.unwrap().unwrap();
    assert_eq!(last.status, Some(DeploymentStatus::Failed));
    assert_eq!(last.error, "the deployment of v2 (Set HANG) was canceled by ada@example.com");
    assert_eq!(count_jobs(&cluster, &new, JobState::Starting).await, 0);
    assert!(!cluster.env("shop").await.contains_key("HANG"));
    assert!(cluster.get("/audit").await.body.contains("Cancel a deployment"));
    assert!(!cluster.get("/app-statuses").await.body.contains("deployment-failed"));

    let complete = set(&cluster, "A").await;
    cluster.settle("shop").await;
    let late = cluster.post(&path("shop", &complete), "{}").await;
    assert!(late.status == 409 && late.body.contains("already completed"), "{late:?}");
}

/// Each round cancels later, so that some requests meet the worker's last steps.
#[tokio::test]
async fn an_accepted_cancellation_is_never_deployed() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    for round in 0..8 {
        let name = format!("ROUND_{round}");
        let deployment = set(&cluster, &name).await;
        tokio::time::sleep(std::time::Duration::from_millis(round * 80)).await;
        let response = cluster.post(&path("shop", &deployment), "{}").await;
        cluster.settle("shop").await;
        let expected = if cluster.env("shop").await.contains_key(&name) { 409 } else { 200 };
        assert_eq!(response.status, expected, "{response:?}");
        let current = cluster.release("shop").await["id"].take();
        let is_up =
            async || count_jobs(&cluster, current.as_str().unwrap(), JobState::Up).await == 1;
        eventually("the current release runs", is_up).await;
    }
}

#[tokio::test]
async fn a_first_deployment_is_canceled_with_its_release_command() {
    let cluster = TestCluster::start_without_worker().await;
    cluster.post("/apps", r#"{"name": "shop"}"#).await.ok();
    let api = cluster.api();
    let mut build = slug(&cluster, "web,release", json!({})).await;
    build.step = "keep".parse().ok();
    api.deploy_build("shop", &build).await.unwrap();
    let deployment = api.redeploy("shop").await.unwrap();
    let cancel = path("shop", &deployment);
    assert_eq!(cluster.post(&cancel, r#"{"replacement": "rollback"}"#).await.status, 409);
    cluster.post(&cancel, "{}").await.ok();
    cluster.start_worker().await;
    cluster.settle("shop").await;
    let run = api.run("shop", &deployment.command_run.unwrap()).await.unwrap();
    assert_eq!(run.state, RunState::Canceled);
    assert_eq!(api.app("shop").await.unwrap().release, None);
    assert!(api.jobs("shop").await.unwrap().is_empty());
}

#[tokio::test]
async fn a_canceled_restart_keeps_the_old_jobs() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    cluster.kill_worker().await;
    let api = cluster.api();
    let restart = api.restart("shop", "").await.unwrap();
    cluster.post(&path("shop", &restart), "{}").await.ok();
    cluster.start_worker().await;
    cluster.settle("shop").await;
    let last = api.last_deployment_event("shop", &restart.id.unwrap()).await.unwrap().unwrap();
    assert_eq!(last.error, "the restart was canceled");
    let jobs = api.jobs("shop").await.unwrap().into_iter();
    let up = jobs.filter(|job| job.state == Some(JobState::Up)).filter_map(|job| job.uuid);
    assert_eq!(Vec::from_iter(up), restart.restart.unwrap().jobs);
}
