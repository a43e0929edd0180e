//! `flynn drain`, `flynn cluster log-sink` and `flynn cluster egress`.

use serde_json::json;

use crate::demo::{Demo, text};

/// The fake host delivers nothing, so nothing is sent to the addresses in these tests.
async fn start() -> Demo {
    let demo = Demo::start().await;
    demo.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    demo
}

#[tokio::test]
async fn drains_are_added_from_stdin_listed_and_removed() {
    let demo = start().await;
    let input = "https://u:s3cret@127.0.0.1:1\r\n\nX-Scope: a:b\n";
    let added =
        demo.user.flynn_answering("-a demo drain add --format loki -H Key:1 -", input).await;
    let sent = json!({"url": "https://u:s3cret@127.0.0.1:1", "format": "loki", "headers": {"key": "1", "x-scope": "a:b"}});
    assert_eq!(demo.proxy.last_body("POST /apps/demo/drains"), sent);
    let drain = demo.get("/apps/demo/drains").await.ok()[0].take();
    let expected = format!(
        "Added drain {}, which sends loki to https://***@127.0.0.1:1.\n",
        text(&drain["id"])
    );
    assert!(
        added.err.starts_with(&expected) && added.err.contains("warning: host host0"),
        "{added:?}"
    );
    demo.succeeds("-a demo drain add https://twin:s3cret@127.0.0.1:1").await;

    for (words, message) in [
        ("-a demo drain add https://h --header s3cret", "a header has no colon"),
        ("-a demo drain add https://h --header @-", "stdin is empty"),
        ("-a demo drain add https://u:my s3cret@h", "too many arguments\nhint: put quotes"),
        ("-a demo drain add https://h -H Authorization: s3cret", "too many arguments"),
        ("-a demo drain https://u:s3cret@h", "unknown subcommand \"https://***\""),
        ("-a demo drain add --format https://u:s3cret@h", "invalid value \"https://***\""),
        ("-a demo log --since -2h", "write the age without a minus sign"),
        ("-a demo metrics --since -2h", "invalid value \"-2h\""),
        ("-a demo drain remove https://u:s3cret@h", "no drain has this ID"),
        ("-a demo drain remove https://***@127.0.0.1:1", "several drains"),
        ("-a demo drain --all-apps", "cannot be used with -a"),
        ("drains:add https://u:s3cret@h", "did you mean 'flynn drain add URL'?"),
    ] {
        let output = demo.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(message), "{words}: {output:?}");
        assert!(!output.err.contains("s3cret"), "{output:?}");
    }
    demo.succeeds(&format!("-a demo drain remove {}", text(&drain["token"]))).await;
    let rows = demo.succeeds("drain -a demo").await.rows();
    assert!(rows.len() == 2 && !rows[1].contains(&text(&drain["id"])), "{rows:?}");
    let otlp = demo.succeeds("-a demo drain add https://127.0.0.1:1/v1/logs").await;
    assert!(otlp.err.contains("add it with --format otlp"), "{otlp:?}");
}

/// The status is scripted, because it comes from hosts.
#[tokio::test]
async fn the_status_of_a_drain_is_listed() {
    let demo = start().await;
    let status = json!({
        "sent_lines": 7, "dropped_lines": 2, "lag_lines": 30, "lag_seconds": 4, "failing": true,
        "last_error": "h responded with 401\u{1b}[2J", "last_error_at": "2020-01-01T00:00:00Z",
    });
    let drain = json!({
        "id": "D1", "url": "https://***@h", "format": "loki", "status": status, "warnings": ["host old is too old"],
    });
    demo.proxy.answer("GET /apps/demo/drains", &json!([drain]).to_string());
    let listed = demo.succeeds("drain -a demo").await;
    assert!(
        listed.rows()[1].starts_with("D1 https://***@h loki failing 7 30 (4s) 2 "),
        "{listed:?}"
    );
    assert!(listed.out.contains("years ago: h responded with 401 [2J\n"), "{listed:?}");
    assert_eq!(listed.err, "warning: host old is too old\n");
}

#[tokio::test]
async fn sinks_have_the_texts_of_the_original_and_networks_are_allowed() {
    let demo = Demo::start().await;
    demo.check("cluster egress allow 10.1.0.0/16", 0, &["2| Allowed 10.1.0.0/16."]).await;
    demo.check("cluster egress", 0, &["1| 10.1.0.0/16"]).await;
    let removed = "2| Removed 10.1.0.0/16 from the allowed networks.";
    demo.check("cluster egress remove 10.1.0.0/16", 0, &[removed]).await;
    assert_eq!(demo.get("/egress/networks").await.body, "[]");

    let demo = start().await;
    let add = "cluster log-sink add syslog";
    demo.check(&format!("{add} http://h"), 1, &["2| error: invalid syslog protocol: http"]).await;
    demo.check(&format!("{add} --format x syslog://h"), 1, &["2| error: invalid syslog format: x"])
        .await;
    let added = demo.succeeds(&format!("{add} --use-ids syslog+tls://127.0.0.1:1/ pre")).await;
    let id = text(&demo.get("/sinks").await.ok()[0]["id"]);
    assert_eq!(added.err, format!("Created sink {id}.\n"));
    let config =
        r#"{"url":"syslog+tls://127.0.0.1:1/","format":"rfc6587","use_ids":true,"template":"pre"}"#;
    let rows = demo.succeeds("cluster log-sink").await.rows();
    assert!(rows == ["ID KIND CONFIG".to_owned(), format!("{id} syslog {config}")], "{rows:?}");
    demo.check(&format!("cluster log-sink remove {id}"), 0, &[&format!("2| Deleted sink {id}.")])
        .await;
    assert_eq!(demo.get("/sinks").await.body, "[]");
}
