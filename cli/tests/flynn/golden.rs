//! Golden outputs that scripts depend on. Those of the numbered tests are the original client's and
//! must not change.

use fixture::JobBehaviour;
use serde_json::json;

use crate::controller::Controller;
use crate::demo::{Demo, text, uuid};
use crate::invocation::TestUser;

#[tokio::test]
async fn g1_to_g6_bad_usage_and_no_cluster() {
    let user = TestUser::new();
    let usage = "1| usage: flynn [-a <app>] [-c <cluster>] <command> [<args>...]";
    TestUser::check(&user.flynn("").await, 1, &[usage]);
    TestUser::check(
        &user.flynn("foo").await,
        1,
        &["2| error: foo is not a flynn command. See 'flynn help'"],
    );
    let usage = "1| usage: flynn ps [-a] [-c] [-q] [-t <type>] [--json]";
    TestUser::check(
        &user.flynn("ps --bogus").await,
        1,
        &[usage, "2| error: unknown option --bogus"],
    );
    TestUser::check(&user.flynn("version").await, 0, &["1| dev"]);
    TestUser::check(&user.flynn("--version").await, 0, &["1| dev"]);
    TestUser::check(&user.flynn("apps").await, 1, &["2| error: no clusters configured"]);
    let user = TestUser::with(&Controller::start().await);
    TestUser::check(&user.flynn("-c zz apps").await, 1, &["2| error: unknown cluster \"zz\""]);
}

#[tokio::test]
async fn g7_to_g11_apps() {
    let demo = Demo::start().await;
    let no_app =
        "2| error: no app found, run from a repo with a flynn remote or specify one with -a";
    demo.check("ps", 1, &[no_app]).await;
    let rows = [format!("1| ID{}  NAME", " ".repeat(34)), format!("1| {}  demo", demo.id)];
    demo.check("apps", 0, &rows.each_ref().map(String::as_str)).await;
    demo.check("create new", 0, &["2| Created new"]).await;
    let created = demo.succeeds("create").await.err;
    let name = created.strip_prefix("Created ").unwrap().trim_end();
    assert_eq!(demo.get(&format!("/apps/{name}")).await.field("name"), name);
    let info = demo.succeeds("-a new info").await.out;
    let start =
        "=== new\nGit URL:  https://git.gold.test/new.git\nWeb URL:  http://new.example.test\n";
    assert!(info.starts_with(start), "{info}");
}

#[tokio::test]
async fn g12_g13_jobs() {
    let demo = Demo::start().await;
    let unplaced = json!({"id": null, "host_id": null, "type": "worker", "state": "pending", "args": ["/bin/worker", "-x"]});
    let jobs =
        [json!({}), json!({"type": "", "state": "down"}), json!({"state": "starting"}), unplaced];
    for (number, job) in (1..).zip(jobs) {
        demo.record_job(number, job).await;
    }
    demo.sql("UPDATE jobs SET created_at = created_at - interval '3 years 1 month'").await;
    let rows = [
        format!(
            "1| ID{}  TYPE    STATE    CREATED      RELEASE{}  NAME",
            " ".repeat(40),
            " ".repeat(29)
        ),
        format!("1| host0-{}  web     up       3 years ago  {{release}}  web.1", uuid(1)),
        format!("1| {}        worker  pending  3 years ago  {{release}}  worker.1", uuid(4)),
    ];
    demo.check("-a demo ps", 0, &rows.each_ref().map(String::as_str)).await;
    let rows = demo.succeeds("-a demo ps -ac").await.rows();
    assert_eq!(rows[0], "ID TYPE STATE CREATED RELEASE COMMAND NAME");
    assert!(
        rows[2].contains(" run down ") && rows[4].ends_with(" /bin/worker -x worker.1"),
        "{rows:?}"
    );
    let ids = format!("host0-{}\nhost0-{}\nhost0-{}\n{}\n", uuid(1), uuid(2), uuid(3), uuid(4));
    assert_eq!(demo.flynn("-a demo ps -aq").await.out, ids);
    assert_eq!(demo.flynn("-a demo ps -q -t worker").await.out, format!("{}\n", uuid(4)));
}

