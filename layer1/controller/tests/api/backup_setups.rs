//! The operation that enables the continuous backup.

use controller_api::{AnyOperation, BackupSetupRequest, OperationStatus};
use fixture::{JobBehaviour, TestCluster, eventually};
use kit_backup::age::Identity;
use serde_json::{Value, json};

use crate::resources::count;
use crate::stages::{Rounds, Tier, cancel};

const APP: &str = "postgres-backup";
const PATH: &str = "/backup/setups";
const SECRET: &str = "secret-of-the-bucket";
const RESTORED: &str = "the previous settings were restored";

async fn prepare() -> TestCluster {
    let cluster = TestCluster::start().await;
    cluster.add_backup_service().await;
    cluster
}

fn bucket(name: &str) -> BackupSetupRequest {
    let variables = json!({"AWS_ACCESS_KEY_ID": name, "AWS_SECRET_ACCESS_KEY": SECRET});
    BackupSetupRequest {
        location: format!("s3://{name}"),
        variables: serde_json::from_value(variables).unwrap(),
        ..BackupSetupRequest::default()
    }
}

fn directory() -> BackupSetupRequest {
    BackupSetupRequest { location: "/srv/wal".to_owned(), ..BackupSetupRequest::default() }
}

fn new_key() -> String {
    Identity::generate().expose()
}

async fn start(cluster: &TestCluster, request: &BackupSetupRequest) -> AnyOperation {
    cluster.api().start_backup_setup(request).await.unwrap()
}

async fn finish(cluster: &TestCluster, operation: AnyOperation) -> AnyOperation {
    let api = cluster.api();
    let finished = tokio::time::timeout(fixture::DEADLINE, api.follow_operation(operation, |_| {}));
    finished.await.unwrap().unwrap()
}

async fn enable(cluster: &TestCluster, request: &BackupSetupRequest) {
    let finished = finish(cluster, start(cluster, request).await).await;
    assert_eq!(finished.status, OperationStatus::Complete, "{finished:#?}");
}

async fn await_verification(cluster: &TestCluster) {
    let verifying = "backup_setups WHERE progress ->> 'stage' = 'verify'";
    eventually("the settings are deployed", async || count(cluster, verifying).await == 1).await;
}

/// The service's variables, mounts and number of jobs. Only its current release may have jobs.
async fn state(cluster: &TestCluster) -> Value {
    let release = cluster.release(APP).await;
    let mut jobs = 0;
    for formation in cluster.get(&format!("/apps/{APP}/formations")).await.ok().as_array().unwrap()
    {
        let count = formation["processes"]["backup"].as_u64().unwrap_or(0);
        assert!(count == 0 || formation["release"] == release["id"], "{formation}");
        jobs += count;
    }
    assert_eq!(count(cluster, "deployments WHERE finished_at IS NULL").await, 0);
    json!({"env": release["env"], "mounts": release["processes"]["backup"]["mounts"], "jobs": jobs})
}

fn says(operation: &AnyOperation, text: &str) -> bool {
    operation.messages.iter().any(|message| message.text.contains(text))
}

#[tokio::test]
async fn a_request_replaces_the_storage_and_keeps_the_other_settings() {
    let cluster = prepare().await;
    let [old, new] = [new_key(), new_key()];
    let first = BackupSetupRequest { keep_days: Some(3), keys: vec![old.clone()], ..bucket("wal") };
    enable(&cluster, &first).await;
    let env = cluster.env(APP).await;
    assert_eq!([&env["BACKUP_TO"], &env["AWS_SECRET_ACCESS_KEY"]], ["s3://wal", SECRET]);

    enable(&cluster, &BackupSetupRequest { keys: vec![new.clone()], ..directory() }).await;
    let expected = json!({
        "env": {
            "BACKUP_TO": "/backups", "BACKUP_KEEP_DAYS": "3", "BACKUP_KEYS": format!("{new} {old}"),
            "PGPASSWORD": "of-the-platform",
        },
        "mounts": [{"location": "/backups", "target": "/srv/wal", "writeable": true}],
        "jobs": 1,
    });
    assert_eq!(state(&cluster).await, expected);

    enable(&cluster, &BackupSetupRequest { replace_keys: true, ..bucket("plain") }).await;
    let state = state(&cluster).await;
    assert!(state["env"]["BACKUP_KEYS"].is_null() && state["mounts"].is_null(), "{state}");
}

