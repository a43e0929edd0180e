//! Job names, restarts, and the settings of process types.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{DeploymentStatus, Event, EventType, HealthCheck, Job, JobState, JobUuid};
use kit_ids::JobId;
use serde_json::json;

use crate::examples::demo;
use crate::fake_scheduler::JobBehaviour;
use crate::platform::{TestPlatform, config, id_of, until_finished, without_lifetime};
use crate::support::{DEADLINE, Server};
use crate::worker::Mortal;

/// `+NAME` for each job that came up, `-NAME` for each that exited.
fn story(events: &[Event]) -> String {
    // A new stream may still deliver events from just before the restart.
    let events = events.iter().skip_while(|event| event.object_type != Some(EventType::Deployment));
    let jobs = events.filter(|event| event.object_type == Some(EventType::Job));
    let told = jobs.map(|event| event.data_as::<Job>().unwrap()).filter_map(|job| {
        let (is_up, is_down) = (job.state == Some(JobState::Up), job.state == Some(JobState::Down));
        (is_up || is_down).then(|| format!("{}{}", if is_up { '+' } else { '-' }, job.name))
    });
    told.collect::<Vec<_>>().join(" ")
}

/// The jobs that are up, once `count` of them are and no others are active.
async fn settled(platform: &TestPlatform, count: usize) -> BTreeMap<String, JobUuid> {
    let wait = async {
        loop {
            let jobs = platform.server.api().active_jobs().await.unwrap();
            if jobs.len() == count && jobs.iter().all(|job| job.state == Some(JobState::Up)) {
                return jobs.into_iter().map(|job| (job.name, job.uuid.unwrap())).collect();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, wait).await.expect("the jobs settle")
}

async fn scale(platform: &TestPlatform, counts: &str) {
    let path = format!("/apps/demo/formations/{}", platform.current().await);
    assert_eq!(
        platform.server.put(&path, &format!(r#"{{"processes":{counts}}}"#)).await.status,
        200
    );
}

/// Restarts `target`, which must succeed. Returns the story of the jobs until then, and the warnings.
async fn restart(platform: &TestPlatform, target: &str) -> (String, Vec<String>) {
    let mut events = platform.events().await;
    let deployment = platform.server.api().restart("demo", target).await.unwrap();
    let (seen, end) = until_finished(&mut events).await;
    assert_eq!((end.status, end.error.as_str()), (Some(DeploymentStatus::Complete), ""));
    assert!(seen.iter().all(|event| event.object_type != Some(EventType::AppRelease)));
    (story(&seen), deployment.restart.unwrap().warnings)
}

#[tokio::test]
async fn jobs_get_the_lowest_free_name_and_are_found_by_it() {
    let server = Server::start().await;
    let ((app, release), api) = (demo(&server).await, server.api());
    let new = |process_type: &str| {
        let id = JobId::random(&"host0".parse().unwrap());
        let job = json!({"id": id, "uuid": id.unique_part(), "app": app, "release": release,
            "type": process_type, "state": "up"});
        serde_json::from_value::<Job>(job).unwrap()
    };
    let jobs: Vec<Job> = (0..8).map(|_| new("web")).collect();
    let named = futures_util::future::try_join_all(jobs.iter().map(|job| api.put_job(job))).await;
    let mut numbers: Vec<_> = named.unwrap().iter().filter_map(Job::number).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(api.put_job(&new("worker")).await.unwrap().name, "worker.1");
    assert_eq!(api.put_job(&new("")).await.unwrap().name, "");

    let old = api.job("demo", "web.3").await.unwrap();
    api.put_job(&Job { state: Some(JobState::Stopping), ..old }).await.unwrap();
    let replacement = api.put_job(&new("web")).await.unwrap();
    assert_eq!(api.job("demo", "web.3").await.unwrap().uuid, replacement.uuid);
    assert_eq!(api.job("demo", "web").await.unwrap().name, "web.1");
    let resurrected = Job { name: "worker.1".to_owned(), ..new("worker") };
    assert_eq!(api.put_job(&resurrected).await.unwrap().name, "worker.1");

    server.post("/apps", r#"{"name":"other"}"#).await;
    for path in ["/apps/other/jobs/web.1", "/apps/demo/jobs/web.9", "/apps/demo/jobs/wbe"] {
        assert_eq!((server.get(path).await.status, server.delete(path).await.status), (404, 404));
    }
    let log = server.get("/apps/demo/log?job_id=web.9").await;
    assert!(log.field("message").starts_with("unknown job"), "{log:?}");

    let waiting = |kind| Job { id: None, state: Some(JobState::Pending), ..new(kind) };
    api.put_job(&Job { state: Some(JobState::Down), ..replacement }).await.unwrap();
    for (kind, has_predecessor) in [("web", true), ("clock", false)] {
        let name = api.put_job(&waiting(kind)).await.unwrap().name;
        let log = server.get(&format!("/apps/demo/log?job_id={name}")).await;
        assert_eq!(log.status == 400, !has_predecessor, "{name}: {log:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_restart_replaces_only_its_target_and_keeps_the_names() {
    let platform = TestPlatform::start("{}", 2).await;
    scale(&platform, r#"{"web":2,"worker":1}"#).await;
    let mut before = settled(&platform, 3).await;
    for (target, replaced) in
        [("web", "web.1 web.2"), ("web.2", "web.2"), ("", "web.1 web.2 worker.1")]
    {
        let (story, warnings) = restart(&platform, target).await;
        let started = replaced.split(' ').map(|name| format!("+{name}")).collect::<Vec<_>>();
        assert!(story.starts_with(&started.join(" ")) && warnings.is_empty(), "{story}");
        let after = settled(&platform, 3).await;
        let changed = before.iter().filter(|(name, uuid)| after[*name] != **uuid);
        assert_eq!(changed.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" "), replaced);
        before = after;
    }
    assert_eq!(platform.server.api().app_releases("demo").await.unwrap().len(), 1);
    for (target, want) in [
        ("wbe", "the app's process types are web, worker"),
        ("web.3", "expected one of web.1, web.2"),
    ] {
        let refused = platform.server.api().restart("demo", target).await.unwrap_err();
        assert!(refused.api().unwrap().message.contains(want), "{refused}");
    }
    let typo = platform.server.post("/apps/demo/restart", r#"{"type":"web"}"#).await;
    assert_eq!(typo.status, 400, "{typo:?}");
    scale(&platform, r#"{"worker":0}"#).await;
    settled(&platform, 2).await;
    assert!(platform.server.api().restart("demo", "worker").await.unwrap_err().is_conflict());
    platform.stop().await;
}

#[tokio::test]
async fn a_restart_follows_the_strategy_and_warns_of_downtime() {
    let platform = TestPlatform::start(r#"{"strategy":"one-by-one"}"#, 2).await;
    let (story, _) = restart(&platform, "").await;
    assert!(story.starts_with("+web.1 -web.1 +web.2"), "{story}");
    settled(&platform, 2).await;
    platform.server.post("/apps/demo", r#"{"strategy":"one-down-one-up"}"#).await;
    assert_eq!(restart(&platform, "").await, ("-web.1 +web.1 -web.2 +web.2".to_owned(), vec![]));
    scale(&platform, r#"{"web":1}"#).await;
    settled(&platform, 1).await;
    assert!(restart(&platform, "").await.1[0].contains("strategy one-down-one-up"));
    platform.stop().await;

    let platform = TestPlatform::start_with_data(1).await;
    let (story, warnings) = restart(&platform, "web").await;
    assert!(story == "-web.1 +web.1" && warnings[0].contains("volume /data"), "{story}");
    platform.stop().await;
}

#[tokio::test]
async fn jobs_that_outlast_their_restart_hold_back_no_others() {
    let platform = TestPlatform::start("{}", 1).await;
    let api = platform.server.api();
    let old = api.job("demo", "web.1").await.unwrap();
    restart(&platform, "").await;
    settled(&platform, 1).await;
    let release = platform.old.parse().unwrap();
    assert_eq!(api.expanded_formation("demo", &release).await.unwrap().restart_step, None);
    api.put_job(&Job { state: Some(JobState::Stopping), ..old.clone() }).await.unwrap();
    let step = api.expanded_formation("demo", &release).await.unwrap().restart_step;
    assert_eq!(step.unwrap().replace, [old.uuid.unwrap()]);
    platform.stop().await;
}

#[tokio::test]
async fn a_gradual_deployment_does_not_wait_for_a_job_that_finishes_its_requests() {
    let platform = TestPlatform::start(r#"{"strategy":"one-by-one"}"#, 1).await;
    let api = platform.server.api();
    let deploy = async |release: &str| {
        let mut events = platform.events().await;
        platform.deploy(release).await;
        assert_eq!(until_finished(&mut events).await.1.status, Some(DeploymentStatus::Complete));
    };
    let old = api.app_release("demo").await.unwrap();
    // With this stop timeout, waiting for the job's exit would exceed the test's deadline.
    let web = json!({"args": ["web"], "service": "demo-web", "stop_timeout": 900_000_000_000_u64});
    let served =
        json!({"app_id": platform.app, "artifacts": old.artifacts, "processes": {"web": web}});
    deploy(&platform.server.post("/releases", &served.to_string()).await.field("id")).await;

    let uuid = "0d000000-0000-4000-8000-000000000001".parse().ok();
    let web = api.job("demo", "web").await.unwrap();
    let stopping = Job { uuid, id: None, state: Some(JobState::Stopping), ..web };
    api.put_job(&stopping).await.unwrap();

    // A new job waits for the stopping one's memory, for longer than the deployment timeout.
    platform.server.post("/apps/demo", r#"{"deploy_timeout":1}"#).await.ok();
    let new = platform.new_release(&["web"]).await;
    platform.scheduler.set_behaviour(&new, JobBehaviour::Hang);
    let waiting = json!({"uuid": "0d000000-0000-4000-8000-000000000002", "app": platform.app, "release": new,
        "type": "web", "state": "pending", "host_error": "no host has unreserved memory"});
    api.put_job(&serde_json::from_value(waiting).unwrap()).await.unwrap();
    let mut events = platform.events().await;
    let id = platform.deploy(&new).await.parse().unwrap();
    let formation = format!("/apps/demo/formations/{new}");
    let has_formation = async || platform.server.get(&formation).await.status == 200;
    fixture::eventually("the worker creates the formation", has_formation).await;
    fixture::eventually("the step begins", async || platform.counts(&new).await["web"] == 1).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(api.deployment(&id).await.unwrap().finished_at, None);

    api.put_job(&Job { state: Some(JobState::Down), ..stopping }).await.unwrap();
    assert!(until_finished(&mut events).await.1.error.starts_with("timed out"));
    platform.stop().await;
}

#[tokio::test]
async fn a_restart_leaves_a_build_alone() {
    let platform = TestPlatform::start_without_worker("{}", 1).await;
    let api = platform.server.api();
    let web = api.job("demo", "web").await.unwrap();
    let uuid = "0d000000-0000-4000-8000-000000000001".parse().ok();
    let build = Job { uuid, id: None, process_type: "slugbuilder".to_owned(), ..web.clone() };
    api.put_job(&build).await.unwrap();
    let restart = api.restart("demo", "").await.unwrap().restart.unwrap();
    assert_eq!(restart.jobs, [web.uuid.unwrap()]);
    platform.stop().await;
}

#[tokio::test]
async fn the_scheduler_learns_of_a_deployment_in_progress() {
    let platform = TestPlatform::start_without_worker("{}", 1).await;
    let path = format!("/apps/demo/formations/{}?expand=true", platform.old);
    assert!(platform.server.get(&path).await.ok()["deploying"].is_null());
    platform.server.api().restart("demo", "").await.unwrap();
    platform.server.post("/apps/demo", r#"{"strategy":"one-by-one"}"#).await.ok();
    let formation = platform.server.get(&path).await.ok();
    assert_eq!(formation["deploying"], true);
    assert_eq!(formation["app"]["strategy"], "all-at-once", "the deployment's strategy applies");
    platform.stop().await;
}

#[tokio::test]
async fn a_failed_restart_keeps_the_old_jobs() {
    let platform = TestPlatform::start("{}", 2).await;
    let before = settled(&platform, 2).await;
    platform.scheduler.set_behaviour(&platform.old, JobBehaviour::Crash);
    let mut events = platform.events().await;
    platform.server.api().restart("demo", "").await.unwrap();
    let (_, end) = until_finished(&mut events).await;
    assert_eq!(without_lifetime(&end.error), "web job failed to start: it exited with status 3");
    assert_eq!(settled(&platform, 2).await, before);
    platform.stop().await;
}

#[tokio::test]
async fn a_restart_survives_its_worker_and_follows_scaling() {
    let platform = TestPlatform::start_without_worker(r#"{"strategy":"one-by-one"}"#, 2).await;
    let before = settled(&platform, 2).await;
    platform.scheduler.set_behaviour(&platform.old, JobBehaviour::Hang);
    let (mut events, mut steps) = (platform.events().await, platform.events().await);
    platform.server.api().restart("demo", "").await.unwrap();
    let deploy = platform.server.post("/apps/demo/deploy", &id_of(&platform.old)).await;
    assert!(deploy.body.contains("deploy_in_progress"), "{deploy:?}");
    let worker = Mortal::start(&platform.server);
    let first_job = async {
        for kind in [EventType::Deployment, EventType::Job] {
            while steps.next_event().await.unwrap().unwrap().object_type != Some(kind) {}
        }
    };
    tokio::time::timeout(DEADLINE, first_job).await.unwrap();
    drop(worker);
    scale(&platform, r#"{"web":3}"#).await;
    platform.scheduler.set_behaviour(&platform.old, JobBehaviour::Work);
    controller::worker::start(config(&platform.server), &platform.tasks).await.unwrap();
    let (seen, end) = until_finished(&mut events).await;
    assert_eq!(end.status, Some(DeploymentStatus::Complete), "{end:?}");
    assert_eq!(story(&seen).matches('+').count(), 3, "{}", story(&seen));
    let after = settled(&platform, 3).await;
    assert_eq!(after.keys().collect::<Vec<_>>(), ["web.1", "web.2", "web.3"]);
    assert!(after.values().all(|uuid| before.values().all(|old| old != uuid)));
    platform.stop().await;
}

#[tokio::test]
async fn settings_are_validated_and_deployed() {
    let server = Server::start().await;
    let ((app, _), api) = (demo(&server).await, server.api());
    let port = json!({"port": 8080, "proto": "tcp", "service": {"name": "demo-web"}});
    let release = json!({"app_id": app, "processes": {"web": {"ports": [port]}, "worker": {}}});
    let release = server.post("/releases", &release.to_string()).await.field("id");
    server.post("/apps/demo/deploy", &id_of(&release)).await;
    let check = HealthCheck { path: "/up".to_owned(), ..HealthCheck::default() };
    assert!(api.set_check("demo", "web", Some(&check)).await.unwrap().is_some());
    assert_eq!(api.set_check("demo", "web", Some(&check)).await.unwrap(), None);
    api.set_stop_timeout("demo", "worker", Some(Duration::from_secs(90))).await.unwrap();
    let set = json!([
        {"type": "web", "check": {"type": "http", "path": "/up"}, "restart_after": 60_000_000_000_u64,
            "stop_timeout": 30_000_000_000_u64},
        {"type": "worker", "check": null, "stop_timeout": 90_000_000_000_u64},
    ]);
    for (path, body, want) in [
        ("wbe/check", r#"{"path":"/"}"#, "unknown process type"),
        ("worker/check", r#"{"path":"/"}"#, "no port"),
        ("web/check", r#"{"path":"up"}"#, "invalid path"),
        ("web/check", r#"{"path":"/a b"}"#, "invalid path"),
        ("web/check", r#"{"path":"/","host":"a\r\nb"}"#, "invalid host"),
        ("web/check", r#"{"path":"/","interval":5}"#, "invalid interval"),
        ("web/check", r#"{"path":"/","timeout":5}"#, "invalid timeout"),
        (
            "web/check",
            r#"{"path":"/","headers":{"A":"b\r\nC: d"}}"#,
            "invalid value of the header A",
        ),
        ("web/check", r#"{"path":"/","headers":{"A b":"c"}}"#, "invalid header name"),
        ("web/check", r#"{"path":"/","headers":{"content-length":"1"}}"#, "has no body"),
        ("web/check", r#"{"path":"/","statsu":204}"#, "unknown field `statsu`"),
        ("web/check", r#"{"path":"/","restart_after":60}"#, "invalid restart time"),
        ("web/check", r#"{"path":"/","restart_after":-1000000000}"#, "invalid restart time"),
        ("web/stop-timeout", r#"{"stop_timeout":60}"#, "expected 1 to 900 seconds"),
        ("web/stop-timeout", r#"{"stop_timeout":901000000000}"#, "expected 1 to 900 seconds"),
    ] {
        let refused = server.put(&format!("/apps/demo/processes/{path}"), body).await;
        assert!(refused.status == 400 && refused.body.contains(want), "{body}: {refused:?}");
    }
    assert_eq!(server.get("/apps/demo/processes").await.json(), set);
    api.set_check("demo", "web", None).await.unwrap();
    api.set_stop_timeout("demo", "worker", None).await.unwrap();
    let unset = api.process_settings("demo").await.unwrap();
    assert_eq!(unset[0].check.as_ref().unwrap().kind, "tcp");
    assert_eq!(unset[0].restart_after.0, 0);
    assert_eq!(unset[1].stop_timeout.duration(), Duration::from_secs(30));
    server.stop().await;
}

#[tokio::test]
async fn only_schedulers_get_the_domains_as_the_default_hosts_of_a_check() {
    let keys = kit_auth::Keys::parse("component");
    let cluster = fixture::TestCluster::start_with(|config| config.component_keys = keys).await;
    let service = json!({"name": "shop-web", "check": {"type": "http", "path": "/up"}});
    let web = json!({"ports": [{"port": 8080, "proto": "tcp", "service": service}]});
    cluster.app_with("shop", json!({"processes": {"web": web}}), json!({"web": 1})).await;
    for domain in ["old.example.com", "shop.example.com", "*.example.com"] {
        let route = json!({"type": "http", "domain": domain, "service": "shop-web", "drain_backends": true});
        cluster.post("/apps/shop/routes", &route.to_string()).await.ok();
    }
    let scheduler = fixture::server::client(&cluster.running, "component");
    let formations = controller_api::Client::from_http(scheduler).resolved_formations().await;
    let release = formations.unwrap().remove(0).release.unwrap();
    let hosts = release.processes["web"].check().unwrap().default_hosts.join(" ");
    assert!(hosts.ends_with("old.example.com shop.example.com"), "{hosts}");
    assert!(!cluster.release("shop").await.to_string().contains("default_host"));
}
