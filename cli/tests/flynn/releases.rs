//! Release numbers, hidden variables, promotion, and the sources of log lines.

use serde_json::{Value, json};

use crate::demo::{Demo, release};

#[tokio::test]
async fn release_numbers_are_listed_and_accepted() {
    let mut demo = Demo::start().await;
    demo.log_in("admin", fixture::On::App("demo")).await;
    demo.succeeds("-a demo env set KEY=secret").await;
    let rows = demo.succeeds("-a demo release").await.rows();
    assert_eq!(rows[0], "ID Created Status Author Number Description");
    assert!(
        rows[1].starts_with(&demo.current().await)
            && rows[1].ends_with(" current dev@example.com v2 Set KEY"),
        "{rows:?}"
    );
    let shown = demo.succeeds("-a demo release show v2").await.out;
    let last = "Number:         v2\nAuthor:         dev@example.com\nDescription:    Set KEY\n";
    assert!(shown.ends_with(last), "{shown}");

    demo.succeeds("-a demo release rollback -y v1").await;
    assert_eq!(demo.current().await, demo.first);
    demo.check("-a demo release delete -y v2", 0, &["2| Deleted release v2 (deleted 0 files)"])
        .await;
    let missing =
        ["2| error: demo has no release v2", "2| hint: `flynn release` lists the app's releases"];
    for words in ["release show v2", "release rollback -y v2", "scale -r v2 web=1", "run -r v2 ls"]
    {
        demo.check(&format!("-a demo {words}"), 1, &missing).await;
    }
}

#[tokio::test]
async fn variables_are_hidden_only_on_a_terminal() {
    let mut demo = Demo::start().await;
    demo.succeeds("-a demo env set KEY=secret").await;
    demo.succeeds("-a demo env set -t web OWN=secret").await;
    for words in ["release show", "release show --json v3", "release --json"] {
        for (is_terminal, flag, is_shown) in
            [(false, "", true), (true, "", false), (true, "--reveal", true)]
        {
            demo.user.environment.prints_to_terminal = is_terminal;
            let output = demo.succeeds(&format!("-a demo {words} {flag}")).await;
            assert!(output.out.contains("KEY"), "{output:?}");
            assert_eq!(output.out.contains("secret"), is_shown, "{words} {flag}: {output:?}");
            assert_eq!(output.err.contains("--reveal"), !is_shown, "{output:?}");
        }
    }
}

#[tokio::test]
async fn listings_print_json() {
    let demo = Demo::start().await;
    assert_eq!(demo.json("-a demo release --json").await, json!([demo.release("demo").await]));
    assert_eq!(demo.json("-a demo env --json -t web").await, json!({"FOO": "bar", "WEBVAR": "1"}));
    let limits = demo.json("-a demo limit --json -t web").await;
    assert_eq!(limits.as_object().unwrap().len(), 1);
    assert_eq!(limits["web"]["memory"]["limit"], 1 << 30);
}

