//! The limits that follow the memory of a team's server, and the settings that its team can change.

use std::time::{Duration, Instant};

use appliance_api::provider::{ProviderClient, Provisioned};
use appliance_api::settings::{MAX_LOCKS, POSTGRES, Values};
use appliance_driver::conformance::Subject as _;
use appliance_driver::{Engine as _, Following, Leadership, Neighbour, Tuning};
use appliance_postgres::engine::Postgres;
use kit_tasks::Tasks;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use serde_json::{Value, json};

use crate::engine::Subject;
use crate::single_server::provisioner_of;
use crate::support::{TIMEOUT, query, superuser};

const CAPACITY: &str = "SELECT current_setting('max_connections') || ' ' || current_setting('max_locks_per_transaction')";

fn tuning(megabytes: u64, settings: &Value) -> Tuning {
    let settings = POSTGRES.parse(Some(&settings.to_string())).unwrap();
    Tuning { memory: Some(megabytes << 20), settings }
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// One job of a server, with its guards.
struct Job {
    engine: Postgres,
    at: Neighbour,
    tasks: Tasks,
}

impl Job {
    fn new(subject: &Subject, id: &str, tuning: Tuning) -> Self {
        let tasks = subject.tasks.child("job");
        let (engine, at) = subject.tuned_server(id, tuning, &tasks);
        Self { engine, at, tasks }
    }

    async fn primary(subject: &Subject, tuning: Tuning) -> Self {
        let mut job = Self::new(subject, "one", tuning);
        job.lead(1).await;
        job
    }

    async fn lead(&mut self, generation: u64) {
        self.engine.lead(&Leadership { generation, sync: None, writable: true }).await.unwrap();
    }

    /// Repeats the order after an error, as the driver does, until the replica has a new write and this capacity.
    async fn follow(&mut self, subject: &Subject, primary: &Self, generation: u64, capacity: &str) {
        let following = Following { generation, upstream: primary.at.clone() };
        subject.write(&primary.at, 0).await.unwrap();
        let rows = subject.read(&primary.at).await.unwrap();
        let mut is_ordered = false;
        until("the replica follows", async || {
            is_ordered = is_ordered || self.engine.follow(&following).await.is_ok();
            let report = self.engine.report().await;
            is_ordered &= report.is_ok();
            report.is_ok_and(|report| report.is_following)
                && subject.read(&self.at).await.is_ok_and(|own| own == rows)
                && self.show(CAPACITY).await == capacity
        })
        .await;
    }

    async fn show(&self, sql: &str) -> String {
        query(&superuser(self.at.port), sql).await.unwrap().join(" ")
    }

    async fn provider(&self) -> (kit_http::Client, ProviderClient) {
        let api = provisioner_of(self.at.port, true, &self.tasks).await;
        (api.clone(), ProviderClient::new(api, "/databases"))
    }

    async fn stop(mut self) {
        self.engine.stop().await;
        self.tasks.shutdown(TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_starts_with_every_setting_at_both_ends_of_its_range() {
    let subject = Subject::new();
    for end in [0, 1] {
        let ends = POSTGRES.0.iter().map(|it| (it.name.to_owned(), it.bounds()[end].clone()));
        let values = Values::from_iter(ends);
        let mut job = Job::primary(&subject, tuning(128, &json!(values))).await;
        job.engine.report().await.unwrap();
        assert_eq!(job.engine.settings(), values);
        // The platform's statements have passwords, which must not reach the log.
        assert_eq!(
            job.show("SHOW log_min_duration_statement; SHOW log_lock_waits").await,
            "-1 off"
        );
        job.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_are_lowered_and_raised_with_a_replica() {
    let subject = Subject::new();
    let small = || tuning(256, &json!({MAX_LOCKS: "64"}));
    let large = || tuning(2048, &json!({}));
    // The first primary has the fixed limits of version 0.5.0.
    let mut one = Job::primary(&subject, Tuning::default()).await;
    let mut two = Job::new(&subject, "two", small());
    two.follow(&subject, &one, 1, "400 64").await;

    one.engine.stop().await;
    two.lead(2).await;
    assert_eq!(two.show(CAPACITY).await, "78 64");
    one.stop().await;
    let mut one = Job::new(&subject, "one", small());
    one.follow(&subject, &two, 2, "78 64").await;

    // A replica of the old release keeps following a primary of the new one, and again after a rollback.
    for (tuning, capacity) in [(large(), "750 512"), (small(), "78 64")] {
        two.stop().await;
        two = Job::new(&subject, "two", tuning);
        two.lead(2).await;
        one.follow(&subject, &two, 2, capacity).await;
    }
    assert_eq!(subject.read(&one.at).await.unwrap().len(), 4);
    one.stop().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_database_has_its_own_comment_and_a_limit_that_follows_the_memory() {
    let subject = Subject::new();
    let job = Job::primary(&subject, tuning(1024, &json!({}))).await;
    let (api, _) = job.provider().await;
    for (comment, is_removed_by_old_version) in
        [(Some("a=b, \"c\"\n$$ 5%"), false), (None, false), (None, true)]
    {
        let database: Provisioned = api.post_json("/databases", &Value::Null).await.unwrap();
        let [user, name] = ["PGUSER", "PGDATABASE"].map(|key| &database.env[key]);
        let set_comment = |text: &str| format!("COMMENT ON DATABASE \"{name}\" IS '{text}'");
        if let Some(comment) = comment {
            job.show(&set_comment(comment)).await;
        }
        if is_removed_by_old_version {
            let mark = set_comment(&format!("flynn: removed {}", chrono::Utc::now().to_rfc3339()));
            job.show(&format!(
                "{mark}; ALTER ROLE \"{user}\" NOLOGIN; ALTER DATABASE \"{name}\" ALLOW_CONNECTIONS false"
            ))
            .await;
        } else {
            api.delete(&format!("/databases?id={}", database.id)).await.unwrap();
        }
        let undo = json!({ "restore": database.id });
        api.post_json::<_, Provisioned>("/databases", &undo).await.unwrap();
        let state = format!(
            "SELECT coalesce(shobj_description(d.oid, 'pg_database'), 'none') || coalesce(rolconfig::text, '') \
             FROM pg_database d JOIN pg_roles r ON r.oid = datdba WHERE datname = '{name}'"
        );
        assert_eq!(job.show(&state).await, comment.unwrap_or("none"));
    }
    job.stop().await;

    let job = Job::primary(&subject, tuning(128, &json!({}))).await;
    let limits = "SELECT rolconnlimit FROM pg_roles WHERE rolconnlimit >= 0";
    until("the limits follow", async || job.show(limits).await == "18 18 18").await;
    job.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_limits_follow_the_memory_unless_they_were_set_by_hand() {
    let subject = Subject::new();
    let job = Job::primary(&subject, tuning(1024, &json!({}))).await;
    let (api, _) = job.provider().await;
    let mut databases = Vec::new();
    for _ in 0..3 {
        databases.push(api.post_json::<_, Provisioned>("/databases", &Value::Null).await.unwrap());
    }
    let [_, old, manual] = [0, 1, 2].map(|index| &databases[index].env["PGUSER"]);
    let limits = "SELECT rolconnlimit FROM pg_roles WHERE rolconnlimit >= 0 ORDER BY oid";
    assert_eq!(job.show(limits).await, "150 150 150");
    job.show(&format!(
        "ALTER ROLE \"{old}\" CONNECTION LIMIT 100; COMMENT ON ROLE \"{old}\" IS NULL; \
         ALTER ROLE \"{manual}\" CONNECTION LIMIT 100"
    ))
    .await;
    let first_port = format!(":{}/", job.at.port);
    job.stop().await;

    let job = Job::primary(&subject, tuning(128, &json!({}))).await;
    until("the limits follow", async || job.show(limits).await == "18 18 100").await;
    let (_, provider) = job.provider().await;
    let mut sessions = Vec::new();
    for (database, count, problem) in [
        (&databases[0], 18, "all 18 connections are in use"),
        (&databases[1], 20, "20 of the server's 20 connections are in use"),
    ] {
        let url = database.env["DATABASE_URL"].replace(&first_port, &format!(":{}/", job.at.port));
        for _ in 0..count {
            sessions.extend(tokio_postgres::connect(&url, tokio_postgres::NoTls).await.ok());
        }
        let reported = provider.usage(database).await.unwrap().problem.unwrap();
        let hint =
            "the server's memory: raise it with flynn resource resize postgres --memory SIZE";
        assert!(reported.starts_with(problem) && reported.ends_with(hint), "{reported}");
    }
    drop(sessions);
    job.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_200_schemas_fits_the_default_lock_table_and_names_the_setting_otherwise() {
    let subject = Subject::new();
    // A checkpoint would take seconds to sync the tables' files to a disk.
    let volume = subject.volume("one").path();
    mount("tmpfs", volume, "tmpfs", MountFlags::empty(), Some(c"size=2000m")).unwrap();
    let mut dump = String::new();
    for schema in 0..200 {
        dump += &format!("CREATE SCHEMA s{schema};\n");
        for table in 0..10 {
            dump +=
                &format!("CREATE TABLE s{schema}.t{table} (id serial PRIMARY KEY, name text);\n");
        }
    }
    for (settings, fits) in [(json!({MAX_LOCKS: "64"}), false), (json!({}), true)] {
        let job = Job::primary(&subject, tuning(128, &settings)).await;
        let (api, provider) = job.provider().await;
        let database: Provisioned = api.post_json("/databases", &Value::Null).await.unwrap();
        let transfer = provider.load(&database, false, |request| request.body(dump.clone())).await;
        match transfer.unwrap().finish(|_| {}).await {
            Ok(_) => assert!(fits),
            Err(error) => {
                let hint = "raise max_locks_per_transaction with flynn pg settings";
                assert!(!fits && error.to_string().contains(hint), "{error}");
            }
        }
        job.stop().await;
    }
    unmount(volume, UnmountFlags::DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_limits_follow_a_volume_that_grows() {
    let subject = Subject::new();
    let volume = subject.volume("one").path();
    mount("tmpfs", volume, "tmpfs", MountFlags::empty(), Some(c"size=2000m")).unwrap();
    let mut job = Job::primary(&subject, tuning(1024, &json!({}))).await;
    assert_eq!(job.show("SHOW temp_file_limit").await, "400MB");
    mount_remount(volume, MountFlags::empty(), "size=3000m").unwrap();
    job.engine.report().await.unwrap();
    assert_eq!(job.show("SHOW temp_file_limit").await, "600MB");
    job.stop().await;
    unmount(volume, UnmountFlags::DETACH).unwrap();
}
