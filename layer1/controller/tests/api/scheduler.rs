//! The changes that a scheduler reads, and its batches of records.

use controller_api::{EventFilter, EventType, Job, JobState, MAX_JOB_RECORDS, SchedulerChange};
use kit_http::ErrorCode;
use serde_json::json;

use crate::examples::demo;
use crate::platform::id_of;
use crate::support::Server;

/// Follows the changes with one cursor.
struct Reader<'a> {
    server: &'a Server,
    cursor: String,
}

impl Reader<'_> {
    /// The number of changed apps, or `all`, and then the kinds of the items.
    async fn read(&mut self, all: bool) -> String {
        let changes = self.server.api().scheduler_changes(&self.cursor, all).await.unwrap();
        let items = changes.into_iter().map(|change| match change {
            SchedulerChange::Scope(scope) => {
                self.cursor = scope.cursor;
                scope.apps.map_or_else(|| "all".to_owned(), |apps| apps.len().to_string())
            }
            SchedulerChange::Formation(it) => {
                assert!(!it.release.unwrap().processes.is_empty());
                format!("web={}", it.processes["web"])
            }
            SchedulerChange::KnownFormation(it) => {
                let release = it.release.unwrap();
                assert!(release.id.is_some() && release.processes.is_empty());
                format!("known web={}", it.processes["web"])
            }
            SchedulerChange::Job(job) => job.name,
            SchedulerChange::Volume(_) => "volume".to_owned(),
        });
        Vec::from_iter(items).join(", ")
    }
}

/// Scales the app `demo`, and returns a job of it without an ID.
async fn scaled_demo(server: &Server) -> Job {
    let (app, release) = demo(server).await;
    server.post("/apps/demo/deploy", &id_of(&release)).await.ok();
    let counts = r#"{"processes":{"web":2,"worker":0}}"#;
    server.put(&format!("/apps/demo/formations/{release}"), counts).await.ok();
    serde_json::from_value(json!({"app": app, "release": release, "type": "web"})).unwrap()
}

fn record(job: &Job, number: usize, state: JobState) -> Job {
    let uuid = format!("0d000000-0000-4000-8000-{number:012}").parse().ok();
    Job { uuid, state: Some(state), ..job.clone() }
}

