//! `flynn cluster backup` with volumes that are excluded or cannot be read, its outcomes, and its schedule.

use serde_json::json;
use sha2::{Digest as _, Sha512};

use crate::answers::{A, Q};
use crate::controller::Controller;
use crate::demo::Demo;
use crate::invocation::TestUser;

const ARCHIVE: &str = "the archive";
const EXCLUDED: &str = "Not in the backup: the files in demo web:/data";

/// A cluster with one volume. `request` returns `body`, and the controller reports `failures` and the digest of [`ARCHIVE`].
async fn cluster(request: &str, body: &str, failures: &[&str]) -> Controller {
    let controller = Controller::start().await;
    let sum = hex::encode(Sha512::digest(ARCHIVE));
    let status = json!({
        "id": "b1", "status": "complete", "sha512": sum, "failed_databases": failures, "awaits_outcome": true,
    });
    let volume = json!({ "app": A, "type": "data", "job_type": "web", "path": "/data" });
    controller
        .answer_headers(request, 200, &[("flynn-backup", "b1")], body)
        .answer(
            "GET /events?object_types=cluster_backup&object_id=b1&count=1",
            &json!([{ "data": status }]).to_string(),
        )
        .answer("POST /backup/outcomes", "{}")
        .answer("GET /apps/controller", &json!({ "id": Q }).to_string())
        .answer("GET /apps", &json!([{ "id": A, "name": "demo" }]).to_string())
        .answer("GET /volumes", &json!([volume]).to_string());
    controller
}

#[tokio::test]
async fn no_volumes_names_the_excluded_volumes() {
    let controller = cluster("GET /backup?volumes=false", ARCHIVE, &[]).await;
    let user = TestUser::with(&controller);
    let output = user.flynn("cluster backup --no-volumes -f b.tar").await;
    let lines = ["2| Creating cluster backup...", &format!("2| {EXCLUDED}"), "2| Backup complete."];
    TestUser::check(&output, 0, &lines);
    assert_eq!(std::fs::read_to_string(user.home.path().join("b.tar")).unwrap(), ARCHIVE);
    TestUser::check(&user.flynn("cluster backup --no-volumes -q -f b.tar").await, 0, &[]);
}

#[tokio::test]
async fn a_backup_without_a_volume_is_incomplete_and_displaces_no_complete_one() {
    let failure = "volume web:/data of app demo is not in the backup: host1 is down";
    let controller = cluster("GET /backup", ARCHIVE, &[failure]).await;
    let user = TestUser::with(&controller);
    let directory = user.home.path().join("backups");
    let id = hex::encode(&Sha512::digest(Q)[..4]);
    let complete = format!("flynn-backup-2020-01-01_030000-{id}.tar");
    let expired = format!("flynn-backup-2020-01-02_030000-{id}-incomplete.tar");
    std::fs::create_dir(&directory).unwrap();
    for name in [&complete, &expired] {
        std::fs::write(directory.join(name), "old").unwrap();
    }

    let output = user.flynn("cluster backup -q --to backups --keep 1").await;
    let lines = [
        &format!("2| error: {failure}"),
        "2| The backup is incomplete. It was saved, and everything else in it can be restored.",
    ];
    TestUser::check(&output, 1, &lines);
    let entries = std::fs::read_dir(&directory).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    let [kept, new] = &names[..] else { panic!("{names:?}") };
    assert_eq!(*kept, complete);
    assert!(new.ends_with(&format!("-{id}-incomplete.tar")), "{new}");
    assert_eq!(std::fs::read_to_string(directory.join(new)).unwrap(), ARCHIVE);

    let listed = user.flynn("cluster backup --to backups --list --json").await;
    let want = serde_json::json!([{"name": kept, "size": 3}, {"name": new, "size": ARCHIVE.len()}]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&listed.out).unwrap(), want);
}

