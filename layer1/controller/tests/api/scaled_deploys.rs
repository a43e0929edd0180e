//! People scale an app while it is deployed: what they want last is what the app has in the end, whether the
//! deployment succeeds or not.

use std::time::Duration;

use controller_api::{DeploymentStatus, EventType, ProcessCounts, ScaleRequest, ScaleState};

use crate::fake_scheduler::JobBehaviour;
use crate::platform::{TestPlatform, until_finished, ups_and_downs};
use crate::support::DEADLINE;

/// Waits until jobs of the release were asked for.
async fn until_begun(platform: &TestPlatform, release: &str) {
    let path = format!("/apps/demo/formations/{release}");
    let begun = async {
        while platform.server.get(&path).await.status == 404 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, begun).await.expect("the deployment begins");
}

async fn scale(platform: &TestPlatform, release: &str, web: u32) -> ScaleRequest {
    let counts = ProcessCounts::from([("web".to_owned(), web)]);
    let request = ScaleRequest::pending(Some(counts), None);
    platform.server.api().put_scale("demo", &release.parse().unwrap(), &request).await.unwrap()
}

#[tokio::test]
async fn a_type_scaled_during_a_deployment_keeps_its_count() {
    for (strategy, behaviour, web) in [
        ("all-at-once", JobBehaviour::Work, 4),
        ("all-at-once", JobBehaviour::Work, 0),
        ("one-by-one", JobBehaviour::Work, 3),
        ("one-down-one-up", JobBehaviour::Work, 1),
        ("all-at-once", JobBehaviour::Crash, 4),
        ("one-by-one", JobBehaviour::Crash, 1),
    ] {
        let case = format!("{strategy} {behaviour:?} {web}");
        let platform = TestPlatform::start(&format!(r#"{{"strategy":"{strategy}"}}"#), 2).await;
        let new = platform.new_release(&["web", "worker"]).await;
        platform.scheduler.set_behaviour(&new, JobBehaviour::Hang);
        let mut events = platform.events().await;
        platform.deploy(&new).await;
        until_begun(&platform, &new).await;
        // The release that clients see as current.
        let request = scale(&platform, &platform.old, web).await;
        assert_eq!(request.old_processes["web"], 2, "{case}");
        assert_eq!(request.wanted_processes().unwrap()["web"], web, "{case}");
        platform.scheduler.set_behaviour(&new, behaviour);
        if behaviour == JobBehaviour::Crash {
            // Jobs that hang do not crash: others take their place.
            platform.scheduler.restart_jobs(&new);
        }
        let (mut seen, end) = until_finished(&mut events).await;
        let (status, kept) = match behaviour {
            JobBehaviour::Work => (DeploymentStatus::Complete, &new),
            JobBehaviour::Crash
            | JobBehaviour::CrashLater
            | JobBehaviour::Hang
            | JobBehaviour::ExitZero
            | JobBehaviour::Serve(_)
            | JobBehaviour::Misplaced => (DeploymentStatus::Failed, &platform.old),
        };
        assert_eq!(end.status, Some(status), "{case}: {end:?}");
        assert_eq!(platform.current().await, *kept, "{case}");
        assert_eq!(platform.counts(kept).await["web"], web, "{case}");
        // Whoever asked hears that it is done.
        let is_done = |event: &controller_api::Event| {
            event.object_type == Some(EventType::ScaleRequest)
                && event.data_as::<ScaleRequest>().is_ok_and(|recorded| {
                    recorded.id == request.id && recorded.state == Some(ScaleState::Complete)
                })
        };
        while !seen.iter().any(is_done) {
            let event = tokio::time::timeout(DEADLINE, events.next_event()).await;
            seen.push(event.expect("the request is completed").unwrap().unwrap());
        }
        platform.stop().await;
    }
}

#[tokio::test]
async fn a_type_has_its_count_again_when_a_release_has_it_again() {
    let platform = TestPlatform::start("{}", 1).await;
    let path = format!("/apps/demo/scale/{}", platform.old);
    let body = r#"{"state":"pending","new_processes":{"worker":3}}"#;
    assert_eq!(platform.server.put(&path, body).await.status, 200);
    let mut events = platform.events().await;
    let without = platform.new_release(&["web"]).await;
    let with = platform.new_release(&["web", "worker"]).await;
    for release in [&without, &with, &without, &platform.old] {
        platform.deploy(release).await;
        let (_, end) = until_finished(&mut events).await;
        assert_eq!(end.status, Some(DeploymentStatus::Complete), "{end:?}");
    }
    let wanted = serde_json::json!({ "web": 1, "worker": 3 });
    assert_eq!(platform.counts(&platform.old).await, wanted);
    platform.stop().await;
}

#[tokio::test]
async fn a_clock_that_was_set_changes_nothing() {
    let platform = TestPlatform::start("{}", 2).await;
    let new = platform.new_release(&["web", "worker"]).await;
    platform.scheduler.set_behaviour(&new, JobBehaviour::Hang);
    let mut events = platform.events().await;
    let deployment = platform.deploy(&new).await;
    // As if the step had been made before the deployment was, and long ago.
    let clock = format!(
        "UPDATE deployments SET created_at = now() + interval '1 hour' WHERE id = '{deployment}'; \
         UPDATE scale_requests SET created_at = created_at - interval '1 day', \
           updated_at = updated_at - interval '1 day'"
    );
    until_begun(&platform, &new).await;
    platform.server.sql(&clock).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        platform.counts(&platform.old).await["web"],
        2,
        "old jobs stay until new ones are up"
    );
    platform.scheduler.set_behaviour(&new, JobBehaviour::Work);
    let (seen, end) = until_finished(&mut events).await;
    assert_eq!(end.status, Some(DeploymentStatus::Complete), "{end:?}");
    let order = ups_and_downs(&seen, &new);
    assert!(order.starts_with("++"), "{order}");
    platform.stop().await;
}

#[tokio::test]
async fn a_job_with_data_ends_before_its_successor_starts() {
    let platform = TestPlatform::start_with_data(2).await;
    for (behaviour, order) in [(JobBehaviour::Work, "-+-+"), (JobBehaviour::Crash, "-")] {
        let new = platform.release_with_data().await;
        platform.scheduler.set_behaviour(&new, behaviour);
        let mut events = platform.events().await;
        let before = platform.current().await;
        platform.deploy(&new).await;
        let (seen, _) = until_finished(&mut events).await;
        assert_eq!(ups_and_downs(&seen, &new), order);
        let kept = if behaviour == JobBehaviour::Work { &new } else { &before };
        assert_eq!(platform.counts(kept).await["web"], 2, "{behaviour:?}");
    }
    platform.stop().await;
}
