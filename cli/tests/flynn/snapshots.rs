//! Snapshots of the help and the main listings, on a terminal and in a pipe.

use serde_json::{Map, Value};

use crate::controller::Controller;
use crate::demo::Demo;
use crate::invocation::TestUser;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/snapshots");
/// The output of the client of 0.4.0. Scripts depend on it, so it is never regenerated.
const PIPE: &str = include_str!("../snapshots/pipe.txt");

/// A user of the app `shop` in `responses.json`.
pub(crate) async fn shop() -> TestUser {
    let controller = Controller::start().await;
    let created = (chrono::Utc::now() - chrono::TimeDelta::minutes(190)).to_rfc3339();
    let responses = include_str!("../snapshots/responses.json").replace("{created}", &created);
    for (path, body) in serde_json::from_str::<Map<String, Value>>(&responses).unwrap() {
        controller.answer(&format!("GET {path}"), &body.to_string());
    }
    let mut user = TestUser::with(&controller);
    user.environment.app = Some("shop".to_owned());
    user
}

async fn transcript(user: &TestUser, commands: &[&str]) -> String {
    let mut text = String::new();
    for command in commands {
        let output = user.flynn(command).await;
        text += &format!(
            "$ flynn {command}\n{}{}[exit status {}]\n",
            output.out, output.err, output.status
        );
    }
    text
}

fn listings() -> Vec<&'static str> {
    PIPE.lines().filter_map(|line| line.strip_prefix("$ flynn ")).collect()
}

fn assert_snapshot(name: &str, text: &str) {
    let path = format!("{DIRECTORY}/{name}.txt");
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(&path, text).unwrap();
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        stored == text,
        "{path} is stale: run the test with UPDATE_DOCS=1. The output is:\n{text}"
    );
}

#[tokio::test]
async fn a_pipe_gets_the_released_output() {
    let mut user = shop().await;
    user.client = std::env::var_os("FLYNN_TEST_CLIENT");
    assert_eq!(transcript(&user, &listings()).await, PIPE);
}

#[tokio::test]
async fn the_ids_on_a_terminal_are_accepted_as_arguments() {
    let mut demo = Demo::start().await;
    demo.user.environment.prints_to_terminal = true;
    let listed = async |words| {
        let rows = demo.succeeds(words).await.rows();
        rows[1].split(' ').next().unwrap().to_owned()
    };
    demo.add_database("demo", "postgres").await;
    demo.empty_app("other").await;
    let id = listed("-a demo resource").await;
    assert_eq!(id.len(), 8);
    for words in ["other resource attach", "other resource detach", "demo resource remove -y"] {
        demo.succeeds(&format!("-a {words} postgres {id}")).await;
    }
    demo.fails(&format!("-a demo resource detach postgres {id}"), "not found").await;

    demo.record_volume("demo", 1, "/a").await;
    let decommission = format!("-a demo volume decommission {}", listed("-a demo volume").await);
    demo.succeeds(&decommission).await;
    demo.record_volume("demo", 2, "/b").await;
    demo.fails(&decommission, "the IDs of several volumes begin with 0f000000").await;
}

#[tokio::test]
async fn a_terminal_gets_states_and_names() {
    let mut user = shop().await;
    user.environment.prints_to_terminal = true;
    let colored = transcript(&user, &listings()).await;
    assert!(colored.contains("\x1b[33mdegraded\x1b[0m"), "{colored}");
    user.environment.variables.insert("NO_COLOR".to_owned(), "1".to_owned());
    assert_eq!(transcript(&user, &listings()).await, kit_terminal::without_colors(&colored));
    for (command, row) in [
        (
            "apps",
            " degraded 1/2 v2 http://shop.example.test build 3 failed: npm exited with status 1",
        ),
        ("info", "Problem: build 3 failed: npm exited with status 1"),
        ("ps", "web.1 up 3 hours ago v2"),
        ("release", "v2 3 hours ago current ada Set COLOR"),
        ("volume", "0f000000 web /data 5GB host0 web.1"),
        ("log", "2026-01-02T03:04:05Z app[web.1]: listening"),
    ] {
        let output = user.flynn(command).await;
        assert!(output.rows().iter().any(|it| it.ends_with(row)), "{command}: {output:?}");
    }
    assert_snapshot("terminal", &colored.replace('\x1b', "\\e"));
}

#[tokio::test]
async fn a_terminal_gets_the_next_step_and_no_healthy_system_apps() {
    let mut demo = Demo::start().await;
    demo.user.environment.prints_to_terminal = true;
    demo.check("create shop", 0, &["2| Created shop", "2| Its URL is http://shop.example.test"])
        .await;
    demo.check("-a demo route add a.gold.test", 0, &["1| Added the route a.gold.test."]).await;
    demo.post("/apps", r#"{"name": "inner", "meta": {"flynn-system-app": "true"}}"#).await.ok();
    let apps = demo.succeeds("apps").await;
    assert!(
        apps.out.contains("shop") && !apps.out.contains("inner") && !apps.out.contains("CAUSE"),
        "{apps:?}"
    );
    assert!(apps.err.starts_with("System apps without problems: "), "{apps:?}");
}

#[tokio::test]
async fn the_help_is_the_same_on_a_terminal_and_in_a_pipe() {
    let (mut user, commands) =
        (TestUser::new(), ["--help", "help --all", "help cron", "help compose up"]);
    let piped = transcript(&user, &commands).await;
    user.environment.prints_to_terminal = true;
    assert_eq!(transcript(&user, &commands).await, piped);
    let first = user.flynn("").await;
    assert!(
        first.status == 1 && first.out.contains("git push") && first.out.lines().count() < 28,
        "{first:?}"
    );
    assert_snapshot("help", &piped);
}