/// Without a reason there is no such column (G12).
#[tokio::test]
async fn pending_jobs_show_a_reason() {
    let demo = Demo::start().await;
    let reason = "no host has tag disk=ssd";
    demo.record_job(
        1,
        json!({"id": null, "host_id": null, "state": "pending", "host_error": reason}),
    )
    .await;
    let rows = demo.succeeds("-a demo ps").await.rows();
    assert!(rows[0].ends_with(" RELEASE WHY NAME"), "{rows:?}");
    assert!(rows[1].ends_with(&format!("{} {reason} web.1", demo.first)), "{rows:?}");
}

#[tokio::test]
async fn g14_to_g18_environment() {
    let demo = Demo::start().await;
    demo.check("-a demo env get -t web WEBVAR", 0, &["1| 1"]).await;
    demo.check(
        "-a demo env get NOPE",
        1,
        &["2| error: var \"NOPE\" not found in release \"{release}\""],
    )
    .await;
    demo.check(
        "-a demo env get -t zz FOO",
        1,
        &["2| error: process type \"zz\" not found in release {release}"],
    )
    .await;
    demo.check("-a demo env -t web", 0, &["1| FOO=bar", "1| WEBVAR=1"]).await;
    let created = "2| Created release {release}.";
    demo.check("-a demo env set A=1 B=x~y", 0, &["2| Released v2: Set A, B", created]).await;
    assert_eq!(json!(demo.env("demo").await), json!({"A": "1", "B": "x y", "FOO": "bar"}));
    demo.check("-a demo env set bad", 1, &["2| error: invalid var format: \"bad\""]).await;
    demo.check("-a demo env unset WEBVAR -t web", 0, &["2| Released v3: …", created]).await;
    assert!(demo.release("demo").await["processes"]["web"].get("env").is_none());
    demo.check(
        "-a demo env set -t zz A=1",
        1,
        &["2| error: process \"zz\" in release {release} not found"],
    )
    .await;
}

#[tokio::test]
async fn g19_to_g22_limits() {
    let demo = Demo::start().await;
    let lines = [
        "1| web:     cpu=1000  max_fd=10000  memory=1GB  temp_disk=100MB",
        "1| worker:  cpu=1000  max_fd=10000  memory=1GB  temp_disk=100MB",
    ];
    demo.check("-a demo limit", 0, &lines).await;
    let (created, released) = ("1| Created release {release}", "2| Released v…");
    demo.check("-a demo limit set web memory=512MB max_fd=12k cpu=2000", 0, &[created, released])
        .await;
    let limits = demo.release("demo").await["processes"]["web"]["resources"].take();
    assert_eq!(limits["max_fd"], json!({"request": 12000, "limit": 12000}));
    assert_eq!(limits["memory"], json!({"request": 512 << 20, "limit": 512 << 20}));
    let unit = "2| memory=512 is interpreted as memory=512MB";
    demo.check("-a demo limit set worker memory=512", 0, &[created, unit, released]).await;
    let warning = "2| Warning: \"new\" is not an existing process type, setting anyway";
    demo.check("-a demo limit set new memory=1.5GB", 0, &[created, released, warning]).await;
    let unknown = "2| error: invalid resource limit type: [\"bogus\" \"1\"]";
    demo.check("-a demo limit set web bogus=1", 1, &[unknown]).await;
    demo.check("-a demo limit -t zz", 1, &["2| error: unknown process type \"zz\""]).await;
}

#[tokio::test]
async fn g23_g24_counts() {
    let demo = Demo::running().await;
    demo.check("-a demo scale", 0, &["1| web=1 worker=0"]).await;
    demo.check("-a demo scale --all", 0, &["1| {release} (current)", "1| web=1"]).await;
    let conflict = "2| error: --all cannot be combined with --release";
    demo.check("-a demo scale --all --release R", 1, &[conflict]).await;
    demo.check("-a demo scale --all web=3", 1, &["2| error: --all cannot be used when scaling"])
        .await;
    demo.empty_app("x").await;
    demo.check(
        "-a x scale web=1",
        1,
        &["2| error: no app release, specify a release with --release"],
    )
    .await;
}

