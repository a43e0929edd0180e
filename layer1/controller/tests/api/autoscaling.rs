//! Scaling policies, with the real worker and routers whose demand the tests set.

use std::sync::Arc;
use std::time::Duration;

use controller_api::{Autoscale, Job, JobState, ScaleRequest, ScalingPolicy};
use discoverd_api::Instance;
use fixture::{TestCluster, eventually};
use kit_http::sse;
use parking_lot::Mutex;
use router_api::{DemandReport, ServiceDemand};
use serde_json::json;

const SLEEP_AFTER: Duration = Duration::from_secs(3600);

/// What a router reports about `shop-web`.
pub(crate) type Demand = Arc<Mutex<ServiceDemand>>;

pub(crate) async fn router(cluster: &TestCluster) -> Demand {
    let (service, idle_millis) = ("shop-web".to_owned(), u64::from(u32::MAX));
    let demand = Arc::new(Mutex::new(ServiceDemand {
        service,
        sleeps: true,
        idle_millis,
        ..ServiceDemand::default()
    }));
    let reported = demand.clone();
    let stream = move || {
        let reports = futures_util::stream::unfold(reported.clone(), |demand| async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let report = DemandReport { services: vec![demand.lock().clone()] };
            Some((sse::Event::json(&report), demand))
        });
        std::future::ready(sse::response(reports))
    };
    let addr = fixture::serve(
        &cluster.tasks,
        axum::Router::new().route("/demand", axum::routing::get(stream)),
    )
    .await;
    cluster.discoverd.register("router-api", Instance::new("http", &addr.to_string()));
    demand
}

/// The app `shop`, with one `web` job of 1 GB behind its default route.
async fn shop(cluster: &TestCluster) {
    let web = json!({"args": ["web"], "service": "shop-web", "resources": {"memory": {"limit": 1 << 30}}});
    let db = json!({"args": ["db"], "volumes": [{"path": "/data"}]});
    cluster.app_with("shop", json!({"processes": {"web": web, "db": db}}), json!({"web": 1})).await;
}

async fn wait_for_jobs(cluster: &TestCluster, count: usize) {
    eventually(&format!("{count} jobs are up"), async || {
        let jobs = cluster.api().jobs("shop").await.unwrap();
        jobs.iter().filter(|job| job.state == Some(JobState::Up)).count() == count
    })
    .await;
}

/// Lets the idle time pass. The worker reads the policy again after the notification.
async fn fall_asleep(cluster: &TestCluster) {
    cluster.settle("shop").await;
    cluster
        .sql("UPDATE scaling_policies SET active_at = now() - interval '1 day'; NOTIFY events")
        .await;
    eventually("all jobs have exited", async || {
        let jobs = cluster.api().jobs("shop").await.unwrap();
        jobs.iter().all(|job| job.state == Some(JobState::Down))
    })
    .await;
}

async fn decisions(cluster: &TestCluster) -> Vec<String> {
    cluster.api().scaling("shop").await.unwrap().decisions.iter().map(ToString::to_string).collect()
}

async fn is_held(cluster: &TestCluster) -> bool {
    cluster.get("/apps/shop/routes").await.ok()[0]["sleeps"] == true
}

async fn scale(cluster: &TestCluster, web: u32) {
    let (api, counts) = (cluster.api(), [("web".to_owned(), web)].into());
    let release = api.app_release("shop").await.unwrap().id.unwrap();
    api.put_scale("shop", &release, &ScaleRequest::pending(Some(counts), None)).await.unwrap();
}

async fn sleeping_shop() -> (TestCluster, Demand) {
    let cluster = TestCluster::start().await;
    let demand = router(&cluster).await;
    shop(&cluster).await;
    let policy = ScalingPolicy { sleep_after: Some(SLEEP_AFTER.into()), autoscale: None };
    let stored = cluster.api().set_scaling_policy("shop", "web", &policy).await.unwrap();
    assert_eq!((stored.count, stored.sleeping, stored.warnings.len()), (1, false, 0));
    fall_asleep(&cluster).await;
    (cluster, demand)
}