#[tokio::test]
async fn a_truncated_backup_is_not_stored() {
    let user = TestUser::with(&cluster("GET /backup", &ARCHIVE[..3], &[]).await);
    let output = user.flynn("cluster backup --to backups").await;
    assert!(output.status == 1 && output.err.contains("checksum mismatch"), "{output:?}");
    assert_eq!(std::fs::read_dir(user.home.path().join("backups")).unwrap().count(), 0);
}

#[tokio::test]
async fn the_controller_learns_whether_a_backup_was_stored() {
    let controller = cluster("GET /backup", ARCHIVE, &["no volume"]).await;
    let user = TestUser::with(&controller);
    std::fs::write(user.home.path().join("file"), "").unwrap();
    for to in ["file/backups", "backups"] {
        assert_eq!(user.flynn(&format!("cluster backup --to {to}")).await.status, 1);
    }
    let body = |call: &String| -> serde_json::Value {
        serde_json::from_str(call.strip_prefix("POST /backup/outcomes ").unwrap()).unwrap()
    };
    let outcomes: Vec<_> = controller.changes().iter().map(body).collect();
    let [failed, stored] = &outcomes[..] else { panic!("{outcomes:?}") };
    let error = failed["error"].as_str().unwrap();
    assert!(error.starts_with("nothing was stored in file/backups: cannot create"), "{error}");
    assert_eq!((&stored["id"], &stored["missing"]), (&json!("b1"), &json!(["no volume"])));
    assert_eq!(std::fs::read_to_string(stored["location"].as_str().unwrap()).unwrap(), ARCHIVE);
}

#[tokio::test]
async fn the_schedule_is_shown_with_its_failures() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let drill = json!({ "id": A, "state": "failed", "error": "no rows" });
    let schedule = json!({ "settings": { "location": "s3://b/p" }, "last_drill": drill });
    controller.answer("GET /backup/schedule", &schedule.to_string());
    let shown = user.flynn("cluster backup schedule").await;
    let last = format!("Last Drill:    failed (run {}): no rows\n", &A[..8]);
    assert!(shown.status == 1 && shown.out.ends_with(&last), "{shown:?}");
}

#[tokio::test]
async fn replacing_a_schedule_drops_neither_backups_nor_encryption_by_omission() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let settings = json!({ "location": "s3://b/p", "keep": 90, "encrypt_to": ["age1old"] });
    let schedule = json!({ "settings": settings }).to_string();
    controller.answer("GET /backup/schedule", &schedule).answer("PUT /backup/schedule", &schedule);
    let set = async |options| {
        user.flynn(&format!("cluster backup schedule --to s3://b/p {options}")).await
    };
    for (options, expected) in
        [("--keep 90", "--encrypt-to age1old"), ("--encrypt-to age1new", "--keep 90")]
    {
        let refused = set(options).await;
        assert!(refused.status == 1 && refused.err.contains(expected), "{refused:?}");
    }
    assert_eq!(controller.changes(), [""; 0]);
    for (options, loses_key) in [
        ("--keep 3 --encrypt-to age1new", true),
        ("--keep 3 --encrypt-to age1old --no-drill", true),
        ("--keep 3 --encrypt-to age1old --encrypt-to age1new", false),
    ] {
        let output = set(options).await;
        assert_eq!(
            (output.status, output.err.contains("--identity")),
            (0, loses_key),
            "{output:?}"
        );
    }
    let none = r#"{"code": "object_not_found", "message": "the cluster has no backup schedule"}"#;
    let new = Controller::start().await;
    new.answer_status("GET /backup/schedule", 404, none).answer("PUT /backup/schedule", &schedule);
    let created = TestUser::with(&new).flynn("cluster backup schedule --to s3://b/p").await;
    assert_eq!(created.status, 0, "{created:?}");
}

#[tokio::test]
async fn a_cluster_that_was_not_restored_is_not_held() {
    let demo = Demo::start().await;
    demo.check("cluster hold", 0, &["1| not held"]).await;
    demo.fails("cluster hold release", "on a host of the copy").await;
}