#[tokio::test]
async fn g25_scaling_shows_each_step_of_each_job() {
    let demo = Demo::running().await;
    let other = demo.post("/releases", &json!({"app_id": demo.id}).to_string()).await.field("id");
    demo.scheduler.set_behaviour(&demo.first, JobBehaviour::Hang);
    let finish = async {
        let is_starting = async || demo.get("/apps/demo/jobs").await.body.contains("starting");
        fixture::eventually("the job starts", is_starting).await;
        demo.record_job(9, json!({"release": other, "state": "down"})).await;
        demo.scheduler.set_behaviour(&demo.first, JobBehaviour::Work);
    };
    let (output, ()) = tokio::join!(demo.flynn("-a demo scale web=2"), finish);
    let id = text(&demo.json("-a demo ps --json").await[1]["id"]);
    let [pending, starting, up] =
        ["pending", "starting", "up"].map(|state| format!("1| … ==> web {id} {state}"));
    let lines =
        ["1| scaling web: 1=>2", "1| ", &pending, &starting, &up, "1| ", "1| scale completed in …"];
    TestUser::check(&output, 0, &lines);
    assert_eq!(output.out.lines().nth(2).unwrap().find(" ==> "), Some("12:34:56.789".len()));
}

#[tokio::test]
async fn a_replaced_scale_request_names_the_cause() {
    let demo = Demo::running().await;
    demo.scheduler.set_behaviour(&demo.first, JobBehaviour::Hang);
    let replace = async {
        let is_starting = async || demo.get("/apps/demo/jobs").await.body.contains("starting");
        fixture::eventually("the job starts", is_starting).await;
        demo.succeeds("-a demo scale -d web=3").await;
    };
    tokio::join!(demo.fails("-a demo scale web=2", "a later request has replaced it"), replace);
}

#[tokio::test]
async fn g26_to_g29_other_ways_to_scale() {
    let demo = Demo::with(crate::demo::release(), json!({"web": 3, "worker": 1})).await;
    demo.check("-a demo scale -d worker=0", 0, &["1| scaling worker: 1=>0", "1| "]).await;
    demo.check("-a demo scale -d web=3", 0, &["1| scaling ", "1| "]).await;
    demo.check("-a demo scale zz=1 aa=2", 1, &["2| error: unknown process types: \"zz\", \"aa\""])
        .await;
    demo.check("-a demo scale web=x", 1, &["2| error: could not parse quantity in \"web=x\""])
        .await;
    demo.check("-a demo scale", 0, &["1| web=3 worker=0"]).await;
}

#[tokio::test]
async fn g30_to_g33_releases_and_deployments() {
    let demo = Demo::start().await;
    demo.sql("UPDATE releases SET created_at = '2026-11-21T04:27:14.074354Z'").await;
    let shown = [
        "1| ID:             {release}",
        "1| Artifact[0]:    flynn+http://blobstore.discoverd/image.json",
        "1| Process Types:  web, worker",
        "1| Created At:     2026-11-21 04:27:14.074354 +0000 UTC",
        "1| ENV[FOO]        bar",
        "1| META[k]         v",
        "1| Number:         v1",
        "1| Description:    …",
    ];
    demo.check("-a demo release show", 0, &shown).await;
    demo.check("-a demo release -q", 0, &["1| {release}"]).await;
    let first = &demo.first;
    let refused = "2| error: cannot delete current app release";
    demo.check(&format!("-a demo release delete -y {first}"), 1, &[refused]).await;
    let other = demo.post("/releases", &json!({"app_id": demo.id}).to_string()).await.field("id");
    let deleted = format!("2| Deleted release {other} (deleted 0 files)");
    demo.check(&format!("-a demo release delete -y {other}"), 0, &[&deleted]).await;
    let asked =
        demo.user.flynn_answering(&format!("-a demo release delete {first}"), "maybe\nn\n").await;
    let question = format!(
        "Are you sure you want to delete release \"{first}\"? (yes/no): Please type 'yes' or 'no': "
    );
    assert_eq!((asked.out, asked.status), (question, 0));
    demo.check("-a demo deployment timeout", 0, &["1| 120"]).await;
    demo.check("-a demo deployment batch-size", 0, &["1| not set"]).await;
    demo.check(
        "-a demo release rollback -y",
        1,
        &["2| error: not enough releases to perform a rollback"],
    )
    .await;
    let current = "2| error: that is the current release";
    demo.check(&format!("-a demo release rollback -y {first}"), 1, &[current]).await;
}