#[tokio::test]
async fn a_sleeping_app_keeps_its_quota_and_wakes_for_a_request() {
    let (cluster, demand) = sleeping_shop().await;
    assert!(is_held(&cluster).await);
    let status = cluster.get("/apps/shop/status").await.ok();
    assert_eq!(status["jobs"], json!({"desired": 0, "up": 0, "sleeping": true}));
    assert_eq!(status["problems"], json!([]));
    assert_eq!(cluster.api().quota("default").await.unwrap().usage.memory, 1 << 30);

    cluster.put("/teams/default/quota", r#"{"memory": 1000}"#).await.ok();
    demand.lock().first_waiting = Some(r#"GET "/cart" from 192.0.2.7"#.to_owned());
    demand.lock().waiting = 200;
    wait_for_jobs(&cluster, 1).await;
    let expected = [
        r#"web is waking up: 200 requests are waiting (GET "/cart" from 192.0.2.7)"#,
        "web is going to sleep: no requests for 1h",
    ];
    assert_eq!(decisions(&cluster).await, expected);

    scale(&cluster, 0).await;
    eventually("routers hold no requests", async || !is_held(&cluster).await).await;
    wait_for_jobs(&cluster, 0).await;
    let stopped = cluster.api().scaling("shop").await.unwrap().processes.remove(0);
    assert!(!stopped.sleeping && stopped.warnings[0].contains("scaled to 0"), "{stopped:?}");
}

#[tokio::test]
async fn deployments_restarts_scaling_and_port_routes_wake_an_app() {
    let (cluster, _demand) = sleeping_shop().await;
    let check = async |reason: &str| {
        cluster.settle("shop").await;
        wait_for_jobs(&cluster, 1).await;
        assert_eq!(decisions(&cluster).await[0], format!("web is waking up: {reason}"));
    };
    let mut release = cluster.release("shop").await;
    let first = release["id"].clone();
    (release["id"], release["env"]) = (json!(""), json!({"A": "1"}));
    let id = cluster.post("/releases", &release.to_string()).await.field("id");
    cluster.post("/apps/shop/deploy", &json!({"id": id}).to_string()).await.ok();
    check("the app is being deployed").await;
    assert_eq!(cluster.release("shop").await["id"], id);

    // A rollback does not start the release that it abandons.
    fall_asleep(&cluster).await;
    let abandoned_jobs = async || {
        let jobs = cluster.api().jobs("shop").await.unwrap();
        jobs.iter().filter(|job| job.release.as_ref().is_some_and(|it| it.as_str() == id)).count()
    };
    let before = abandoned_jobs().await;
    cluster.post("/apps/shop/deploy", &json!({"id": first}).to_string()).await.ok();
    check("the app is being deployed").await;
    assert_eq!(cluster.release("shop").await["id"], first);
    assert_eq!(abandoned_jobs().await, before);

    fall_asleep(&cluster).await;
    cluster.api().restart("shop", "").await.unwrap();
    check("the app is being restarted").await;

    fall_asleep(&cluster).await;
    scale(&cluster, 1).await;
    check("it was scaled").await;

    fall_asleep(&cluster).await;
    let route = json!({"type": "tcp", "service": "shop-web", "drain_backends": true});
    cluster.post("/apps/shop/routes", &route.to_string()).await.ok();
    check("requests could no longer wake it").await;
}

#[tokio::test]
async fn autoscaling_adds_the_jobs_that_the_quota_allows() {
    let cluster = TestCluster::start().await;
    for _ in 0..2 {
        router(&cluster).await.lock().concurrency = 5000.0;
    }
    shop(&cluster).await;
    cluster.put("/teams/default/quota", &json!({"memory": 3_u64 << 30}).to_string()).await.ok();
    let autoscale = Some(Autoscale { min: 1, max: 5, requests: Some(10), cpu: None });
    let policy = ScalingPolicy { sleep_after: None, autoscale };
    cluster.api().set_scaling_policy("shop", "web", &policy).await.unwrap();
    eventually("the quota is reached", async || decisions(&cluster).await.len() == 2).await;
    wait_for_jobs(&cluster, 3).await;
    let found = decisions(&cluster).await;
    assert!(found[1].starts_with("web scaled from 1 to 3: "), "{found:?}");
    assert!(found[0].starts_with("web stays at 3: "), "{found:?}");
    assert!(
        found[0].ends_with("the target is 10; the team's memory quota does not allow 5 jobs"),
        "{found:?}"
    );
    assert!(!is_held(&cluster).await);

    cluster.api().set_scaling_policy("shop", "web", &ScalingPolicy::default()).await.unwrap();
    assert!(cluster.api().scaling("shop").await.unwrap().processes.is_empty());
}

#[tokio::test]
async fn invalid_policies_are_refused() {
    let cluster = TestCluster::start_without_worker().await;
    shop(&cluster).await;
    let sleep = json!({"sleep_after": 60_000_000_000_u64});
    let range = |min: u32, max: u32| json!({"autoscale": {"min": min, "max": max, "cpu": 50}});
    for (name, body, expected) in [
        ("web", json!({"sleep_after": -1}), "between 2 seconds and 30 days"),
        ("web", json!({"sleep": 1}), "sleep"),
        ("web", json!({"autoscale": {"min": 1, "max": 2}}), "needs a target"),
        ("web", range(0, 2), "at least 1"),
        ("web", range(3, 2), "less than the minimum"),
        ("web", range(1, u32::MAX), "at most 1000"),
        ("db", range(1, 2), "empty volume"),
        ("db", sleep.clone(), "has no port"),
        ("wbe", sleep, "unknown process type"),
    ] {
        let answer = cluster.put(&format!("/apps/shop/scaling/{name}"), &body.to_string()).await;
        assert!(answer.status == 400 && answer.body.contains(expected), "{body}: {answer:?}");
    }
    assert_eq!(
        cluster.get("/apps/shop/scaling").await.ok(),
        json!({"processes": [], "decisions": []})
    );
}

#[tokio::test]
async fn a_job_that_is_going_to_sleep_does_not_delay_the_next_one() {
    let (cluster, demand) = sleeping_shop().await;
    let api = cluster.api();
    let old = api.job("shop", "web.1").await.unwrap();
    api.put_job(&Job { state: Some(JobState::Stopping), ..old.clone() }).await.unwrap();
    demand.lock().waiting = 1;
    wait_for_jobs(&cluster, 1).await;
    let replaced = async || {
        let formation = api.expanded_formation("shop", old.release.as_ref().unwrap()).await;
        formation.unwrap().restart_step.is_some_and(|step| step.replace.len() == 1)
    };
    assert!(replaced().await);
    cluster.sql("UPDATE apps SET strategy = 'one-down-one-up' WHERE name = 'shop'").await;
    assert!(!replaced().await, "the strategy allows no second job");
    cluster
        .sql(
            r#"UPDATE apps SET strategy = 'all-at-once' WHERE name = 'shop';
            UPDATE releases SET processes = jsonb_set(processes, '{web,volumes}', '[{"path": "/data"}]')"#,
        )
        .await;
    assert!(!replaced().await, "the next job needs the volume");
}
