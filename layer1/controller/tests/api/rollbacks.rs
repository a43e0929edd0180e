//! Which releases an app can go back to, and that they are still there when it does.

use std::time::Duration;

use controller_api::{DeploymentStatus, EventType};
use kit_tasks::Tasks;

use crate::fake_scheduler::JobBehaviour;
use crate::platform::{TestPlatform, id_of, until_finished};
use crate::support::{DEADLINE, KEY, config, database_at_v3};

#[tokio::test]
async fn releases_that_served_are_known_from_those_that_never_did() {
    let platform = TestPlatform::start("{}", 1).await;
    let api = platform.server.api();
    let served = async || {
        let releases = api.served_releases("demo").await.unwrap();
        releases.into_iter().map(|release| release.id.unwrap().to_string()).collect::<Vec<_>>()
    };
    assert_eq!(served().await, std::slice::from_ref(&platform.old));
    let mut events = platform.events().await;
    let (second, bad) =
        (platform.new_release(&["web"]).await, platform.new_release(&["web"]).await);
    platform.scheduler.set_behaviour(&bad, JobBehaviour::Crash);
    for (release, status) in [
        (&second, DeploymentStatus::Complete),
        (&bad, DeploymentStatus::Failed),
        (&platform.old, DeploymentStatus::Complete),
    ] {
        platform.deploy(release).await;
        let (_, end) = until_finished(&mut events).await;
        assert_eq!(end.status, Some(status), "{end:?}");
    }
    assert_eq!(served().await, [platform.old.clone(), second]);
    assert_eq!(api.app_releases("demo").await.unwrap().len(), 3);
    platform.stop().await;
}

#[tokio::test]
async fn a_release_that_is_taken_back_into_service_is_not_deleted_meanwhile() {
    let platform = TestPlatform::start_without_worker("{}", 0).await;
    let release = platform.new_release(&["web"]).await;
    // A deployment to it that has not been committed yet.
    let pool = platform.server.database.pool();
    let mut client = pool.client().await.unwrap();
    let deploying = client.transaction().await.unwrap();
    deploying.batch_execute("SELECT 1 FROM apps WHERE name = 'demo' FOR UPDATE").await.unwrap();
    let path = format!("/apps/demo/releases/{release}");
    let deletion = platform.server.delete(&path);
    let deployed = async {
        let watcher = pool.client().await.unwrap();
        let waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' \
             AND datname = current_database()";
        while watcher.query(waits, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // If the waiting deletion had locked the release, the two would deadlock.
        let hold = format!("SELECT 1 FROM releases WHERE id = '{release}' FOR SHARE NOWAIT");
        deploying.batch_execute(&hold).await.unwrap();
        let current = format!("UPDATE apps SET release_id = '{release}' WHERE name = 'demo'");
        deploying.batch_execute(&current).await.unwrap();
        deploying.commit().await.unwrap();
    };
    let both = async { tokio::join!(deletion, deployed) };
    let (refused, ()) = tokio::time::timeout(DEADLINE, both).await.expect("the deletion waits");
    assert!(refused.body.contains("cannot delete current app release"), "{refused:?}");
    assert_eq!(platform.server.get(&format!("/releases/{release}")).await.status, 200);
    platform.stop().await;
}

#[tokio::test]
async fn releases_of_an_app_without_jobs_are_collected_too() {
    let platform = TestPlatform::start("{}", 0).await;
    let mut events = platform.events().await;
    let new = platform.new_release(&["web"]).await;
    let deployed = platform.server.post("/apps/demo/deploy", &id_of(&new)).await;
    assert_eq!(deployed.field("status"), "complete");
    let collected = async {
        loop {
            let event = events.next_event().await.unwrap().unwrap();
            if event.object_type == Some(EventType::AppGarbageCollection) {
                return;
            }
        }
    };
    tokio::time::timeout(DEADLINE, collected).await.expect("collected in time");
    platform.stop().await;
}

/// What a controller wrote before it knew which releases served, and whose step a scale request was.
const BEFORE: &str = "\
    INSERT INTO apps (id, name) VALUES ('00000000-0000-4000-8000-00000000000a', 'demo'); \
    INSERT INTO releases (id, app_id, created_at) SELECT \
      ('00000000-0000-4000-8000-00000000000' || number)::uuid, apps.id, now() + number * interval '1 s' \
      FROM apps, generate_series(1, 4) AS number; \
    UPDATE apps SET release_id = '00000000-0000-4000-8000-000000000002'; \
    INSERT INTO formations (app_id, release_id, processes, deleted_at) SELECT app_id, id, \
      CASE WHEN id::text LIKE '%2' THEN '{\"web\": 1}'::jsonb END, \
      CASE WHEN id::text LIKE '%3' THEN now() END FROM releases; \
    INSERT INTO jobs (uuid, app_id, release_id, type, state) SELECT gen_random_uuid(), app_id, id, 'web', \
      CASE WHEN id::text LIKE '%2' THEN 'up' ELSE 'down' END FROM releases WHERE id::text NOT LIKE '%4'; \
    INSERT INTO events (app_id, object_type, object_id, unique_id) \
      SELECT app_id, 'job', uuid::text, uuid::text || '|up' FROM jobs; \
    INSERT INTO deployments (app_id, new_release_id, strategy, status, deploy_timeout, processes, finished_at) \
      SELECT app_id, id, 'all-at-once', CASE WHEN id::text LIKE '%3' THEN 'failed' ELSE 'complete' END, 120, \
      '{}', created_at FROM releases WHERE id::text NOT LIKE '%4'; \
    INSERT INTO deployments (app_id, old_release_id, new_release_id, strategy, status, deploy_timeout) \
      SELECT id, release_id, '00000000-0000-4000-8000-000000000004', 'all-at-once', 'pending', 120 FROM apps; \
    INSERT INTO scale_requests (app_id, release_id, state) \
      SELECT app_id, id, 'pending' FROM releases WHERE id::text LIKE '%4'";

#[tokio::test]
async fn what_was_stored_before_tells_which_releases_served_and_what_is_under_way() {
    let database = database_at_v3().await;
    let client = database.pool().client().await.unwrap();
    client.batch_execute(BEFORE).await.unwrap();
    let tasks = Tasks::root("upgraded");
    let running = controller::start(config(&database), &tasks).await.unwrap();
    let http = kit_http::Client::builder(&format!("http://{}", running.addr()));
    let api = controller_api::Client::from_http(http.key(KEY).retry_for(DEADLINE).build().unwrap());
    let served = api.served_releases("demo").await.unwrap();
    let served: Vec<_> = served.iter().map(|release| release.id.as_ref().unwrap()).collect();
    let ends: Vec<&str> = served.iter().map(|id| &id.as_str()[35..]).collect();
    assert_eq!(ends, ["2", "1"]);
    let steps = "SELECT 1 FROM scale_requests JOIN deployments ON step_of = deployments.id \
         WHERE finished_at IS NULL";
    assert_eq!(client.query(steps, &[]).await.unwrap().len(), 1);
    tasks.shutdown(DEADLINE).await;
}