#[tokio::test]
async fn g34_to_g37_routes() {
    let demo = Demo::start().await;
    demo.succeeds("-a demo route remove demo.example.test").await;
    let added = demo.succeeds("-a demo route add http a.gold.test").await;
    let http = demo.get("/apps/demo/routes").await.ok()[0].take();
    assert!(http["service"] == "demo-web" && http["drain_backends"] == true, "{http}");
    let http = text(&http["id"]);
    TestUser::check(&added, 0, &[&format!("1| http/{http}")]);
    let added = demo.succeeds("-a demo route add tcp").await;
    let tcp = text(&demo.get("/apps/demo/routes").await.ok()[0]["id"]);
    TestUser::check(&added, 0, &[&format!("1| tcp/{tcp} listening on port 3000")]);
    let rows = [
        format!("1| ROUTE             SERVICE   ID{}STICKY  LEADER  PATH", " ".repeat(41)),
        format!("1| tcp:3000          demo-web  tcp/{tcp}           false   "),
        format!("1| http:a.gold.test  demo-web  http/{http}  false   false   /"),
    ];
    demo.check("-a demo route", 0, &rows.each_ref().map(String::as_str)).await;
    let both = "2| error: both the TLS certificate and its private key are required";
    demo.check("-a demo route add http -c x b.com", 1, &[both]).await;
    demo.check("-a demo route update xx/1 --sticky", 1, &["2| error: unsupported route type xx"])
        .await;
    let duplicate = ["2| error: Duplicate route", "2| hint: … flynn route update a.gold.test"];
    demo.check("-a demo route add http a.gold.test", 1, &duplicate).await;
}

#[tokio::test]
async fn g38_g39_providers_and_resources() {
    let demo = Demo::start().await;
    let url = demo.get("/providers/redis").await.field("url");
    demo.sql("DELETE FROM providers").await;
    demo.check("provider", 0, &[]).await;
    demo.check(&format!("provider add tp {url}"), 0, &["2| Created provider tp."]).await;
    demo.check("-a demo resource remove tp", 1, &["2| error: demo has no tp resource"]).await;
    let output = demo.succeeds("-a demo resource add tp").await;
    let first = text(&demo.get("/apps/demo/resources").await.ok()[0]["id"]);
    let created = format!("Created resource {first} and release {}.\n", demo.current().await);
    assert!(output.err.ends_with(&created), "{output:?}");
    let second = demo.post("/providers/tp/resources", r#"{"apps":["demo"]}"#).await.field("id");
    let lines = [
        "2| error: the app has more than one resource for tp, specify resource ID",
        &format!("2| hint: to remove this one: flynn -a demo resource remove tp {second}"),
        &format!("2| hint: to remove REDIS_URL: flynn -a demo resource remove tp {first}"),
    ];
    demo.check("-a demo resource remove tp", 1, &lines).await;
}

#[tokio::test]
async fn g40_log_lines() {
    let demo = Demo::start().await;
    let line = |job: &str, kind: &str, stream: &str, msg: &str, second: u32| {
        json!({
            "host_id": "host0", "job_id": format!("host0-{job}"), "msg": msg, "process_type": kind,
            "source": "app", "stream": stream, "timestamp": format!("2021-01-01T00:00:0{second}.1Z"),
        })
    };
    demo.start_aggregator(vec![
        line("j0", "web", "stdout", "hello", 0),
        line("j1", "web", "stderr", "oops", 1),
        line("j3", "", "stdout", "oneoff", 3),
        line("j0", "web", "init", "init line", 4),
    ])
    .await;
    let lines = [
        "1| 2021-01-01T00:00:00.100000Z app[web.host0-j0]: hello",
        "1| 2021-01-01T00:00:01.100000Z app[web.host0-j1]: oops",
        "1| 2021-01-01T00:00:03.100000Z app[.host0-j3]: oneoff",
    ];
    demo.check("-a demo log", 0, &lines).await;
    demo.check("-a demo log -t ''", 0, &lines[2..]).await;
    demo.check(
        "-a demo log -r -s -i -n 4",
        0,
        &["1| hello", "1| oneoff", "2| oops", "2| init line"],
    )
    .await;
    assert!(demo.proxy.asked().concat().contains("/log?lines=4&"));
    let invalid =
        ["2| error: invalid number of lines \"x\"", "2| hint: for example `flynn log -n 100`"];
    demo.check("-a demo log -n x", 1, &invalid).await;
}

#[tokio::test]
async fn followed_log_resumes_after_a_disconnect() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    let line = |job: &str, second: u32| {
        format!(
            r#"{{"job_id":"host0-{job}","msg":"{job} {second}","process_type":"web","source":"app","stream":"stdout","timestamp":"2021-01-01T00:00:0{second}Z"}}"#
        )
    };
    let call =
        |lines: &str| format!("GET /apps/web/log?follow=true{lines}&stream_types=stdout%2Cstderr");
    let first = line("a", 2) + "\n" + &line("a", 2);
    controller.answer(&call("&lines=2"), &(first.clone() + "\n{\"msg\":\"cut"));
    let away =
        r#"{"code":"service_unavailable","message":"no log aggregator is there","retry":false}"#;
    controller.answer_status(&call("&lines=10000"), 503, away);
    let all = [line("b", 1), first, line("b", 3), line("a", 4)].concat();
    controller.answer(&call("&lines=10000"), &all);
    controller.answer(&call("&lines=10000"), &(all + &line("a", 4)));
    controller.answer_status(
        &call("&lines=10000"),
        404,
        r#"{"code":"not_found","message":"gone"}"#,
    );
    let done = user.flynn("-a web log -f -r -n 2").await;
    let gone = "2| error: gone";
    TestUser::check(&done, 1, &["1| a 2", "1| a 2", "1| b 3", "1| a 4", "1| a 4", gone]);
}