#[tokio::test]
async fn every_change_that_a_scheduler_reads_marks_its_app() {
    let server = Server::start().await;
    let job = scaled_demo(&server).await;
    let other = server.post("/apps", r#"{"name": "other"}"#).await.field("id");
    let mut reader = Reader { server: &server, cursor: String::new() };
    assert_eq!(reader.read(false).await, "all, web=2");
    assert_eq!(reader.read(false).await, "0");
    assert_eq!(reader.read(true).await, "all, known web=2");
    server.api().put_job(&record(&job, 1, JobState::Up)).await.unwrap();
    assert_eq!(reader.read(true).await, "all, web.1, web=2");

    let app = job.app.as_ref().unwrap();
    let release = job.release.as_ref().unwrap();
    for (statement, expected) in [
        ("UPDATE jobs SET state = 'down'".to_owned(), "1, web=2"),
        ("UPDATE scale_requests SET state = 'complete'".to_owned(), "1, web=2"),
        (
            format!(
                "INSERT INTO deployments (app_id, new_release_id, strategy, status, deploy_timeout, finished_at) \
                 VALUES ('{app}', '{release}', 'all-at-once', 'complete', 1, now())"
            ),
            "1, web=2",
        ),
        (
            format!(
                "INSERT INTO routes (type, parent_ref, service, domain) \
                 VALUES ('http', 'controller/apps/{app}', 'demo-web', 'shop.test')"
            ),
            "1, web=2",
        ),
        (
            format!(
                "INSERT INTO volumes (id, host_id, type, state, app_id) \
                 VALUES ('{app}', 'host0', 'data', 'created', '{app}')"
            ),
            "1, volume, web=2",
        ),
        (
            format!(
                "INSERT INTO services (name, app_id) VALUES ('demo-admin', '{app}'); \
                 INSERT INTO routes (type, parent_ref, service, domain) \
                 VALUES ('http', 'controller/apps/{other}', 'demo-admin', 'admin.test')"
            ),
            "2, volume, web=2",
        ),
        (format!("UPDATE volumes SET app_id = '{other}'"), "2, volume, web=2"),
        ("DELETE FROM volumes".to_owned(), "1"),
        (
            "INSERT INTO groups (name, team) VALUES ('shop', 'default'); UPDATE apps SET group_id = (SELECT id FROM groups)".to_owned(),
            "2, web=2",
        ),
        (format!("UPDATE apps SET short_names = '{{a.b}}' WHERE id = '{other}'"), "2, web=2"),
        ("UPDATE groups SET name = 'store'".to_owned(), "all, web=2"),
        ("BEGIN; SET LOCAL search_path = ''; INSERT INTO public.hold DEFAULT VALUES; COMMIT".to_owned(), "all"),
        ("DELETE FROM hold".to_owned(), "all, web=2"),
        (
            format!(
                "INSERT INTO scaling_policies (app_id, type, sleep_after, sleeping) VALUES ('{app}', 'web', 60, true)"
            ),
            "1, web=0",
        ),
        ("UPDATE scaling_policies SET active_at = now()".to_owned(), "0"),
        ("UPDATE scaling_policies SET sleeping = false".to_owned(), "1, web=2"),
        ("UPDATE formations SET deleted_at = now()".to_owned(), "1"),
    ] {
        server.sql(&statement).await;
        assert_eq!(reader.read(false).await, expected, "{statement}");
    }
    let client = server.database.pool().client().await.unwrap();
    let rows = client.query("SELECT 1 FROM app_changes", &[]).await.unwrap();
    assert_eq!(rows.len(), 3, "one for each app, and one for all");
    server.stop().await;
}

#[tokio::test]
async fn a_change_is_found_although_a_later_one_commits_first() {
    let server = Server::start().await;
    let job = scaled_demo(&server).await;
    let mut reader = Reader { server: &server, cursor: String::new() };
    reader.read(false).await;
    let mut client = server.database.pool().client().await.unwrap();
    let earlier = client.transaction().await.unwrap();
    earlier.batch_execute(r#"UPDATE formations SET processes = '{"web": 5}'"#).await.unwrap();
    // It changes the same app, and does not wait.
    server.api().put_job(&record(&job, 1, JobState::Up)).await.unwrap();
    assert_eq!(reader.read(false).await, "1, web.1, web=2");
    assert_eq!(reader.read(false).await, "0");
    earlier.commit().await.unwrap();
    assert_eq!(reader.read(false).await, "1, web.1, web=5");
    assert_eq!(reader.read(false).await, "0");
    server.stop().await;
}

#[tokio::test]
async fn a_cursor_of_another_database_gets_all_apps() {
    let server = Server::start().await;
    let app = scaled_demo(&server).await.app.unwrap();
    let restored = Server::start().await;
    let mut other = Reader { server: &restored, cursor: String::new() };
    other.read(false).await;
    let mut reader = Reader { server: &server, cursor: String::new() };
    reader.read(false).await;
    server.sql(&format!("INSERT INTO app_changes VALUES (99999999999, '{app}')")).await;
    assert_eq!(reader.read(false).await, "0", "a row from a backup");
    let epoch = reader.cursor.split_once('/').unwrap().0.to_owned();
    for cursor in [other.cursor, format!("{epoch}/1:99999999999:"), format!("{epoch}/1:2:x")] {
        reader.cursor = cursor;
        assert_eq!(reader.read(false).await, "all, web=2");
    }
    restored.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn a_batch_is_stored_in_order_and_completely_or_not_at_all() {
    let server = Server::start().await;
    let api = server.api();
    let job = scaled_demo(&server).await;
    let outdated = api.next_scheduler_turn().await.unwrap();
    let turn = api.next_scheduler_turn().await.unwrap();
    let batch = [
        record(&job, 1, JobState::Up),
        record(&job, 2, JobState::Up),
        record(&job, 1, JobState::Down),
        record(&job, 3, JobState::Pending),
    ];
    let refusal =
        async |jobs: &[Job], turn| api.put_jobs_in_turn(jobs, turn).await.unwrap_err().api_code();
    assert_eq!(refusal(&batch, outdated).await, Some(ErrorCode::PreconditionFailed));
    let invalid = [batch[0].clone(), Job { release: None, ..batch[1].clone() }];
    assert_eq!(refusal(&invalid, turn).await, Some(ErrorCode::Validation));
    let too_many = vec![batch[0].clone(); MAX_JOB_RECORDS + 1];
    assert_eq!(refusal(&too_many, turn).await, Some(ErrorCode::Validation));
    let mut client = server.database.pool().client().await.unwrap();
    let deployment = client.transaction().await.unwrap();
    deployment.batch_execute("SELECT 1 FROM apps FOR UPDATE").await.unwrap();
    assert_eq!(refusal(&batch, turn).await, Some(ErrorCode::Conflict), "it does not wait");
    deployment.rollback().await.unwrap();
    assert_eq!(api.jobs("demo").await.unwrap(), []);

    let stored = api.put_jobs_in_turn(&batch, turn).await.unwrap();
    assert!(stored.is_sorted_by(|earlier, later| earlier.updated_at < later.updated_at));
    let events = api.events(&EventFilter::default().types(&[EventType::Job]), None).await.unwrap();
    let events = events.iter().rev().map(|event| {
        let job: Job = event.data_as().unwrap();
        format!("{} {}", job.name, job.state.unwrap())
    });
    assert_eq!(Vec::from_iter(events), ["web.1 up", "web.2 up", "web.1 down", "web.1 pending"]);
    server.stop().await;
}
