//! Whether a router expects another job after a service has lost its last one, against the real controller.

use controller_api::{Job, JobState, JobUuid, ScaleRequest};
use fixture::{TestCluster, eventually};
use kit_ids::JobId;
use router::{ControllerRoutes, LostJob, RouteSource as _};
use serde_json::json;

/// The app `shop` with a worker and one web job, and that job.
async fn shop(cluster: &TestCluster) -> Job {
    let processes =
        json!({"web": {"args": ["web"], "service": "shop-web"}, "worker": {"args": ["work"]}});
    cluster
        .app_with("shop", json!({ "processes": processes }), json!({"web": 1, "worker": 1}))
        .await;
    eventually("the job is up", async || {
        cluster.api().job("shop", "web.1").await.is_ok_and(|job| job.state == Some(JobState::Up))
    })
    .await;
    cluster.api().job("shop", "web.1").await.unwrap()
}

async fn is_expected(cluster: &TestCluster, job: &Job) -> bool {
    let lost = LostJob {
        id: job.id.as_ref().unwrap().to_string(),
        app: "former-name".to_owned(),
        route_app: job.app.as_ref().unwrap().to_string(),
    };
    ControllerRoutes::new(cluster.api()).expects_replacement(lost).await.unwrap()
}

#[tokio::test]
async fn no_job_is_expected_for_a_type_that_is_scaled_to_zero_or_deleted() {
    let cluster = TestCluster::start().await;
    let job = shop(&cluster).await;
    assert!(is_expected(&cluster, &job).await);
    let counts = [("web".to_owned(), 0), ("worker".to_owned(), 1)].into();
    let request = ScaleRequest::pending(Some(counts), None);
    cluster.api().put_scale("shop", job.release.as_ref().unwrap(), &request).await.unwrap();
    assert!(!is_expected(&cluster, &job).await);
    cluster.delete("/apps/shop").await.ok();
    assert!(!is_expected(&cluster, &job).await);
}

#[tokio::test]
async fn a_job_is_expected_after_a_crash_but_not_in_a_crash_loop() {
    let cluster = TestCluster::start().await;
    let job = shop(&cluster).await;
    for expected in [true, true, false] {
        let id = JobId::random(&"host0".parse().unwrap());
        let crashed = Job {
            uuid: Some(JobUuid::try_from(&id).unwrap()),
            id: Some(id),
            state: Some(JobState::Down),
            exit_status: Some(3),
            ..job.clone()
        };
        cluster.api().put_job(&crashed).await.unwrap();
        assert_eq!(is_expected(&cluster, &crashed).await, expected);
    }
}
