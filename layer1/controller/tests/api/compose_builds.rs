//! What compose projects need of builds: uploaded contexts, builds without a release, and project apps.

use std::collections::BTreeMap;

use controller_api::{
    BuildOutcome, BuildQueue, BuildReport, BuildState, ComposeFile, ComposeLink, ComposeRequest,
    ComposeSource, GitSource, NewBuild, OperationStatus, Requester,
};
use fixture::{FakeBuilder, On, TestCluster, eventually};
use serde_json::json;

fn up(team: &str, service: &str, context: Option<&str>) -> ComposeRequest {
    let file = ComposeFile::new(format!("services: {{web: {service}}}"));
    ComposeRequest::up(ComposeSource {
        team: team.to_owned(),
        files: BTreeMap::from([("compose.yaml".to_owned(), file)]),
        contexts: context.iter().map(|digest| ("web".to_owned(), (*digest).to_owned())).collect(),
        ..ComposeSource::default()
    })
}

#[tokio::test]
async fn a_context_is_verified_and_belongs_to_its_team() {
    let cluster = TestCluster::start().await;
    let builder = FakeBuilder::start(&cluster).await;
    let red = cluster.user("red", "admin", On::Team("red")).await;
    let blue = cluster.user("blue", "admin", On::Team("blue")).await;
    let large = vec![7; 5 << 20];
    let digest = FakeBuilder::upload(&red.api(), "red", &large).await;
    let wrong = blue.put(&format!("/teams/blue/build-contexts/{digest}"), "other").await;
    assert!(wrong.status == 400 && wrong.body.contains("digest mismatch"), "{wrong:?}");
    assert!(builder.blobs() == [large]);

    for (user, team, uploads) in [(&red, "red", 0), (&blue, "blue", 1)] {
        let request = up(team, "{build: .}", Some(&digest));
        let plan = user.api().plan_compose("shop", &request).await.unwrap();
        assert_eq!(plan.uploads.len(), uploads, "{plan:?}");
    }
}

#[tokio::test]
async fn contexts_are_limited_and_expire() {
    let cluster = TestCluster::start_without_worker().await;
    let builder = FakeBuilder::start(&cluster).await;
    let digest = FakeBuilder::upload(&cluster.api(), "default", b"first").await;
    cluster.sql("UPDATE build_contexts SET size = 4::bigint << 30").await;
    let refused = cluster.put(&format!("/teams/default/build-contexts/{digest}"), "first").await;
    assert!(refused.status == 429 && refused.body.contains("4 GiB"), "{refused:?}");

    cluster.sql("UPDATE build_contexts SET used_at = now() - interval '11 minutes'").await;
    FakeBuilder::upload(&cluster.api(), "default", b"second").await;
    cluster.sql("UPDATE build_contexts SET used_at = now() - interval '25 hours'").await;
    FakeBuilder::upload(&cluster.api(), "default", b"third").await;
    // A controller deletes old data when it starts.
    let mut config = fixture::server::config(&cluster.database);
    config.discoverd = Some(cluster.discoverd.client());
    let _second = controller::start(config, &cluster.tasks).await.unwrap();
    eventually("only the newest is left", async || builder.blobs() == ["third"]).await;
}

#[tokio::test]
async fn the_build_of_a_service_is_claimed_and_its_artifact_is_checked() {
    let cluster = TestCluster::start().await;
    let api = cluster.api();
    let request = up("default", "{image: nginx}", None);
    let mut operation = api.start_compose("shop", &request).await.unwrap();
    let is_queued = async || api.builds("shop-web").await.is_ok_and(|all| !all.is_empty());
    eventually("the build is queued", is_queued).await;

    // The artifact is not the app's.
    let claim = api.claim_build_from(BuildQueue::Apps).await.unwrap().unwrap();
    let report = BuildReport {
        token: claim.token,
        outcome: Some(BuildOutcome::Succeeded),
        artifact: Some(cluster.artifact().await.parse().unwrap()),
        ..BuildReport::default()
    };
    api.report_build(&claim.id, &report).await.unwrap();
    while operation.status == OperationStatus::Running {
        operation = api.await_compose_progress(&operation).await.unwrap();
    }
    assert!(operation.error.is_some_and(|error| error.contains("stored no image")));
}

