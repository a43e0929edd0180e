//! `flynn volume`: listing, adding, removing and restoring volumes.

use crate::answers::*;
use crate::controller::Controller;
use crate::invocation::TestUser;

const V: &str = "0a100000-0000-4000-8000-000000000001";

/// App `demo` with a volume of web that a job uses, and extra JSON members in the volume's record.
async fn with_volume(more: &str) -> Controller {
    let controller = Controller::start().await;
    let release = release().replace(
        r#""web":{"args":["/bin/web"],"#,
        r#""web":{"args":["/bin/web"],"volumes":[{"path":"/data"},{"path":"/new"}],"#,
    );
    let volume = format!(
        r#"{{"id":"{V}","host_id":"host0","type":"data","state":"created","job_type":"web","path":"/data","size":5368709120{more}}}"#
    );
    let job = job(1);
    let job = format!(
        r#"{{"id":"host0-{job}","uuid":"{job}","host_id":"host0","type":"web","state":"up","volumes":["{V}"]}}"#
    );
    let done =
        format!(r#"{{"id":"{D}","status":"complete","finished_at":"2026-11-21T04:27:14Z"}}"#);
    controller
        .answer("GET /apps/demo", &format!(r#"{{"id":"{A}","name":"demo"}}"#))
        .answer("GET /apps/demo/release", &release)
        .answer("GET /apps/demo/volumes", &format!("[{volume}]"))
        .answer("GET /apps/demo/jobs", &format!("[{job}]"))
        .answer("POST /releases", &format!(r#"{{"id":"{R2}"}}"#))
        .answer("POST /apps/demo/deploy", &done);
    controller
}

#[tokio::test]
async fn volumes_are_listed_with_their_jobs() {
    let user = TestUser::with(&with_volume("").await);
    let output = user.flynn("-a demo volume").await;
    let rows: Vec<Vec<&str>> =
        output.out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["ID", "TYPE", "PATH", "SIZE", "HOST", "IN", "USE", "BY"], "{output:?}");
    assert_eq!(rows[1], [V, "web", "/data", "5GB", "host0", &format!("host0-{}", job(1))]);
    assert_eq!(rows[2], ["-", "web", "/new", "-", "-", "-"]);
    assert_eq!((output.status, output.err.as_str()), (0, ""));
}

#[tokio::test]
async fn add_deploys_a_release_and_explains_the_limitations() {
    let controller = demo().await;
    let counts = format!(r#"{{"app":"{A}","release":"{R2}","processes":{{"web":2}}}}"#);
    controller
        .answer("GET /apps/demo/volumes", "[]")
        .answer(&format!("GET /apps/demo/formations/{R2}"), &counts);
    let user = TestUser::with(&controller);
    let output = user.flynn("-a demo volume add --size 5GB web:/data").await;
    let lines = [
        &format!("2| Created release {R2} with the volume web:/data."),
        "2| Each of the 2 web jobs has its own volume at /data: they share no files.",
        "2| A volume is stored on one host and is not replicated. Its job always runs on that host.",
    ];
    TestUser::check(&output, 0, &lines);
    let release = &controller.changes()[0];
    assert!(release.contains(r#""volumes":[{"path":"/data","size":5368709120}]"#), "{release}");
    let output = user.flynn("-a demo volume add wbe:/data").await;
    let error = r#"2| error: unknown process type "wbe" (available: web, worker)"#;
    TestUser::check(&output, 1, &[error]);
}

#[tokio::test]
async fn remove_prints_the_restore_command() {
    let controller = with_volume("").await;
    let kept = format!(r#"[{{"id":"{V}","kept_until":"2026-12-28T03:30:00Z"}}]"#);
    let delete = "DELETE /apps/demo/volumes?type=web&path=%2Fdata";
    controller.answer(delete, &kept);
    let user = TestUser::with(&controller);
    let no = user.flynn_answering("-a demo volume remove web:/data", "no\n").await;
    assert_eq!((no.status, controller.changes().len()), (0, 0));
    let output = user.flynn("-a demo volume remove -y web:/data").await;
    let lines = [
        &format!("2| Created release {R2} without the volume web:/data."),
        "2| You can restore it until 2026-12-28 03:30 UTC: flynn -a demo volume restore web:/data",
    ];
    TestUser::check(&output, 0, &lines);
    let changes = controller.changes();
    assert!(changes[0].contains(r#""volumes":[{"path":"/new"}]"#), "{}", changes[0]);
    assert_eq!(changes[2], delete, "after the deployment");
    let unknown = user.flynn("-a demo volume remove -y web:/other").await;
    let lines = [
        "2| error: demo has no volume web:/other",
        "2| hint: list its volumes with `flynn -a demo volume`",
    ];
    TestUser::check(&unknown, 1, &lines);
}

#[tokio::test]
async fn a_restored_volume_is_in_the_next_release() {
    let removed =
        r#","decommissioned_at":"2026-12-21T03:30:00Z","kept_until":"2026-12-28T03:30:00Z""#;
    let controller = with_volume(removed).await;
    let user = TestUser::with(&controller);
    let listed = user.flynn("-a demo volume removed").await;
    let row = listed.out.lines().nth(1).unwrap_or_default().split_whitespace().collect::<Vec<_>>();
    assert_eq!(row, ["web", "/data", "5GB", "host0", "2026-12-28", "03:30", "UTC"]);
    let used = user.flynn("-a demo volume restore web:/data").await;
    TestUser::check(
        &used,
        1,
        &["2| error: cannot restore web:/data: demo already uses another volume at that path"],
    );

    let controller = demo().await;
    let restored = format!(r#"[{{"id":"{V}","size":5368709120}}]"#);
    controller.answer("POST /apps/demo/volumes/restore?type=web&path=%2Fdata", &restored);
    let output = TestUser::with(&controller).flynn("-a demo volume restore web:/data").await;
    let line = format!("2| Restored the volume web:/data and created release {R2}.");
    TestUser::check(&output, 0, &[&line]);
    let release = &controller.changes()[1];
    assert!(release.contains(r#""volumes":[{"path":"/data","size":5368709120}]"#), "{release}");
}

#[tokio::test]
async fn the_volume_of_a_deleted_app_is_listed_and_restored() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let old = user.flynn("-a demo volume restore --from shop web:/data").await;
    assert!(old.status == 1 && old.err.contains("does not keep the volumes"), "{old:?}");
    let volume = format!(r#"{{"id":"{V}","job_type":"web","path":"/data","size":5368709120}}"#);
    controller
        .answer(
            "GET /apps/demo/volumes/orphaned",
            &format!(r#"[{{"app_name":"shop","volume":{volume}}}]"#),
        )
        .answer(
            "POST /apps/demo/volumes/adopt?type=web&path=%2Fdata&from=shop",
            &format!("[{volume}]"),
        );
    let listed = user.flynn("-a demo volume removed --deleted-apps").await;
    let row = listed.out.lines().nth(1).unwrap_or_default().split_whitespace().collect::<Vec<_>>();
    assert_eq!(row, ["shop", V, "web", "/data", "5GB"], "{listed:?}");
    let output = user.flynn("-a demo volume restore --from shop web:/data").await;
    let line = format!("2| Restored the volume web:/data and created release {R2}.");
    TestUser::check(&output, 0, &[&line]);
}

#[tokio::test]
async fn listings_print_json() {
    let json = async |more: &str, words: &str| {
        let output = TestUser::with(&with_volume(more).await).flynn(words).await;
        serde_json::from_str::<Vec<serde_json::Value>>(&output.out).unwrap()
    };
    let current = json("", "-a demo volume --json").await;
    assert_eq!((&current[0]["id"], &current[1]["state"]), (&V.into(), &"pending".into()));
    assert!(json("", "-a demo volume removed --json").await.is_empty());
    let removed = r#","kept_until":"2026-12-28T03:30:00Z""#;
    assert_eq!(json(removed, "-a demo volume removed --json").await[0]["id"], V);
}

#[tokio::test]
async fn resize_deploys_only_for_a_volume_that_does_not_exist_yet() {
    let controller = with_volume("").await;
    let call = "POST /apps/demo/volumes/resize?type=web&path=%2Fdata";
    controller.answer(call, "[{}]").answer(call, r#"[{"needs_restart":true}]"#);
    let user = TestUser::with(&controller);
    let output = user.flynn("-a demo volume resize --size 6GB web:/data").await;
    TestUser::check(&output, 0, &["2| Resized web:/data to 6GB."]);
    assert_eq!(controller.changes(), [format!(r#"{call} {{"size":6442450944}}"#)]);
    let output = user.flynn("-a demo volume resize --size 6GB web:/data").await;
    assert!(output.err.ends_with("flynn -a demo restart web\n"), "{output:?}");
    let output = user.flynn("-a demo volume resize --size 6GB web:/new").await;
    TestUser::check(&output, 0, &[&format!("2| Created release {R2}, in which web:/new has 6GB.")]);
    assert!(controller.changes()[2].contains(r#"{"path":"/new","size":6442450944}"#));
    let output = user.flynn("-a demo volume resize --size 6GB web:/other").await;
    assert!(output.err.starts_with("error: demo has no volume web:/other"), "{output:?}");
}
