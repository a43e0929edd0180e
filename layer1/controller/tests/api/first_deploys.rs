//! Deployments of an app that runs nothing, and releases that were made from another one than the current.

use std::time::Duration;

use controller::worker;
use controller_api::{
    DeployRefusal as _, DeploymentEvent, DeploymentStatus, EventFilter, EventsFrom, ProcessCounts,
};
use kit_ids::ReleaseId;
use kit_tasks::Tasks;
use tokio::time::Instant;

use crate::examples::{demo, release};
use crate::fake_scheduler::{ELSEWHERE, FakeScheduler, JobBehaviour};
use crate::platform::{TestPlatform, config, until_finished, without_lifetime};
use crate::support::{DEADLINE, Server};

fn id(text: &str) -> ReleaseId {
    text.parse().unwrap()
}

#[tokio::test]
async fn a_release_made_from_another_than_the_current_one_is_refused() {
    let server = Server::start().await;
    let (api, none) = (server.api(), ProcessCounts::new());
    let (app, first) = demo(&server).await;
    let (second, third) =
        (release(&server, &app, &["web"]).await, release(&server, &app, &["web"]).await);
    let (first, second, third) = (id(&first), id(&second), id(&third));
    let early = api.deploy_from("demo", &second, Some(&first), &none).await.unwrap_err();
    assert!(early.is_conflict(), "{early}");
    api.deploy_from("demo", &first, None, &none).await.unwrap();
    api.deploy_from("demo", &second, Some(&first), &none).await.unwrap();
    for base in [None, Some(&first)] {
        let late = api.deploy_from("demo", &third, base, &none).await.unwrap_err();
        assert!(late.is_conflict() && !late.is_deploy_in_progress(), "{late}");
        assert!(late.to_string().contains(second.as_str()), "{late}");
    }
    assert_eq!(api.app_release("demo").await.unwrap().id.as_ref(), Some(&second));
    assert_eq!(api.deployments("demo").await.unwrap().len(), 2);
    // Whoever does not say what the release was made from is asked nothing.
    api.deploy("demo", &third).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_first_release_is_the_current_one_only_once_its_jobs_are_up() {
    let server = Server::start().await;
    let tasks = Tasks::root("first");
    let (app, bad) = demo(&server).await;
    worker::start(config(&server), &tasks).await.unwrap();
    let scheduler = FakeScheduler::start(server.api(), "demo", &tasks);
    let (api, counts) = (server.api(), ProcessCounts::from([("web".to_owned(), 1)]));
    let wrong = ProcessCounts::from([("clock".to_owned(), 1)]);
    let refused = api.deploy_from("demo", &id(&bad), None, &wrong).await.unwrap_err();
    assert!(refused.to_string().ends_with("do not exist in the release: clock"), "{refused}");

    scheduler.set_behaviour(&bad, JobBehaviour::Crash);
    let filter = EventFilter::of_app("demo");
    let mut events = api.stream_events(&filter, EventsFrom::Now).await.unwrap();
    let begun = api.deploy_from("demo", &id(&bad), None, &counts).await.unwrap();
    assert_eq!((begun.status, begun.finished_at), (Some(DeploymentStatus::Pending), None));
    let (_, end) = until_finished(&mut events).await;
    assert_eq!(without_lifetime(&end.error), "web job failed to start: it exited with status 3");
    assert_eq!(api.deployments("demo").await.unwrap()[0].status, Some(DeploymentStatus::Failed));
    assert!(api.app_release("demo").await.unwrap_err().is_not_found());
    assert_eq!(api.formations("demo").await.unwrap(), []);
    let active = async {
        while !api.active_jobs().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, active).await.expect("no job is left");

    let good = id(&release(&server, &app, &["web", "worker"]).await);
    api.deploy_from("demo", &good, None, &counts).await.unwrap();
    let (_, end) = until_finished(&mut events).await;
    assert_eq!(end.status, Some(DeploymentStatus::Complete), "{end:?}");
    assert_eq!(api.app_release("demo").await.unwrap().id.as_ref(), Some(&good));
    let formation = api.formation("demo", &good).await.unwrap();
    assert_eq!(formation.processes.unwrap()["web"], 1);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn a_running_deployment_is_waited_for_and_says_what_it_waits_for() {
    let platform = TestPlatform::start("{}", 1).await;
    let api = platform.server.api();
    let new = platform.new_release(&["web"]).await;
    platform.scheduler.set_behaviour(&new, JobBehaviour::Misplaced);
    let mut events = platform.events().await;
    platform.deploy(&new).await;
    let refused = api.deploy("demo", &id(&new)).await.unwrap_err();
    assert!(refused.is_deploy_in_progress() && !refused.is_conflict(), "{refused}");
    let soon = Instant::now() + Duration::from_millis(100);
    assert!(api.wait_for_running_deployment("demo", soon).await.is_err());
    // Long before the step's time is over, as nothing will change.
    api.wait_for_running_deployment("demo", Instant::now() + DEADLINE).await.unwrap();
    let (seen, end) = until_finished(&mut events).await;
    assert_eq!(end.error, format!("web job failed to start: {ELSEWHERE}"));
    let recorded: Vec<DeploymentEvent> =
        seen.iter().filter_map(|event| event.data_as().ok()).collect();
    let waiting =
        recorded.iter().find(|recorded| recorded.error == ELSEWHERE).expect("the reason is told");
    assert_eq!(
        (waiting.status, waiting.job_type.as_str()),
        (Some(DeploymentStatus::Pending), "web")
    );
    api.wait_for_running_deployment("demo", Instant::now()).await.unwrap();
    platform.stop().await;
}
