//! The worker on a real PostgreSQL, with a stand-in of the scheduler: strategies, failures, dead
//! workers, releases that are not needed any more.

use std::time::Duration;

use controller::worker;
use controller_api::{DeploymentStatus, Event, EventFilter, EventType, EventsFrom};
use kit_tasks::Tasks;

use crate::fake_scheduler::JobBehaviour;
use crate::platform::{
    LEASE, TestPlatform, config, id_of, until_finished, ups_and_downs, without_lifetime,
};
use crate::support::{DEADLINE, Server};

fn kinds(events: &[Event]) -> Vec<&'static str> {
    let kinds = events.iter().filter_map(|event| event.object_type).map(EventType::as_str);
    // What was made before the deployment may still be told.
    kinds.filter(|kind| !["job", "release", "artifact"].contains(kind)).collect()
}

#[tokio::test]
async fn each_strategy_replaces_the_jobs_in_its_own_order() {
    for (settings, web, order) in [
        (r#"{"strategy":"one-by-one"}"#, 2, "+-+-"),
        (r#"{"strategy":"one-down-one-up"}"#, 2, "-+-+"),
        (r#"{"strategy":"in-batches","meta":{"flynn-deploy-batch-size":"2"}}"#, 4, "++--++--"),
    ] {
        let platform = TestPlatform::start(settings, web).await;
        let new = platform.new_release(&["web", "worker"]).await;
        let mut events = platform.events().await;
        platform.deploy(&new).await;
        let (seen, end) = until_finished(&mut events).await;
        assert_eq!((end.status, end.error.as_str()), (Some(DeploymentStatus::Complete), ""));
        assert_eq!(ups_and_downs(&seen, &new), order, "{settings}");
        assert_eq!(platform.current().await, new);
        assert_eq!(platform.counts(&new).await["web"], web);
        assert_eq!(platform.counts(&platform.old).await["web"], 0);
        platform.stop().await;
    }
}

#[tokio::test]
async fn all_at_once_tells_its_story_in_order() {
    let platform = TestPlatform::start("{}", 3).await;
    let new = platform.new_release(&["web", "worker"]).await;
    let mut events = platform.events().await;
    platform.scheduler.set_behaviour(&new, JobBehaviour::Hang);
    let deployment = platform.deploy(&new).await;
    let second = platform.server.post("/apps/demo/deploy", &id_of(&new)).await;
    platform.scheduler.set_behaviour(&new, JobBehaviour::Work);
    let refusal = r#"400 {"code":"validation_error","message":"Cannot create deploy, there is already one in progress for this app.","detail":{"reason":"deploy_in_progress"},"retry":false}"#;
    assert_eq!(second.line(), refusal);
    let (seen, _) = until_finished(&mut events).await;
    let recorded = kinds(&seen);
    let begin = ["deployment", "scale_request", "scale", "scale_request"];
    assert_eq!(recorded[..4], begin, "{recorded:?}");
    assert_eq!(
        recorded[4..7],
        ["scale_request", "scale_request_cancelation", "scale"],
        "{recorded:?}"
    );
    let at = |kind: &str| recorded.iter().rposition(|recorded| *recorded == kind).unwrap();
    assert!(at("app_release") < at("deployment"), "{recorded:?}");
    assert_eq!(ups_and_downs(&seen, &new).find('-').unwrap_or(3), 3);
    let deployed = platform.server.get(&format!("/deployments/{deployment}")).await;
    assert_eq!(deployed.field("status"), "complete");
    assert_eq!(deployed.json()["processes"], serde_json::json!({ "web": 3, "worker": 0 }));
    assert!(!deployed.field("finished_at").is_empty());
    let collected = async {
        loop {
            let event = events.next_event().await.unwrap().unwrap();
            if event.object_type == Some(EventType::AppGarbageCollection) {
                return event.data;
            }
        }
    };
    let collected = tokio::time::timeout(DEADLINE, collected).await.unwrap();
    let want = serde_json::json!({
        "error": "",
        "app_garbage_collection": { "app_id": platform.app, "deleted_releases": null },
    });
    assert_eq!(collected, want);
    // What is deployed already is deployed again, and nothing is touched.
    platform.deploy(&new).await;
    let (seen, end) = until_finished(&mut events).await;
    assert_eq!(end.status, Some(DeploymentStatus::Complete));
    // The first deployment's old jobs may still be going down.
    assert!(!ups_and_downs(&seen, &new).contains('+'), "{seen:?}");
    assert_eq!(platform.counts(&new).await, serde_json::json!({ "web": 3, "worker": 0 }));
    platform.stop().await;
}

/// Jobs that crash later must do so within the minimum uptime, however slow the machine is.
fn config_for(server: &Server, behaviour: JobBehaviour) -> worker::Config {
    let config = config(server);
    let crashes_later = behaviour == JobBehaviour::CrashLater;
    worker::Config {
        min_uptime: if crashes_later { DEADLINE } else { config.min_uptime },
        ..config
    }
}

#[tokio::test]
async fn a_release_that_fails_leaves_the_old_one_as_it_was_and_says_why() {
    let platform = TestPlatform::start_without_worker("{}", 2).await;
    let types = ["web", "worker"];
    for (strategy, behaviour, why) in [
        ("all-at-once", JobBehaviour::Crash, "web job failed to start: it exited with status 3"),
        ("one-by-one", JobBehaviour::Crash, "web job failed to start: it exited with status 3"),
        (
            "all-at-once",
            JobBehaviour::CrashLater,
            "web job did not stay up: it exited with status 4",
        ),
        (
            "one-down-one-up",
            JobBehaviour::Hang,
            "timed out waiting for scale to complete (waited 3 seconds): 0 of 1 web up: \
             the process has not started yet. To wait longer: flynn deployment timeout SECONDS",
        ),
    ] {
        let timeout = if behaviour == JobBehaviour::Hang { 3 } else { 60 };
        let settings = format!(r#"{{"strategy":"{strategy}","deploy_timeout":{timeout}}}"#);
        assert_eq!(platform.server.post("/apps/demo", &settings).await.status, 200);
        let config = config_for(&platform.server, behaviour);
        let worker = worker::start(config, &platform.tasks).await.unwrap();
        let new = platform.new_release(&types).await;
        platform.scheduler.set_behaviour(&new, behaviour);
        let mut events = platform.events().await;
        let deployment = platform.deploy(&new).await;
        let (_, end) = until_finished(&mut events).await;
        assert_eq!(end.status, Some(DeploymentStatus::Failed), "{end:?}");
        // A stalled worker notices the timeout late, but never early.
        let expected = |seconds: u32| why.replace("waited 3", &format!("waited {seconds}"));
        let error = without_lifetime(&end.error);
        assert!((3..30).any(|seconds| error == expected(seconds)), "{error}, expected {why}");
        let row = platform.server.get(&format!("/deployments/{deployment}")).await;
        assert_eq!(row.field("status"), "failed");
        assert_eq!(platform.current().await, platform.old);
        let wanted = serde_json::json!({ "web": 2, "worker": 0 });
        assert_eq!(platform.counts(&platform.old).await, wanted, "{behaviour:?}");
        let formation = format!("/apps/demo/formations/{new}");
        assert_eq!(platform.server.get(&formation).await.status, 404, "{behaviour:?}");
        worker.tasks.shutdown(DEADLINE).await;
    }
    // Nothing of it is in the way of the next one.
    assert_eq!(platform.server.post("/apps/demo", r#"{"deploy_timeout":60}"#).await.status, 200);
    worker::start(config(&platform.server), &platform.tasks).await.unwrap();
    let good = platform.new_release(&["web"]).await;
    let mut events = platform.events().await;
    platform.deploy(&good).await;
    let (_, end) = until_finished(&mut events).await;
    assert_eq!(end.status, Some(DeploymentStatus::Complete), "{end:?}");
    assert_eq!(platform.current().await, good);
    platform.stop().await;
}

/// A worker in a runtime of its own, which ends with everything in it and without a word.
pub(crate) struct Mortal(Option<tokio::runtime::Runtime>);

impl Mortal {
    pub(crate) fn start(server: &Server) -> Self {
        Self::start_with(config(server))
    }

    fn start_with(config: worker::Config) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let tasks = Tasks::root("mortal");
        let started = runtime.handle().clone();
        std::thread::spawn(move || started.block_on(worker::start(config, &tasks)).map(drop))
            .join()
            .unwrap()
            .unwrap();
        Self(Some(runtime))
    }

    fn kill(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Mortal {
    fn drop(&mut self) {
        self.kill();
    }
}

#[tokio::test]
async fn whenever_a_worker_dies_another_one_goes_on() {
    for (strategy, behaviour, status) in [
        ("one-by-one", JobBehaviour::Work, DeploymentStatus::Complete),
        ("all-at-once", JobBehaviour::Work, DeploymentStatus::Complete),
        ("one-by-one", JobBehaviour::CrashLater, DeploymentStatus::Failed),
    ] {
        let settings = format!(r#"{{"strategy":"{strategy}","deploy_timeout":60}}"#);
        let platform = TestPlatform::start_without_worker(&settings, 4).await;
        let new = platform.new_release(&["web", "worker"]).await;
        platform.scheduler.set_behaviour(&new, behaviour);
        let mut events = platform.events().await;
        platform.deploy(&new).await;
        // Each worker lives until it has done something, and dies in the middle of what comes next.
        let deaths = async {
            for _ in 0..4 {
                let mut worker = Mortal::start_with(config_for(&platform.server, behaviour));
                let scaled = async {
                    let filter = EventFilter::of_app("demo").types(&[EventType::Scale]);
                    let api = platform.server.api();
                    let mut scales = api.stream_events(&filter, EventsFrom::Now).await.unwrap();
                    scales.next_event().await
                };
                drop(tokio::time::timeout(3 * LEASE, scaled).await);
                worker.kill();
            }
        };
        deaths.await;
        worker::start(config_for(&platform.server, behaviour), &platform.tasks).await.unwrap();
        let (seen, end) = until_finished(&mut events).await;
        assert_eq!(end.status, Some(status), "{end:?}");
        if status == DeploymentStatus::Complete {
            let order = ups_and_downs(&seen, &new);
            assert_eq!(order.matches('+').count(), 4, "{order}");
            assert_eq!(platform.current().await, new);
        } else {
            assert_eq!(platform.current().await, platform.old);
            let wanted = serde_json::json!({ "web": 4, "worker": 0 });
            assert_eq!(platform.counts(&platform.old).await, wanted);
        }
        platform.stop().await;
    }
}

#[tokio::test]
async fn the_layer_of_an_install_is_deleted_with_the_last_slug_that_lists_it() {
    let platform = TestPlatform::start("{}", 0).await;
    let server = &platform.server;
    let mut releases = Vec::new();
    for app_layer in ["bb22", "cc33"] {
        let slug = serde_json::json!({
            "type": "flynn", "uri": format!("http://blobs.test/{app_layer}.json"),
            "manifest": {"rootfs": [{"layers": [{"id": app_layer}]}]},
            "meta": {"blobstore": "true", "slugbuilder.dependencies": r#"[{"id":"dd44"}]"#},
            "layer_url_template": "http://blobs.test/{id}",
        });
        let slug = server.post("/artifacts", &slug.to_string()).await.field("id");
        let app = server.get("/apps/demo").await.field("id");
        let release = serde_json::json!({"app_id": app, "artifacts": [slug]});
        releases.push(server.post("/releases", &release.to_string()).await.field("id"));
    }
    let mut events = platform.events().await;
    for (release, want) in
        releases.iter().zip([&["bb22.json", "bb22"][..], &["cc33.json", "cc33", "dd44"]])
    {
        assert_eq!(server.delete(&format!("/apps/demo/releases/{release}")).await.status, 200);
        let event = tokio::time::timeout(DEADLINE, events.next_event()).await.unwrap();
        let want = Vec::from_iter(want.iter().map(|name| format!("http://blobs.test/{name}")));
        let deleted = &event.unwrap().unwrap().data["release_deletion"]["deleted_files"];
        assert_eq!(*deleted, serde_json::json!(want));
    }
    platform.stop().await;
}

#[tokio::test]
async fn releases_go_with_the_images_that_are_theirs_alone() {
    let platform = TestPlatform::start("{}", 0).await;
    let (server, old) = (&platform.server, &platform.old);
    let unused = platform.new_release(&["web"]).await;
    let refused = server.delete(&format!("/apps/demo/releases/{old}")).await;
    assert_eq!(
        refused.line(),
        r#"400 {"code":"validation_error","message":"cannot delete current app release","retry":false}"#
    );
    let mut events = platform.events().await;
    let deleted = server.delete(&format!("/apps/demo/releases/{unused}")).await;
    assert_eq!(deleted.line(), "200 ");
    let event = tokio::time::timeout(DEADLINE, events.next_event()).await.unwrap();
    let want = serde_json::json!({
        "error": "",
        "release_deletion": {
            "app": "", "release": unused, "remaining_apps": null, "deleted_files": null,
        },
    });
    assert_eq!(event.unwrap().unwrap().data, want);
    assert_eq!(server.get(&format!("/releases/{unused}")).await.status, 404);
    assert_eq!(server.get("/artifacts").await.json().as_array().unwrap().len(), 1);
    assert_eq!(server.delete(&format!("/apps/demo/releases/{unused}")).await.status, 404);

    // Another app runs the release: it only loses its formation here.
    let shared = platform.new_release(&["web"]).await;
    server.post("/apps", r#"{"name":"other"}"#).await;
    let body = r#"{"processes":{"web":1}}"#;
    server.put(&format!("/apps/other/formations/{shared}"), body).await;
    let other = server.get("/apps/other").await.field("id");
    let mut events = platform.events().await;
    server.delete(&format!("/apps/demo/releases/{shared}")).await;
    let event = tokio::time::timeout(DEADLINE, events.next_event()).await.unwrap();
    let data = event.unwrap().unwrap().data;
    assert_eq!(data["release_deletion"]["remaining_apps"], serde_json::json!([other]));
    assert_eq!(server.get(&format!("/releases/{shared}")).await.status, 200);
    platform.stop().await;
}

#[tokio::test]
async fn an_image_of_the_blob_store_without_a_release_goes_after_a_day() {
    let platform = TestPlatform::start_without_worker("{}", 0).await;
    let server = &platform.server;
    let artifact = async |name: &str, blobstore: bool| {
        let body = serde_json::json!({
            "type": "flynn",
            "uri": format!("http://elsewhere.test/{name}"),
            "meta": {"blobstore": blobstore.to_string()},
            "manifest": {"_type": "application/vnd.flynn.image.manifest.v1+json", "rootfs": []},
        });
        let made = server.post("/artifacts", &body.to_string()).await;
        assert_eq!(made.status, 200, "{made:?}");
        made.field("id")
    };
    let (lost, foreign) = (artifact("lost", true).await, artifact("foreign", false).await);
    let released = artifact("released", true).await;
    let body = serde_json::json!({"app_id": platform.app, "artifacts": [released]});
    assert_eq!(server.post("/releases", &body.to_string()).await.status, 200);
    server.sql("UPDATE artifacts SET created_at = now() - interval '25 hours'").await;
    let young = artifact("young", true).await;

    worker::start(config(server), &platform.tasks).await.unwrap();
    let gone = async {
        while server.get(&format!("/artifacts/{lost}")).await.status != 404 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, gone).await.expect("collected in time");
    for kept in [foreign, released, young] {
        assert_eq!(server.get(&format!("/artifacts/{kept}")).await.status, 200);
    }
    platform.stop().await;
}