#[tokio::test]
async fn g41_kills() {
    let demo = Demo::start().await;
    demo.record_job(1, json!({})).await;
    let id = format!("host0-{}", uuid(1));
    let lines = [
        &format!("2| Job {id} killed."),
        "2| error: could not kill job nope-1: …",
        "2| error: could not kill all jobs",
    ];
    demo.check(&format!("-a demo kill {id} nope-1"), 1, &lines).await;
    assert_eq!(demo.host.stopped(), [id]);
}

#[tokio::test]
async fn metadata_is_set_and_unset() {
    let demo = Demo::start().await;
    for words in ["set k=v", "set a=b", "unset a gc.max_inactive_slug_releases"] {
        demo.check(&format!("-a demo meta {words}"), 0, &[]).await;
    }
    demo.check("-a demo meta", 0, &["1| KEY  VALUE", "1| k    v"]).await;
    demo.check("-a demo meta unset k", 0, &[]).await;
    assert_eq!(demo.json("-a demo meta --json").await, json!({}));
}

#[tokio::test]
async fn failed_deployment_prints_the_cause() {
    let demo = Demo::running().await;
    demo.scheduler.set_rule(|_| JobBehaviour::Crash);
    demo.fails("-a demo env set A=1", "web job failed to start: it exited with status 3").await;
    assert_eq!(demo.current().await, demo.first);
}

#[tokio::test]
async fn delete_waits_for_the_deletion_event() {
    let demo = Demo::start().await;
    let asked = demo.user.flynn_answering("-a demo delete", "n\n").await;
    assert_eq!(asked.status, 0);
    demo.fails("-a demo delete", "error: confirmation required").await;
    demo.assert_unchanged();
    let deleted =
        "2| Deleted demo (removed 1 routes, deleted 1 releases, deprovisioned 0 resources)";
    demo.check("-a demo delete --yes", 0, &[deleted]).await;
    assert_eq!(demo.get("/apps/demo").await.status, 404);
}

#[tokio::test]
async fn wrong_key_is_reported_as_unauthorized() {
    let demo = Demo::start().await;
    let output = TestUser::at(&demo.proxy.url, "wrong").flynn("apps").await;
    assert!(output.status == 1 && output.err.contains("401"), "{output:?}");
    assert_eq!(demo.proxy.asked(), ["GET /apps"]);
}
