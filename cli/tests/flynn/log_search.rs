//! Searches of the log, and the switch for router lines.

use serde_json::{Value, json};

use crate::controller::Controller;
use crate::demo::Demo;
use crate::invocation::TestUser;

const EOF: &str = r#"{"event":"eof"}"#;
const STREAMS: &str = "stream_types=stdout%2Cstderr";

fn line(host: &str, second: u32, msg: &str) -> Value {
    json!({
        "host_id": host, "job_id": "", "msg": msg, "process_type": "router", "source": "app",
        "stream": "stdout", "timestamp": format!("2021-01-01T00:00:0{second}Z"),
    })
}

fn message(line: &Value) -> String {
    json!({"event": "message", "data": line}).to_string()
}

#[tokio::test]
async fn a_search_prints_lines_and_says_what_is_missing() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let found = line("a", 1, "-x y");
    let warning = r#"{"event":"warning","data":"host b is not responding"}"#;
    let call = format!(
        "GET /apps/shop/log/search?lines=5&source=app%2Cflynn&{STREAMS}\
         &since=2021-01-01T00%3A00%3A00Z&until=2021-01-02T00%3A00%3A00Z&grep=-x"
    );
    controller.events(&call, &[&message(&found), warning, EOF]);
    let command = "-a shop log -n 5 --since 2021-01-01 --until 2021-01-02 --grep -x";
    let shown = [
        "1| 2021-01-01T00:00:01.000000Z app[router]: -x y",
        "2| warning: host b is not responding",
    ];
    TestUser::check(&user.flynn(command).await, 0, &shown);
    assert_eq!(user.flynn(&format!("{command} --json")).await.out, format!("{found}\n"));

    controller.events(&format!("GET /apps/shop/log/search?{STREAMS}&grep=y"), &[&message(&found)]);
    let shown = [
        "1| -x y",
        "2| error: the search is incomplete: the controller closed the connection",
        "2| hint: to continue, pass the time of the last line to --since",
    ];
    TestUser::check(&user.flynn("-a shop log -r --grep y").await, 1, &shown);

    let shown = [
        "2| error: --until must be later than --since",
        "2| hint: for example `flynn log --since 2h --until 1h`",
    ];
    TestUser::check(&user.flynn("-a shop log --since 1h --until 2h").await, 1, &shown);
}

#[tokio::test]
async fn following_continues_a_search_without_repeating_lines() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let found = [line("a", 2, "hit 2"), line("b", 5, "hit 5")];
    controller.events(
        &format!("GET /apps/shop/log/search?lines=2&{STREAMS}&grep=hit"),
        &[&message(&found[0]), &message(&found[1]), EOF],
    );
    // Host a wrote a line after it was searched, but before the last line of host b.
    let [second, fifth] = found;
    let buffered =
        [line("a", 1, "hit 1"), second, line("a", 4, "hit 4"), fifth, line("b", 6, "miss")];
    let follow = format!("GET /apps/shop/log?follow=true&lines=10000&{STREAMS}");
    controller.answer(&follow, &buffered.map(|line| line.to_string()).join("\n"));
    controller.answer_status(&follow, 403, r#"{"code":"forbidden","message":"revoked"}"#);
    let done = user.flynn("-a shop log -r -f -n 2 --grep hit").await;
    assert_eq!(done.out, "hit 2\nhit 5\nhit 4\n");
}

#[tokio::test]
async fn case_is_ignored_on_request() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let search = format!("GET /apps/shop/log/search?{STREAMS}&grep=error&ignore_case=true");
    controller.events(&search, &[&message(&line("a", 2, "ERROR 2")), EOF]);
    assert_eq!(user.flynn("-a shop log -r --grep error --ignore-case").await.out, "ERROR 2\n");
}

#[tokio::test]
async fn router_lines_are_switched() {
    let demo = Demo::start().await;

    demo.check("-a demo log router", 0, &["1| off"]).await;
    let shown = ["2| Router lines are on for demo. Show them with `flynn log -t router`."];
    demo.check("-a demo log router on", 0, &shown).await;
    demo.check("-a demo log router", 0, &["1| on"]).await;
}
