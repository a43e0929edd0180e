//! `flynn pg backups enable` and `disable`.

use fixture::{On, TestCluster, eventually};
use kit_backup::age::Identity;

use crate::invocation::TestUser;

const APP: &str = "postgres-backup";

#[tokio::test]
async fn enable_reports_the_result_and_continues_without_its_client() {
    let cluster = TestCluster::start_without_worker().await;
    cluster.add_backup_service().await;
    let api = cluster.api();
    let user = TestUser::of(&cluster);
    let key = Identity::generate().expose();
    std::fs::write(user.home.path().join("key"), format!("# created: today\n{key}\n")).unwrap();
    let has_started = async || !api.any_operations(None).await.unwrap().is_empty();
    tokio::select! {
        output = user.flynn("pg backups enable /srv/wal --key-file key --keep-days 3") => panic!("{output:?}"),
        () = eventually("the setup has started", has_started) => {}
    }
    cluster.start_worker().await;
    let id = api.any_operations(None).await.unwrap().remove(0).id;
    let output = user.flynn(&format!("operation {id}")).await;
    assert!(output.status == 0 && output.err.contains("are encrypted"), "{output:?}");
    let env = cluster.env(APP).await;
    assert_eq!([&env["BACKUP_KEYS"], &env["BACKUP_KEEP_DAYS"]], [&key, "3"]);

    cluster.scheduler.set_rule(|release| {
        match release.processes["backup"].mounts[0].target.as_str() {
            "/missing" => fixture::JobBehaviour::Crash,
            _ => fixture::JobBehaviour::Work,
        }
    });
    let lines = [
        "2| Deploying postgres-backup v3: …",
        "2| Backups to /missing failed; the previous settings were restored.",
        "2| error: backup job failed to start: it exited with status 3",
        "2| hint: run `flynn -a postgres-backup log` to see the cause",
    ];
    TestUser::check(&user.flynn("pg backups enable /missing").await, 1, &lines);
    let lines = [
        "2| Deploying postgres-backup v4: …",
        "2| Waiting for the first WAL file to be archived.",
        "2| These backups lack the master keys of the controller's database. …",
        "2| All databases are backed up to /srv/plain. Run `flynn pg backups` to list the backups.",
    ];
    TestUser::check(&user.flynn("pg backups enable /srv/plain --no-encryption").await, 0, &lines);
    assert!(!cluster.env(APP).await.contains_key("BACKUP_KEYS"));

    let lines = ["2| Backups are disabled. Existing backups are kept."];
    TestUser::check(&user.flynn("pg backups disable").await, 0, &lines);
    assert_eq!(api.app_status(APP).await.unwrap().jobs.desired, 0);

    let lines = [
        "2| error: invalid backup location \"wal\": expected the absolute path of a directory on the hosts, or s3://BUCKET/PREFIX",
    ];
    TestUser::check(&user.flynn("pg backups enable wal").await, 1, &lines);
    let admin = cluster.user("ada", "admin", On::Team("red")).await;
    let output = TestUser::with_key(&cluster, &admin.token).flynn("pg backups enable /wal").await;
    assert!(output.status == 1 && output.err.contains("cluster-admin"), "{output:?}");
}