#[tokio::test]
async fn an_artifact_outlasts_garbage_collection_until_it_is_released() {
    let cluster = TestCluster::start().await;
    let (builder, api) = (FakeBuilder::start(&cluster).await, cluster.api());
    builder.pause();
    api.start_compose("shop", &up("default", "{image: nginx}", None)).await.unwrap();
    eventually("the build is claimed", async || !builder.built().is_empty()).await;
    cluster.kill_worker().await;
    builder.resume();
    let built = async || api.builds("shop-web").await.unwrap().remove(0);
    eventually("it succeeds", async || built().await.state == BuildState::Succeeded).await;
    let artifact = format!("/artifacts/{}", built().await.artifact.unwrap());
    let mut unused = cluster.get(&artifact).await.ok();
    (unused["id"], unused["uri"]) = (json!(null), json!("http://blobstore.discoverd/unused.json"));
    let unused = cluster.post("/artifacts", &unused.to_string()).await.field("id");
    cluster.sql("DELETE FROM worker_jobs; UPDATE artifacts SET created_at = '2000-01-01'").await;
    cluster.start_worker().await;
    let is_deleted = async || cluster.get(&format!("/artifacts/{unused}")).await.status == 404;
    eventually("the other artifact is deleted", is_deleted).await;
    cluster.get(&artifact).await.ok();
}

#[tokio::test]
async fn a_project_app_is_built_with_team_rights_and_runs_nothing() {
    let cluster = TestCluster::start_without_worker().await;
    for (team, app) in [("red", "shop"), ("red", "other"), ("blue", "foreign")] {
        cluster.team_app(team, app).await;
    }
    let admin = cluster.user("admin", "admin", On::Team("red")).await;
    cluster.grant(&admin.email, "admin", On::Team("blue")).await;
    let limited = cluster.limited_token(&admin, "deployer", On::App("shop")).await;
    let link = ComposeLink { project: "shop".to_owned(), ..ComposeLink::default() };
    let outside = ComposeLink { env_files: vec!["../.env".to_owned()], ..link.clone() };
    assert!(admin.api().link_compose("shop", &outside).await.is_err());
    assert_eq!(admin.api().link_compose("shop", &link).await.unwrap().compose_link(), Some(link));
    assert_eq!(admin.post("/apps/shop/meta", r#"{"meta": {}}"#).await.status, 403);

    let (api, git) = (cluster.api(), Some(GitSource::parse("https://git.example.com/a.git")));
    let build = NewBuild { git, ..NewBuild::default() };
    for (user, has_team) in [(&admin, true), (&limited, false)] {
        let queued = user.api().create_build("shop", &build).await.unwrap();
        // The queue of apps does not get it, although it is the oldest.
        let other = api.create_build("other", &build).await.unwrap();
        assert_eq!(api.claim_build_from(BuildQueue::Apps).await.unwrap().unwrap().id, other.id);
        api.cancel_build("other", &other.id).await.unwrap();
        let claim = api.claim_build_from(BuildQueue::Projects).await.unwrap().unwrap();
        let requester = Requester::new(&format!("Bearer {}", claim.token), "unknown").unwrap();
        let holder = api.on_behalf_of(&requester);
        assert!(holder.app("shop").await.is_ok() && holder.app("foreign").await.is_err());
        assert_eq!(holder.app("other").await.is_ok(), has_team);
        let canceled = api.cancel_build("shop", &queued.id).await.unwrap();
        assert!(canceled.error.contains("continues"), "{canceled:?}");
    }

    crate::setup::add_dashboard(&cluster).await;
    let slug = json!({"build": {"artifact": cluster.artifact().await}});
    let forge = json!({"url": "https://github.com/a/b", "preview_limit": 1});
    for (path, body) in
        [("deploy-build", slug), ("builds", json!({"image": "nginx"})), ("forge", forge)]
    {
        let refused = cluster.post(&format!("/apps/shop/{path}"), &body.to_string()).await;
        assert!(refused.status == 400 && refused.body.contains("compose project"), "{refused:?}");
    }
}
