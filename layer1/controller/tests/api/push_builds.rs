//! The builds of pushes. The tests play gitreceive's part.

use controller_api::{
    BuildOutcome, BuildReport, BuildState, BuildStep, Client, DeploymentStatus, FetchedCommit,
    NewBuild, NewPush, PushClaim, Release,
};
use fixture::{JobBehaviour, On, TestCluster, eventually};
use serde_json::json;

use crate::kept_builds::slug;

const APP: &str = "shop";

async fn start() -> TestCluster {
    let cluster = TestCluster::start().await;
    cluster.post("/apps", &json!({ "name": APP }).to_string()).await.ok();
    cluster
}

async fn push(api: &Client) -> PushClaim {
    let (commit, message) = ("a".repeat(40), "Fix\u{1b}[2J".to_owned());
    let commit = Some(FetchedCommit { commit, message, ..FetchedCommit::default() });
    api.record_push(APP, &NewPush { commit }).await.unwrap().unwrap()
}

fn last_report(claim: &PushClaim, outcome: BuildOutcome) -> BuildReport {
    let (token, output) = (claim.token.clone(), "output\n".to_owned());
    BuildReport { token, output, outcome: Some(outcome), ..BuildReport::default() }
}

#[tokio::test]
async fn pushes_bypass_the_queue_and_are_never_run_again() {
    let cluster = start().await;
    let api = cluster.api();
    let image = NewBuild { image: Some("nginx".to_owned()), ..NewBuild::default() };
    let queued = api.create_build(APP, &image).await.unwrap();
    let [done, interrupted, killed] = [push(&api).await, push(&api).await, push(&api).await];
    assert_eq!(api.claim_build().await.unwrap().unwrap().id, queued.id);

    api.report_build(&done.id, &last_report(&done, BuildOutcome::Succeeded)).await.unwrap();
    let build = api.build(APP, "2").await.unwrap();
    assert!(build.is_of_push() && build.state == BuildState::Succeeded, "{build:?}");
    assert_eq!(build.message, "Fix [2J");
    assert_eq!(api.build_output(APP, "2").await.unwrap(), "output\n");

    let report = last_report(&interrupted, BuildOutcome::Interrupted);
    assert!(api.report_build(&killed.id, &report).await.unwrap_err().is_conflict());
    api.report_build(&interrupted.id, &report).await.unwrap();
    assert_eq!(api.build(APP, "3").await.unwrap().state, BuildState::Canceled);

    cluster.sql("UPDATE builds SET claimed_until = now() WHERE is_attached").await;
    let read = async || api.build(APP, "4").await.unwrap();
    eventually("the push is settled", async || read().await.state != BuildState::Running).await;
    let build = read().await;
    assert!(build.state == BuildState::Failed && build.error.ends_with("push again"), "{build:?}");

    for _ in 0..20 {
        push(&api).await;
    }
    assert!(api.record_push(APP, &NewPush::default()).await.unwrap_err().is_conflict());
}

#[tokio::test]
async fn a_canceled_push_deploys_nothing_and_a_deployed_one_cannot_be_canceled() {
    let cluster = start().await;
    let api = cluster.api();
    let request = slug(&cluster, "web", json!({})).await;
    let canceled = push(&api).await;
    api.cancel_build(APP, &canceled.id).await.unwrap();
    for id in [canceled.id.as_str(), "invalid"] {
        let error = api.deploy_push(APP, id, &request).await.unwrap_err();
        assert!(error.to_string().contains("canceled"), "{error}");
    }
    assert!(api.app_releases(APP).await.unwrap().is_empty());

    let running = push(&api).await;
    let deployed = api.deploy_push(APP, &running.id, &request).await.unwrap();
    assert!(api.cancel_build(APP, &running.id).await.unwrap_err().is_conflict());
    // The deployment continues without its client, and decides.
    api.report_build(&running.id, &last_report(&running, BuildOutcome::Interrupted)).await.unwrap();
    let read = async || api.build(APP, &running.id).await.unwrap();
    eventually("the build finishes", async || read().await.state.is_finished()).await;
    let build = read().await;
    assert_eq!((build.state, build.release), (BuildState::Succeeded, deployed.release.id));
    assert_eq!(api.preview_rollback(APP, "v1").await.unwrap().warning, None);
}

#[tokio::test]
async fn a_failed_release_command_marks_its_release_and_a_rollback_warns() {
    let cluster = start().await;
    let api = cluster.api();
    let mut request = slug(&cluster, "web,release", json!({})).await;
    request.step = Some(BuildStep::Keep);
    let kept = api.deploy_push(APP, &push(&api).await.id, &request).await.unwrap();
    let deployments = api.deployments(APP).await.unwrap();
    let found = Vec::from_iter(deployments.into_iter().map(|it| (it.new_release, it.status)));
    assert_eq!(found, [(kept.release.id, Some(DeploymentStatus::Failed))]);
    assert_eq!(
        api.preview_rollback(APP, "v1").await.unwrap().warning.unwrap(),
        "v1 was never deployed successfully (the release command failed). A rollback does not run the release command"
    );
}

#[tokio::test]
async fn a_push_that_is_canceled_after_creating_its_release_has_not_failed() {
    let cluster = start().await;
    let api = cluster.api();
    let mut request = slug(&cluster, "web", json!({})).await;
    request.step = Some(BuildStep::Create);
    api.deploy_push(APP, &push(&api).await.id, &request).await.unwrap();
    api.cancel_build(APP, "1").await.unwrap();
    let warning = api.preview_rollback(APP, "v1").await.unwrap().warning.unwrap();
    assert!(warning.contains("(canceled by cluster key)"), "{warning}");

    cluster.scheduler.set_rule(|_: &Release| JobBehaviour::Hang);
    request.step = Some(BuildStep::Deploy);
    let claim = push(&api).await;
    let deployment = api.deploy_push(APP, &claim.id, &request).await.unwrap().deployment.unwrap();
    api.cancel_deployment(APP, &deployment.id.unwrap(), None).await.unwrap();
    api.report_build(&claim.id, &last_report(&claim, BuildOutcome::Failed)).await.unwrap();
    let build = api.build(APP, "2").await.unwrap();
    assert!(build.state == BuildState::Canceled && build.error.contains("of v2"), "{build:?}");
    cluster.settle(APP).await;
    let status = cluster.get("/apps/shop/status").await.ok();
    assert_eq!(status["problems"], json!([]));
}

#[tokio::test]
async fn only_its_pusher_deploys_a_push() {
    let cluster = start().await;
    let ada = cluster.user("ada", "deployer", On::App(APP)).await.api();
    let mut request = slug(&cluster, "web", json!({})).await;
    let meta = json!({"git": "true", "git.commit": "abcdef0", "git.subject": "Fix"});
    request.build.meta = serde_json::from_value(meta).unwrap();
    let api = cluster.api();
    let theirs = push(&ada).await;
    let error = api.deploy_push(APP, &theirs.id, &request).await.unwrap_err();
    assert!(error.to_string().contains("somebody else's"), "{error}");
    assert_eq!(api.build(APP, &theirs.id).await.unwrap().release, None);

    let deployed = api.deploy_push(APP, &push(&api).await.id, &request).await.unwrap();
    assert_eq!(deployed.release.commit_subject().unwrap(), "Fix");
    assert_eq!(cluster.get("/apps/shop/source").await.ok()["kind"], "push");
    cluster.settle(APP).await;
    ada.deploy_push(APP, &theirs.id, &request).await.unwrap();
}
