//! Bad input, and schedules through deployments, renames, quotas, restores and the deletion of their app.

use controller_api::{META_CRON, NewSchedule, RunState, Schedule};
use serde_json::{Value, json};

use super::{Fixture, rare, until};
use crate::support::Answer;

/// What a restore does to the controller's records.
pub(crate) const RESTORE: &str = concat!(
    "CREATE TEMPORARY TABLE given AS SELECT '{}'::jsonb AS images;\n",
    include_str!("../../../../../bootstrap/src/actions/restore/controller.sql")
);

impl Fixture {
    async fn create_release(&self, cron: &Value) -> Answer {
        let artifacts = &self.server.get("/apps/demo/release").await.json()["artifacts"];
        let meta = json!({ META_CRON: cron.to_string() });
        let release = json!({"app_id": self.app, "artifacts": artifacts, "meta": meta});
        self.server.post("/releases", &release.to_string()).await
    }

    async fn make_current(&self, release: &str) -> Vec<Schedule> {
        self.server
            .put("/apps/demo/release", &json!({"id": release}).to_string())
            .await
            .field("id");
        self.api.schedules("demo").await.unwrap()
    }
}

#[tokio::test]
async fn releases_replace_only_the_schedules_of_app_json() {
    let test = Fixture::start().await;
    let own = test.add(&rare("own")).await;
    let [a, b, c] = ["a", "b", "c"].map(rare);
    let first = test.create_release(&json!([a, b, c])).await.field("id");
    assert_eq!(test.api.schedules("demo").await.unwrap().len(), 1, "it is not deployed yet");
    let before = test.make_current(&first).await;
    let ids: Vec<&str> = before.iter().map(|it| it.id.as_str()).collect();
    assert_eq!((ids.len(), ids[0], before[1].from_app_json), (4, own.as_str(), true));
    assert!(test.api.delete_schedule("demo", ids[1]).await.unwrap_err().is_conflict());
    test.api.set_schedule_paused("demo", ids[1], true).await.unwrap();

    let moved = NewSchedule { timezone: Some("asia/tokyo".to_owned()), ..b };
    let paused = NewSchedule { paused: true, ..rare("d") };
    let second = test.create_release(&json!([paused, moved, a])).await.field("id");
    let after = test.make_current(&second).await;
    let shown =
        |it: &Schedule| (it.settings.command.clone(), it.settings.paused, it.next_run_at.is_some());
    let want = [("own", false), ("a", true), ("b", false), ("d", true)];
    let want = want.map(|(command, paused)| (command.to_owned(), paused, !paused));
    assert_eq!(after.iter().map(shown).collect::<Vec<_>>(), want);
    assert_eq!(
        (after[2].id.as_str(), after[2].settings.timezone.as_deref()),
        (ids[2], Some("Asia/Tokyo"))
    );
    let earlier = before[2].next_run_at.unwrap().0 - after[2].next_run_at.unwrap().0;
    assert_eq!(earlier.num_hours(), 9);
    assert_eq!(test.make_current(&test.release).await.len(), 1, "a rollback");

    let invalid =
        test.create_release(&json!([a, {"schedule": "0 0 30 2 *", "command": "x"}])).await;
    assert!(
        invalid.field("message").starts_with("app.json: cron[1]: the cron expression"),
        "{invalid:?}"
    );

    test.server.post("/apps", r#"{"name": "empty"}"#).await.field("id");
    test.server
        .post("/apps", r#"{"name": "system", "meta": {"flynn-system-app": "true"}}"#)
        .await
        .field("id");
    for (app, change, want) in [
        ("demo", json!({"schedule": "61 * * * *"}), "is not a valid minute"),
        ("demo", json!({"timezone": "Berlin"}), "unknown time zone"),
        ("demo", json!({"command": " "}), "the command is empty"),
        ("demo", json!({"command": "a\u{0}"}), "control character"),
        ("demo", json!({"time_limit": 0}), "the time limit must be"),
        ("demo", json!({"retries": 11}), "retries must be"),
        ("demo", json!({"concurrency_policy": "x"}), "concurrency_policy must be one of"),
        ("demo", json!({"resources": {"memory": {"limit": 1}}}), "memory"),
        ("demo", json!({"command": "own"}), "already runs this command"),
        ("empty", json!({}), "has no code to run"),
        ("system", json!({}), "part of the platform"),
    ] {
        let mut body = json!(rare("x"));
        body.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let refused = test.server.post(&format!("/apps/{app}/schedules"), &body.to_string()).await;
        assert!(refused.status < 500 && refused.field("message").contains(want), "{refused:?}");
    }
    let foreign = json!({"release": test.release, "retries": 1}).to_string();
    assert_eq!(test.server.post("/apps/empty/runs", &foreign).await.status, 400);
    for number in 1..20 {
        test.add(&rare(&format!("task{number}"))).await;
    }
    let refused = test.api.create_schedule("demo", &rare("more")).await.unwrap_err();
    assert!(refused.to_string().contains("maximum of 20 schedules"), "{refused}");
    test.stop().await;
}

#[tokio::test]
async fn schedules_follow_their_app_and_replay_nothing_after_a_restore() {
    let test = Fixture::start().await;
    let minutely = NewSchedule { schedule: "* * * * *".to_owned(), paused: true, ..rare("a") };
    let (minutely, id) = (test.add(&minutely).await, test.add(&rare("b")).await);
    let outage = "UPDATE schedules SET is_paused = false, next_at = date_trunc('minute', now()) - interval '1 year'";
    test.server.sql(&format!("{outage} WHERE id = '{minutely}'")).await;
    let runs = until("it is recorded", async || {
        Some(test.runs(&minutely).await).filter(|it| it.len() > 1)
    })
    .await;
    let is_summary = |error: &String| error.ends_with("were missed too");
    assert!(runs.len() < 100 && runs.iter().filter_map(|run| run.error.as_ref()).any(is_summary));
    test.server
        .sql(&format!("{} WHERE id = '{minutely}'", outage.replace("1 year", "2 years")))
        .await;
    until("the history is full", async || (test.runs(&minutely).await.len() >= 100).then_some(()))
        .await;
    assert!(test.count("runs").await <= 102);
    test.api.delete_schedule("demo", &minutely).await.unwrap();

    test.server.sql("UPDATE teams SET max_memory = 1000000").await;
    let run = test.make_due(&id, 9, 0).await;
    assert!(
        test.finished(&run)
            .await
            .starts_with("failed cannot start: this would exceed the memory quota")
    );
    test.server.sql("UPDATE teams SET max_memory = NULL").await;

    let active = test.make_due(&id, 8, 0).await;
    test.started(&active).await;
    let old = "UPDATE schedules SET next_at = next_at - interval '5 days'";
    test.server.sql(&format!("BEGIN; {old}; {RESTORE} COMMIT")).await;
    let next = async || test.api.schedules("demo").await.unwrap()[0].next_run_at;
    assert!(until("the schedule continues", next).await.0 > chrono::Utc::now());
    let states: Vec<_> = test.runs(&id).await.iter().map(|run| run.state).collect();
    assert_eq!(states, [RunState::Canceled, RunState::Failed]);

    test.api.rename_app("demo", "renamed").await.unwrap();
    let run = test.api.run_schedule("renamed", &id).await.unwrap().id;
    let job = until("it starts", async || {
        let job = test.api.run("renamed", &run).await.unwrap().job?;
        test.hosts.jobs.lock().get(job.as_str()).cloned()
    });
    assert_eq!(job.await.job.meta(controller_api::META_APP_NAME), Some("renamed"));
    assert_eq!(test.server.delete("/apps/renamed").await.status, 200);
    assert_eq!((test.count("schedules").await, test.count("runs").await), (0, 0));
    test.stop().await;
}
