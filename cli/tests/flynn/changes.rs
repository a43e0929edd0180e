//! Concurrent changes to an app, and the order of steps that avoids data loss.

use fixture::{Call, JobBehaviour, eventually};
use serde_json::json;

use crate::demo::{Demo, text};
use crate::invocation::TestUser;

const CONFLICT: &str =
    r#"{"code":"conflict","message":"another release is current","retry":false}"#;
const BUSY: &str = r#"{"code":"validation_error","message":"Cannot create deploy, there is already one in progress for this app.","detail":{"reason":"deploy_in_progress"},"retry":false}"#;

/// The refusals are scripted, because another deployment would have to start between two requests of the command.
#[tokio::test]
async fn a_release_update_is_repeated_after_a_conflict() {
    let demo = Demo::start().await;
    let deploy = "POST /apps/demo/deploy";
    demo.proxy
        .answer_status(deploy, 409, CONFLICT)
        .answer_status(deploy, 400, BUSY)
        .forward(deploy);
    let output =
        demo.user.flynn_answering("-a demo release update -", r#"{"env":{"MINE":"1"}}"#).await;
    assert_eq!(output.status, 0, "{output:?}");
    assert_eq!(json!(demo.env("demo").await), json!({"FOO": "bar", "MINE": "1"}));
}

#[tokio::test]
async fn a_running_deployment_is_waited_for_and_its_change_is_kept() {
    for (words, pointer, value) in [
        ("env set MINE=1", "/env/MINE", json!("1")),
        ("limit set web memory=512", "/processes/web/resources/memory/limit", json!(512 << 20)),
    ] {
        let demo = Demo::running().await;
        let mut theirs = demo.release("demo").await;
        theirs["env"]["FOO"] = json!("theirs");
        theirs.as_object_mut().unwrap().remove("id");
        let theirs = demo.post("/releases", &theirs.to_string()).await.field("id");
        demo.scheduler.set_behaviour(&theirs, JobBehaviour::Hang);
        let running = demo.post("/apps/demo/deploy", &json!({"id": theirs}).to_string()).await;
        let poll = format!("GET /deployments/{}", running.field("id"));
        let finish = async {
            eventually("the command waits", async || demo.proxy.asked().contains(&poll)).await;
            demo.scheduler.set_behaviour(&theirs, JobBehaviour::Work);
        };
        let command = format!("-a demo {words}");
        let (output, ()) = tokio::join!(demo.succeeds(&command), finish);
        let notice = "Another deployment of demo is in progress, waiting for it to finish.\n";
        assert_eq!(output.err.matches(notice).count(), 1, "{output:?}");
        let release = demo.release("demo").await;
        assert_eq!(
            (release.pointer(pointer), &release["env"]["FOO"]),
            (Some(&value), &json!("theirs"))
        );
    }
}

#[tokio::test]
async fn a_database_goes_after_the_release_without_it() {
    let demo = Demo::running().await;
    let resource = demo.add_database("demo", "postgres").await;
    demo.fails("-a demo resource remove postgres", "-y").await;
    let no = demo.user.flynn_answering("-a demo resource remove postgres", "no\n").await;
    assert_eq!(no.status, 0);
    demo.assert_unchanged();

    let postgres = demo.provider("postgres");
    let pause = postgres.pause_before(Call::Remove);
    let at_removal = async {
        pause.reached().await;
        let env = demo.env("demo").await;
        drop(pause);
        env
    };
    let (output, env) =
        tokio::join!(demo.succeeds("-a demo resource remove -y postgres"), at_removal);
    assert_eq!(json!(env), json!({"FOO": "bar"}));
    let until = postgres.databases()[0].removed_at.unwrap().0 + chrono::TimeDelta::days(7);
    let restore = format!("-a demo resource restore postgres {}", text(&resource["external_id"]));
    let last = format!(
        "Deleted resource {}, created release {}.\nYou can restore it until {}: flynn {restore}\n",
        text(&resource["id"]),
        demo.current().await,
        until.format("%Y-%m-%d %H:%M UTC")
    );
    assert!(output.err.ends_with(&last), "{output:?}");

    demo.succeeds(&restore).await;
    let restored = postgres.connect(&demo.env("demo").await["DATABASE_URL"]).unwrap();
    assert_eq!(restored.id, resource["external_id"]);
}

#[tokio::test]
async fn a_database_stays_when_the_release_without_it_fails() {
    let demo = Demo::running().await;
    let id = text(&demo.add_database("demo", "postgres").await["id"]);
    demo.scheduler.set_rule(|release| match release.env.contains_key("DATABASE_URL") {
        true => JobBehaviour::Work,
        false => JobBehaviour::Crash,
    });
    let output = demo.flynn(&format!("-a demo resource remove -y postgres {id}")).await;
    for part in ["web job failed to start", "its data were kept", "scale the app to 0 first"] {
        assert!(output.status == 1 && output.err.contains(part), "{output:?}");
    }
    assert!(demo.provider("postgres").connect(&demo.env("demo").await["DATABASE_URL"]).is_some());
}

#[tokio::test]
async fn a_second_try_leaves_one_database() {
    let demo = Demo::running().await;
    demo.scheduler.set_rule(|release| match release.env.contains_key("DATABASE_URL") {
        true => JobBehaviour::Crash,
        false => JobBehaviour::Work,
    });
    demo.fails("-a demo resource add postgres", "web job failed to start").await;
    demo.scheduler.set_rule(|_| JobBehaviour::Work);
    demo.succeeds("-a demo resource add postgres").await;
    let postgres = demo.provider("postgres");
    let used = postgres.connect(&demo.env("demo").await["DATABASE_URL"]).unwrap();
    let mut databases = postgres.databases();
    databases.retain(|database| database.removed_at.is_none());
    assert_eq!(databases, [used]);
}

#[tokio::test]
async fn an_attached_database_that_is_not_in_use_is_reused() {
    let demo = Demo::start().await;
    let resource = demo.post("/providers/postgres/resources", r#"{"apps":["demo"]}"#).await.ok();
    let output = demo.succeeds("-a demo resource add postgres").await;
    let id = text(&resource["id"]);
    let notice = format!("Using resource {id}, which is attached to demo but not in use.");
    assert!(output.err.contains(&notice), "{output:?}");
    assert_eq!(demo.env("demo").await["DATABASE_URL"], resource["env"]["DATABASE_URL"]);
}

#[tokio::test]
async fn rollback_selects_the_previously_served_release() {
    let demo = Demo::running().await;
    let never_served = json!({"app_id": demo.id, "env": {"DRAFT": "1"}});
    demo.post("/releases", &never_served.to_string()).await.ok();
    demo.succeeds("-a demo env set A=1").await;
    let lines = [
        &format!("2| Rolling back to release {} from {}.", demo.first, demo.current().await),
        "2| Deploying v1 in place of v3.",
        "2| Successfully rolled back to release {release}.",
    ];
    demo.check("-a demo release rollback -y", 0, &lines).await;
    assert_eq!(demo.current().await, demo.first);
}

#[tokio::test]
async fn env_files_are_read_and_written() {
    let demo = Demo::start().await;
    let file = "\u{feff}# mine\r\nexport A=\"one two\"\r\nKEY='a\r\nb'\r\n";
    std::fs::write(demo.user.home.path().join(".env"), file).expect("a file");
    demo.succeeds("-a demo env set --file .env B=2").await;
    demo.user.flynn_answering("-a demo env set --file -", "C='$x'\n").await;
    let env = json!({"A": "one two", "B": "2", "C": "$x", "FOO": "bar", "KEY": "a\nb"});
    assert_eq!(json!(demo.env("demo").await), env);
    let lines = ["1| A='one two'", "1| B=2", "1| C='$x'", "1| FOO=bar", "1| KEY='a", "1| b'"];
    TestUser::check(&demo.flynn("-a demo env").await, 0, &lines);
}