#[tokio::test]
async fn settings_that_do_not_work_are_reverted() {
    let cluster = prepare().await;
    cluster.scheduler.set_rule(|release| match release.processes["backup"].mounts.is_empty() {
        true => JobBehaviour::Work,
        false => JobBehaviour::Crash,
    });
    for is_enabled in [false, true] {
        if is_enabled {
            enable(&cluster, &BackupSetupRequest { keys: vec![new_key()], ..bucket("wal") }).await;
        }
        let before = state(&cluster).await;
        let denied =
            BackupSetupRequest { keep_days: Some(1), replace_keys: true, ..bucket("denied") };
        for (request, cause) in [(denied, "returned 403"), (directory(), "exited with status 3")] {
            let failed = finish(&cluster, start(&cluster, &request).await).await;
            assert!(failed.error.as_ref().unwrap().contains(cause), "{failed:#?}");
            assert!(says(&failed, RESTORED), "{failed:#?}");
            assert_eq!(state(&cluster).await, before);
        }
    }
}

#[tokio::test]
async fn one_setup_runs_at_a_time_and_hides_its_secrets() {
    let cluster = prepare().await;
    let before = state(&cluster).await;
    let old = "SELECT gen_random_uuid(), '{}', '{}', NULL, now() - n * interval '1 s', now() \
        FROM generate_series(1, 60) n";
    cluster.sql(&format!("INSERT INTO backup_setups {old}")).await;
    let key = new_key();
    let request = BackupSetupRequest { keys: vec![key.clone()], ..bucket("slow") };
    let (running, same) = tokio::join!(start(&cluster, &request), start(&cluster, &request));
    assert_eq!(running.id, same.id);
    assert_eq!(count(&cluster, "backup_setups").await, 50);
    let other = cluster.post(PATH, &json!(bucket("slow")).to_string()).await;
    assert!(other.status == 409 && other.body.contains(running.id.as_str()), "{other:?}");

    await_verification(&cluster).await;
    for table in ["backup_setups", "audit_entries", "worker_jobs"] {
        let leaks = format!("{table} WHERE {table}::text ~ '{SECRET}|{key}'");
        assert_eq!(count(&cluster, &leaks).await, 0, "{table}");
    }

    cancel(&cluster, &running.id).await;
    let canceled = finish(&cluster, running).await;
    assert!(canceled.is_canceled() && says(&canceled, RESTORED), "{canceled:#?}");
    assert_eq!(state(&cluster).await, before);
}

#[tokio::test]
async fn a_cancellation_stops_a_deployment_that_hangs() {
    let cluster = prepare().await;
    let before = state(&cluster).await;
    cluster.scheduler.set_rule(|_| JobBehaviour::Hang);
    let running = start(&cluster, &bucket("wal")).await;
    eventually("a job starts", async || count(&cluster, "jobs").await > 0).await;
    cancel(&cluster, &running.id).await;
    assert!(finish(&cluster, running).await.is_canceled());
    assert_eq!(state(&cluster).await, before);
}

#[tokio::test]
async fn a_cancellation_whose_undo_fails_is_a_failure() {
    let cluster = prepare().await;
    enable(&cluster, &bucket("wal")).await;
    let running = start(&cluster, &bucket("slow")).await;
    await_verification(&cluster).await;
    cluster.scheduler.set_rule(|release| match release.env["BACKUP_TO"].as_str() {
        "s3://wal" => JobBehaviour::Crash,
        _ => JobBehaviour::Work,
    });
    cancel(&cluster, &running.id).await;
    let failed = finish(&cluster, running).await;
    assert_eq!(failed.state(), "failed", "{failed:#?}");
    assert!(failed.error.as_ref().unwrap().contains("could not be undone"), "{failed:#?}");
}

#[tokio::test]
async fn settings_that_somebody_has_changed_since_are_not_reverted() {
    let cluster = prepare().await;
    let running = start(&cluster, &bucket("slow")).await;
    await_verification(&cluster).await;
    let newer = json!({"set": {"BACKUP_KEEP_DAYS": "99"}}).to_string();
    cluster.patch(&format!("/apps/{APP}/env"), &newer).await.ok();
    let failed = finish(&cluster, running).await;
    let state = state(&cluster).await;
    assert!(state["env"]["BACKUP_KEEP_DAYS"] == "99" && state["jobs"] == 1, "{state}");
    assert!(says(&failed, "were not restored") && failed.error.is_some(), "{failed:#?}");
}