/// The release is scripted as a newer controller returns it, with members that this client does not know.
#[tokio::test]
async fn a_release_update_keeps_unknown_members() {
    let demo = Demo::start().await;
    let mut newer = demo.release("demo").await;
    (newer["future"], newer["processes"]["web"]["future"]) = (json!(1), json!(2));
    for call in ["GET /apps/demo/release", "GET /apps/demo/releases/v1"] {
        demo.proxy.answer(call, &newer.to_string());
    }
    assert_eq!(demo.json("-a demo release show --json").await["future"], 1);
    let file = r#"{"processes":{"web":{"newer":3}}}"#;
    let output = demo.user.flynn_answering("-a demo release update - v1", file).await;
    assert!(
        output.status == 0 && output.err.contains(r#"unknown member "processes.web.newer""#),
        "{output:?}"
    );
    let sent = demo.proxy.last_body("POST /releases");
    let web = &sent["processes"]["web"];
    assert_eq!([&sent["future"], &web["future"], &web["newer"]], [1, 2, 3]);
    assert!(sent.get("id").is_none(), "{sent}");
}

#[tokio::test]
async fn a_release_update_refuses_removed_members() {
    let demo = Demo::start().await;
    let before = demo.release("demo").await;
    for (file, replacement) in [
        (r#"{"processes":{"web":{"cmd":["other"]}}}"#, "use `args`"),
        (r#"{"processes":{"web":{"data":true}}}"#, "use `volumes`"),
        (r#"{"artifact":"0f0e0d0c-1111-4222-8333-abcdefabcdef"}"#, "use `artifacts`"),
    ] {
        let output = demo.user.flynn_answering("-a demo release update -", file).await;
        assert!(output.status == 1 && output.err.contains(replacement), "{output:?}");
    }
    assert_eq!(demo.release("demo").await, before);
}

#[tokio::test]
async fn a_clean_release_update_keeps_nothing() {
    let demo = Demo::start().await;
    let output = demo.user.flynn_answering("-a demo release update - --clean", "{}").await;
    let release = demo.release("demo").await;
    assert!(release.get("env").is_none() && release.get("processes").is_none(), "{output:?}");
}

#[tokio::test]
async fn unsetting_a_missing_variable_warns() {
    let demo = Demo::start().await;
    let output = demo.succeeds("-a demo env unset NOPE WEBVAR").await;
    let warnings =
        "warning: NOPE is not set\nwarning: WEBVAR is not set; it is set for web, so use -t web\n";
    assert!(output.err.contains(warnings), "{output:?}");
    let lines = [
        "2| Released v…: Unset FOO",
        "2| warning: NOPE is not set",
        "2| Created release {release}.",
    ];
    demo.check("-a demo env unset NOPE FOO", 0, &lines).await;
    assert!(demo.env("demo").await.is_empty());
}

#[tokio::test]
async fn promote_deploys_the_build_of_another_app() {
    let demo = Demo::start().await;
    let slug = json!({
        "type": "flynn", "uri": "http://blobstore.discoverd/slugs/s.json",
        "manifest": {"rootfs": [{"layers": [{"id": "aa11"}]}]},
        "layer_url_template": "http://blobstore.discoverd/slugs/layers/{id}.squashfs",
    });
    let mut built = release();
    built["artifacts"] = json!([demo.post("/artifacts", &slug.to_string()).await.field("id")]);
    built["meta"] = json!({"git": "true", "git.commit": "3f2a1c9e"});
    demo.app_with("staging", built.clone(), json!({})).await;
    let lines =
        ["2| Created release v2 of demo: Promote staging v1: 3f2a1c9", "2| Deployed v2 to demo."];
    demo.check("promote staging demo -r v1", 0, &lines).await;
    assert_eq!(demo.release("demo").await["artifacts"], built["artifacts"]);
}

/// The events are scripted, because the fake host runs no release command.
#[tokio::test]
async fn promote_reports_each_step_and_a_lost_connection() {
    let demo = Demo::start().await;
    let events = [
        r#"{"event":"release","data":{"number":3,"description":"Promote staging v7: 3f2a1c9"}}"#,
        r#"{"event":"command"}"#,
        r#"{"event":"future"}"#,
        r#"{"event":"output","data":"migrated\n"}"#,
        r#"{"event":"deployment","data":{"finished_at":"2026-11-21T04:27:14Z"}}"#,
    ];
    let call = "POST /apps/demo/promote";
    demo.proxy.events(call, &events).events(call, &events[..2]);
    let lines = [
        "2| Created release v3 of demo: Promote staging v7: 3f2a1c9",
        "2| Running release command...",
        "1| migrated",
        "2| Deployed v3 to demo.",
    ];
    demo.check("promote staging demo -r v7", 0, &lines).await;
    assert_eq!(demo.proxy.last_body(call), json!({"from": "staging", "release": "v7"}));
    demo.fails("promote staging demo", "was lost").await;
}

#[tokio::test]
async fn log_shows_sources_and_warns_about_unknown_filters() {
    let demo = Demo::start().await;
    let line = |kind: &str, job: &str, msg: &str| -> Value {
        json!({
            "host_id": "h", "job_id": job, "msg": msg, "process_type": kind, "source": "flynn",
            "stream": "stdout", "timestamp": "2021-01-01T00:00:00Z",
        })
    };
    let lines = [line("controller", "", "Released v2"), line("web", "h-1", "flynn: out of memory")];
    demo.start_aggregator(lines.to_vec()).await;
    let shown = [
        "1| 2021-01-01T00:00:00.000000Z flynn[controller]: Released v2",
        "1| 2021-01-01T00:00:00.000000Z flynn[web.h-1]: out of memory",
    ];
    demo.check("-a demo log --source flynn", 0, &shown).await;
    let body = format!("{}\n{}\n", lines[0], lines[1]);
    assert_eq!(demo.flynn("-a demo log --source flynn --json").await.out, body);

    demo.check("-a demo log -t worker", 0, &[]).await;
    let typo = r#"2| warning: demo has no process type "wbe"; it has web, worker"#;
    demo.check("-a demo log -t wbe", 0, &[typo]).await;
    demo.fails("-a demo log -j x", r#"unknown job "x""#).await;
    demo.check("-a demo log -j h-2", 0, &[r#"2| warning: demo has no recorded job "h-2""#]).await;
}

#[tokio::test]
async fn a_rollback_to_a_failed_release_warns() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo env set A=1").await;
    demo.succeeds("-a demo release rollback -y v1").await;
    let v2 = "(SELECT id FROM releases WHERE number = 2)";
    demo.sql(&format!("UPDATE deployments SET status = 'failed' WHERE new_release_id IN {v2}"))
        .await;
    for flag in ["--dry-run", "-y"] {
        let output = demo.succeeds(&format!("-a demo release rollback {flag} v2")).await;
        assert!(output.err.starts_with("warning: v2 was never deployed success"), "{output:?}");
    }
}

#[tokio::test]
async fn a_rollback_is_previewed() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo env set FOO=secret NEW=1").await;
    let before = demo.current().await;
    let rows = demo.succeeds("-a demo release rollback --dry-run").await.rows();
    assert_eq!(rows, ["Rollback: v2 -> v1", "Code: no change", "Changed: FOO", "Removed: NEW"]);
    let revealed = demo.succeeds("-a demo release rollback --dry-run --reveal").await;
    assert!(revealed.out.contains(r#"FOO "secret" -> "bar""#), "{revealed:?}");
    assert_eq!(demo.current().await, before);

    let output = demo.user.flynn_answering("-a demo release rollback", "yes\n").await;
    assert!(output.status == 0 && output.err.contains("Removed:"), "{output:?}");
    assert_eq!(demo.current().await, demo.first);
}
