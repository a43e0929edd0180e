//! The cluster's backup schedule, with a fake bucket.

use axum::body::Bytes;
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use controller_api::{BackupScheduleUpdate, BackupSettings};
use http::{Method, StatusCode, Uri};
use kit_backup::age::Identity;

use super::*;

const SECRET: &str = "secret-of-the-bucket";

type Files = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// The bucket `append-only` refuses deletions, and `unlisted` lists nothing.
async fn bucket(State(files): State<Files>, method: Method, uri: Uri, body: Bytes) -> Response {
    let (mut files, name) = (files.lock(), uri.path().to_owned());
    if method == Method::GET {
        let keys = files.keys().filter_map(|path| path.strip_prefix("/backups/"));
        let keys = keys.map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>"));
        let listing = format!(
            r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{}</ListBucketResult>"#,
            String::from_iter(keys)
        );
        return files.get(&name).cloned().unwrap_or(listing.into()).into_response();
    } else if method == Method::PUT {
        files.insert(name, body);
    } else if files.remove(&name).is_some() && name.starts_with("/append-only/") {
        return (StatusCode::FORBIDDEN, "<Message>Access Denied</Message>").into_response();
    }
    [("etag", "1")].into_response()
}

impl Fixture {
    /// Adds the app `controller` and a bucket. Returns a valid request for a schedule that never becomes due by itself.
    async fn prepare_backups(&self, files: &Files) -> BackupScheduleUpdate {
        let server = &self.server;
        let app = json!({ "name": "controller", "meta": { "flynn-system-app": "true" } });
        let app = server.post("/apps", &app.to_string()).await.field("id");
        let artifacts = self.api.release(&self.release.parse().unwrap()).await.unwrap().artifacts;
        let env = json!({ "AWS_REGION": "of-the-controller" });
        let release = json!({ "app_id": app, "artifacts": artifacts, "env": env });
        let release =
            json!({ "id": server.post("/releases", &release.to_string()).await.field("id") });
        server.put("/apps/controller/release", &release.to_string()).await.field("id");
        let addr = serve(
            &self.tasks,
            Router::new().route("/{*name}", any(bucket)).with_state(files.clone()),
        )
        .await;
        let variables = [
            ("AWS_ENDPOINT_URL", &*format!("http://{addr}")),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = BackupSettings {
            location: "s3://backups/flynn".to_owned(),
            schedule: rare("").schedule,
            encrypt_to: vec![Identity::generate().recipient().to_string()],
            ..BackupSettings::default()
        };
        BackupScheduleUpdate { settings, variables: variables.into(), identity: None }
    }

    /// Makes the schedule daily, and due at the time that was `minutes` ago.
    async fn make_backup_due(&self, minutes: u32) {
        let sql = format!(
            "UPDATE schedules SET next_at = at, \
               settings = settings || jsonb_build_object('schedule', to_char(at AT TIME ZONE 'UTC', 'MI HH24 * * *')) \
             FROM (SELECT date_trunc('minute', min(created_at)) - interval '{minutes} minutes' AS at FROM apps) AS due"
        );
        self.server.sql(&sql).await;
    }

    /// Waits for the job of a run with this command, lets it exit, and waits until the run has finished.
    async fn finish_run(&self, command: &str, status: i32) -> Job {
        let started = async || {
            let active = self.api.backup_schedule().await.unwrap().active?;
            active.started_at.and(Some(active))
        };
        let run = until("a run starts", started).await;
        let job = self.hosts.jobs.lock()[run.job.unwrap().as_str()].job.clone();
        assert_eq!(job.config.args, ["/bin/flynn-component", command]);
        self.exit(&job, status);
        let finished = async || self.api.run("controller", &run.id).await.unwrap().finished_at;
        until("the run finishes", finished).await;
        job
    }

    /// Alerts about backups fire after a delay, so this reads those that are pending too.
    async fn until_backup_alerts(&self, count: i64, subject: &str) {
        let rows = format!("alerts WHERE kind = 'backup-failed' AND subject = '{subject}'");
        until(&rows, async || (self.count(&rows).await == count).then_some(())).await;
    }
}

#[tokio::test]
async fn a_schedule_needs_valid_settings_and_a_usable_bucket() {
    let (test, files) = (Fixture::start().await, Files::default());
    let valid = test.prepare_backups(&files).await;
    let private = Identity::generate().expose();
    let refusal = async |change: &dyn Fn(&mut BackupScheduleUpdate), want: &str| {
        let mut update = valid.clone();
        change(&mut update);
        let error = test.api.set_backup_schedule(&update).await.unwrap_err().to_string();
        assert!(
            error.contains(want) && !error.contains(SECRET) && !error.contains(&private),
            "{error}"
        );
    };
    for location in ["/var/backups", "s3://", "s3:///prefix", "s3://a?b"] {
        refusal(&|it| it.settings.location = location.to_owned(), "invalid location").await;
    }
    refusal(&|it| it.settings.location = "s3://unlisted".to_owned(), "lacks a file").await;
    refusal(&|it| it.settings.keep = 0, "at least 1").await;
    refusal(&|it| it.settings.schedule = "61 * * * *".to_owned(), "61").await;
    refusal(&|it| it.settings.encrypt_to = vec![private.clone()], "invalid public key").await;
    refusal(&|it| drop(it.variables.insert("PATH".into(), "/".into())), "can only be").await;
    refusal(&|it| drop(it.variables.remove("AWS_ACCESS_KEY_ID")), "ID is required").await;
    let token = |it: &mut BackupScheduleUpdate| {
        it.variables.insert("AWS_SESSION_TOKEN".into(), SECRET.into());
    };
    refusal(&token, "temporary credentials").await;
    let denied = "cannot delete from s3://append-only: the storage returned 403";
    refusal(&|it| it.settings.location = "s3://append-only".to_owned(), denied).await;
    assert!(test.api.backup_schedule().await.unwrap_err().is_not_found());

    for keep in [3, 5] {
        let settings = BackupSettings { keep, ..valid.settings.clone() };
        let update = BackupScheduleUpdate { settings: settings.clone(), ..valid.clone() };
        assert_eq!(test.api.set_backup_schedule(&update).await.unwrap().settings, settings);
    }
    let without_credentials = BackupScheduleUpdate { variables: BTreeMap::new(), ..valid.clone() };
    let kept = test.api.set_backup_schedule(&without_credentials).await.unwrap();
    assert_eq!(Vec::from_iter(kept.storage.keys()), ["AWS_ENDPOINT_URL"]);
    let only_endpoint = |it: &mut BackupScheduleUpdate| it.variables = kept.storage.clone();
    refusal(&only_endpoint, "ID is required").await;
    assert_eq!((test.count("schedules").await, files.lock().len()), (1, 0));
    test.server.sql("INSERT INTO hold DEFAULT VALUES").await;
    refusal(&|_| (), "held").await;
    for refused in [test.api.run_scheduled_backup().await, test.api.run_backup_drill().await] {
        let error = refused.unwrap_err();
        assert!(error.to_string().contains("held copy") && !error.is_conflict(), "{error}");
    }
    test.api.delete_backup_schedule().await.unwrap();
    assert_eq!(test.count("backup_schedule").await + test.count("schedules").await, 0);
    test.stop().await;
}

#[tokio::test]
async fn backups_are_followed_by_weekly_drills_and_failures_are_reported() {
    let test = Fixture::start().await;
    let update = test.prepare_backups(&Files::default()).await;
    test.api.set_backup_schedule(&update).await.unwrap();
    // Only a channel of the cluster makes the worker evaluate its alerts.
    test.server.sql("UPDATE alert_channels SET app_id = NULL").await;
    test.api.run_scheduled_backup().await.unwrap();
    assert!(test.api.run_backup_drill().await.unwrap_err().is_conflict());
    test.finish_run("backup", 1).await;
    test.until_backup_alerts(1, "cluster").await;

    test.make_backup_due(1).await;
    let (backup, drill) =
        (test.finish_run("backup", 0).await, test.finish_run("backup-drill", 1).await);
    test.until_backup_alerts(1, "drill").await;
    let status = test.api.backup_schedule().await.unwrap();
    assert_eq!((status.backup_error(), status.drill_error().is_some()), (None, true));

    // Only the drill can decrypt, and only the jobs have the credentials.
    let (env, key) = (&backup.config.env, &drill.config.env["BACKUP_DRILL_KEY"]);
    assert!(env["AWS_SECRET_ACCESS_KEY"] == SECRET && !env.contains_key("BACKUP_DRILL_KEY"));
    assert_eq!(env["AWS_REGION"], "", "the job must use the settings that were checked");
    let given: BackupSettings = serde_json::from_str(&env[BackupSettings::VARIABLE]).unwrap();
    let public = key.parse::<Identity>().unwrap().recipient().to_string();
    assert_eq!(given.encrypt_to, [update.settings.encrypt_to[0].clone(), public]);
    let app = ["schedules", "runs", "jobs"].map(|path| format!("/apps/controller/{path}"));
    for path in app.iter().map(String::as_str).chain(["/backup/schedule", "/audit"]) {
        let response = test.server.get(path).await;
        let is_clean = !response.body.contains(SECRET) && !response.body.contains(key);
        assert!(response.status == 200 && is_clean, "{path}: {response:?}");
    }

    // A failed drill is repeated the next night, and one that succeeded after a week.
    for (minutes, days, has_drill) in [(2, 1, true), (3, 7, true), (4, 6, false), (5, 0, false)] {
        let age = format!("UPDATE runs SET created_at = created_at - interval '{days} days'");
        test.server.sql(&age).await;
        test.make_backup_due(minutes).await;
        test.finish_run("backup", 0).await;
        if has_drill {
            test.finish_run("backup-drill", 0).await;
        }
    }
    assert_eq!(test.count("runs WHERE command = 'backup-drill'").await, 3);
    assert_eq!(test.count("alerts WHERE kind = 'schedule-failed'").await, 0);
    test.stop().await;
}

#[tokio::test]
async fn a_drill_follows_an_incomplete_backup_but_not_a_run_that_stored_none() {
    let test = Fixture::start().await;
    let update = test.prepare_backups(&Files::default()).await;
    test.api.set_backup_schedule(&update).await.unwrap();
    test.server.sql(r#"UPDATE schedules SET settings = settings || '{"retries": 0}'"#).await;
    test.make_backup_due(1).await;
    test.finish_run("backup", 1).await;

    test.make_backup_due(2).await;
    let started = async || test.api.backup_schedule().await.unwrap().active?.started_at;
    until("the backup starts", started).await;
    let stored = json!({
        "id": "b1", "status": "complete", "error": "a volume is missing", "updated_at": "2099-01-01T00:00:00Z",
        "location": "s3://backups/flynn/flynn-backup-incomplete.tar",
    });
    let columns = "events (object_type, object_id, op, data)";
    let values = format!("('cluster_backup', 'b1', 'update', '{stored}')");
    test.server.sql(&format!("INSERT INTO {columns} VALUES {values}")).await;
    test.finish_run("backup", 1).await;
    test.finish_run("backup-drill", 0).await;
    test.stop().await;
}

/// A removed key can read the drill's key from the controller's database in an old backup.
#[tokio::test]
async fn the_key_of_drills_is_replaced_when_a_recipient_is_removed() {
    let test = Fixture::start().await;
    test.server.turn_encryption_off().await;
    let mut update = test.prepare_backups(&Files::default()).await;
    let set = async |update: &BackupScheduleUpdate| -> String {
        test.api.set_backup_schedule(update).await.unwrap();
        let client = test.server.database.pool().client().await.unwrap();
        client.query_one("SELECT drill_key FROM backup_schedule", &[]).await.unwrap().get(0)
    };
    let first = set(&update).await;
    update.settings.encrypt_to.push(Identity::generate().recipient().to_string());
    assert_eq!(set(&update).await, first);
    update.settings.encrypt_to.remove(0);
    assert_ne!(set(&update).await, first);
    test.stop().await;
}

#[tokio::test]
async fn turning_drills_off_resolves_their_alert() {
    let test = Fixture::start().await;
    let mut update = test.prepare_backups(&Files::default()).await;
    test.api.set_backup_schedule(&update).await.unwrap();
    test.api.run_backup_drill().await.unwrap();
    test.finish_run("backup-drill", 1).await;
    assert!(test.api.backup_schedule().await.unwrap().drill_error().is_some());
    let dump = crate::encrypted_columns::dump(&test.server);
    assert!(!dump.contains(SECRET) && !dump.contains("AGE-SECRET-KEY"));
    update.settings.drill = false;
    assert_eq!(test.api.set_backup_schedule(&update).await.unwrap().drill_error(), None);
    test.stop().await;
}

#[tokio::test]
async fn a_backup_that_succeeds_makes_up_for_the_one_that_was_skipped_for_it() {
    let test = Fixture::start().await;
    let update = test.prepare_backups(&Files::default()).await;
    test.api.set_backup_schedule(&update).await.unwrap();
    test.api.run_scheduled_backup().await.unwrap();
    test.make_backup_due(1).await;
    let error = async || test.api.backup_schedule().await.unwrap().backup_error();
    assert!(until("the due backup is skipped", error).await.contains("has not finished"));
    test.finish_run("backup", 0).await;
    assert_eq!(error().await, None);
    test.stop().await;
}

#[tokio::test]
async fn a_restore_forgets_the_failures_before_its_backup() {
    let test = Fixture::start().await;
    let update = test.prepare_backups(&Files::default()).await;
    test.api.set_backup_schedule(&update).await.unwrap();
    test.api.run_scheduled_backup().await.unwrap();
    test.finish_run("backup", 1).await;
    let failure = test.server.post("/backup/outcomes", r#"{"error": "access denied"}"#).await;
    assert_eq!(failure.status, 200, "{failure:?}");
    assert!(test.api.backup_schedule().await.unwrap().backup_error().is_some());

    test.server.sql(&format!("BEGIN; {} COMMIT", lifecycle::RESTORE)).await;
    assert_eq!(test.api.backup_schedule().await.unwrap().backup_error(), None);
    assert_eq!(test.server.get("/events?object_types=cluster_backup").await.json(), json!([]));
    test.stop().await;
}