#[tokio::test]
async fn a_new_key_for_the_same_storage_cannot_be_canceled_and_a_stopped_service_stays_stopped() {
    let cluster = prepare().await;
    enable(&cluster, &bucket("wal")).await;
    let slow = json!({"set": {"BACKUP_TO": "s3://slow/"}}).to_string();
    cluster.patch(&format!("/apps/{APP}/env"), &slow).await.ok();
    let request = BackupSetupRequest { keys: vec![new_key()], ..bucket("slow") };
    let running = start(&cluster, &request).await;
    await_verification(&cluster).await;
    cancel(&cluster, &running.id).await;
    let current = async || cluster.api().any_operation(&running.id).await.unwrap();
    eventually("it is too late", async || says(&current().await, "could not be canceled")).await;

    let release = cluster.api().app_release(APP).await.unwrap().id.unwrap();
    let stop = json!({"processes": {"backup": 0}}).to_string();
    cluster.put(&format!("/apps/{APP}/formations/{release}"), &stop).await.ok();
    let failed = finish(&cluster, running).await;
    assert!(failed.error.as_ref().unwrap().contains("changed or stopped"), "{failed:#?}");
    assert!(says(&failed, "Keep the new key"), "{failed:#?}");
    let state = state(&cluster).await;
    assert!(state["jobs"] == 0 && state["env"]["BACKUP_KEYS"].is_null(), "{state}");
}

#[tokio::test]
async fn invalid_requests_start_nothing() {
    let cluster = TestCluster::start_without_worker().await;
    let refused = async |body: Value, status: u16, text: &str| {
        let response = cluster.post(PATH, &body.to_string()).await;
        assert!(response.status == status && response.body.contains(text), "{body}: {response:?}");
        assert!(!response.body.contains(SECRET), "{response:?}");
    };
    for location in ["", "backups", "/a\u{0}b", "s3://", "s3://user:password@bucket"] {
        refused(json!({"location": location}), 400, "invalid backup location").await;
    }
    refused(json!({"location": "s3://wal"}), 400, "AWS_ACCESS_KEY_ID is required").await;
    let variables = json!({"PGPASSWORD": SECRET});
    refused(json!({"location": "s3://wal", "variables": variables}), 400, "can only be").await;
    refused(json!({"location": "/wal", "variables": variables}), 400, "only to a bucket").await;
    refused(json!({"location": "/wal", "keep_days": 0}), 400, "at least 1").await;
    refused(json!({"location": "/wal", "keys": [SECRET]}), 400, "invalid private key").await;
    cluster.app(APP).await;
    refused(json!(bucket("wal")), 400, "lacks the system app").await;
    cluster.sql(crate::hold::HOLD).await;
    refused(json!(bucket("wal")), 412, "held copy").await;
    assert_eq!(count(&cluster, "backup_setups").await, 0);
}

/// `name` is the bucket, which by default is a new one in each round.
async fn interrupt(tier: Tier, name: Option<&str>) {
    let cluster = prepare().await;
    enable(&cluster, &bucket("first")).await;
    let mut rounds = Rounds::start(&cluster, "backup_setups", tier).await.without_updates();
    while let Some(round) = rounds.next() {
        let mut expected = state(&cluster).await;
        let request = bucket(name.unwrap_or(&round.name));
        let outcome = rounds.run(&round, async || start(&cluster, &request).await.id).await;
        let must_fail = outcome.is_canceled || name.is_some();
        assert_eq!(outcome.error.is_some(), must_fail, "{round:?}: {outcome:?}");
        if !must_fail {
            expected["env"]["BACKUP_TO"] = json!(request.location);
            expected["env"]["AWS_ACCESS_KEY_ID"] = json!(round.name);
        }
        assert_eq!(state(&cluster).await, expected, "{round:?}");
    }
}

#[tokio::test]
async fn every_stage_of_a_setup() {
    interrupt(Tier::Stages, None).await;
}

#[tokio::test]
async fn every_commit_of_a_revert() {
    interrupt(Tier::Commits, Some("denied")).await;
}
