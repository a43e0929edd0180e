//! `flynn drain`, `flynn cluster log-sink` and `flynn cluster egress`.

use serde_json::json;

use crate::answers::demo;
use crate::invocation::TestUser;

#[tokio::test]
async fn drains_are_added_from_stdin_listed_and_removed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let status = json!({
        "sent_lines": 7, "dropped_lines": 2, "lag_lines": 30, "lag_seconds": 4, "failing": true,
        "last_error": "h responded with 401\u{1b}[2J", "last_error_at": "2020-01-01T00:00:00Z",
    });
    let drain = json!({
        "id": "D1", "token": "d.D1", "url": "https://***@h", "format": "loki", "status": status,
        "warnings": ["host old is too old"],
    });
    let twin = json!({"id": "D2", "url": "https://***@h"});
    controller
        .answer("POST /apps/demo/drains", &drain.to_string())
        .answer("GET /apps/demo/drains", &json!([drain, twin]).to_string())
        .answer("DELETE /apps/demo/drains/D1", &drain.to_string());

    let input = "https://u:s3cret@h\r\n\nX-Scope: a:b\n";
    let added = user.flynn_answering("-a demo drain add --format loki -H Key:1 -", input).await;
    let expected =
        "Added drain D1, which sends loki to https://***@h.\nwarning: host old is too old\n";
    assert_eq!(added.err, expected);

    let listed = user.flynn("drain -a demo").await;
    let cells: Vec<_> = listed.out.lines().nth(1).unwrap().split_whitespace().take(8).collect();
    assert_eq!(cells, ["D1", "https://***@h", "loki", "failing", "7", "30", "(4s)", "2"]);
    assert!(listed.out.contains("years ago: h responded with 401 [2J\n"), "{listed:?}");
    assert_eq!(listed.err, "warning: host old is too old\n");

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
        ("-a demo drain remove https://***@h", "several drains"),
        ("-a demo drain --all-apps", "cannot be used with -a"),
        ("drain --all-apps", "does not support log drains"),
        ("drains:add https://u:s3cret@h", "did you mean 'flynn drain add URL'?"),
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(message), "{words}: {output:?}");
        assert!(!output.err.contains("s3cret"), "{output:?}");
    }
    assert_eq!(user.flynn("-a demo drain remove d.D1").await.status, 0);
    let body =
        r#"{"url":"https://u:s3cret@h","format":"loki","headers":{"key":"1","x-scope":"a:b"}}"#;
    let post = format!("POST /apps/demo/drains {body}");
    assert_eq!(controller.changes(), [post.as_str(), "DELETE /apps/demo/drains/D1"]);
    let otlp = user.flynn("-a demo drain add https://h/v1/logs").await;
    assert!(otlp.status == 0 && otlp.err.contains("add it with --format otlp"), "{otlp:?}");
}

#[tokio::test]
async fn sinks_have_the_texts_of_the_original_and_networks_are_allowed() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let config =
        r#"{"url":"syslog+tls://h:514/","format":"rfc6587","template":"pre","use_ids":true}"#;
    let sink = format!(r#"{{"id":"U1","kind":"syslog","config":{config}}}"#);
    let network = r#"{"network":"10.1.0.0/16"}"#;
    let removal = "DELETE /egress/networks?network=10.1.0.0%2F16";
    controller
        .answer("POST /sinks", &sink)
        .answer("GET /sinks", &format!("[{sink}]"))
        .answer("DELETE /sinks/U1", &sink)
        .answer("POST /egress/networks", network)
        .answer("GET /egress/networks", &format!("[{network}]"))
        .answer(removal, "");
    for (words, status, text) in [
        ("log-sink add syslog http://h", 1, "Invalid syslog protocol: http\n"),
        ("log-sink add syslog --format x syslog://h", 1, "Invalid syslog format: x\n"),
        ("log-sink add syslog --use-ids syslog+tls://h:514/ pre", 0, "Created sink U1.\n"),
        ("log-sink remove U1", 0, "Deleted sink U1.\n"),
        ("egress allow 10.1.0.0/16", 0, "Allowed 10.1.0.0/16.\n"),
        ("egress remove 10.1.0.0/16", 0, "Removed 10.1.0.0/16 from the allowed networks.\n"),
    ] {
        let output = user.flynn(&format!("cluster {words}")).await;
        assert_eq!((output.status, output.err.as_str()), (status, text), "{words}");
    }
    let table = format!("ID  KIND    CONFIG\nU1  syslog  {config}\n");
    assert_eq!(user.flynn("cluster log-sink").await.out, table);
    assert_eq!(user.flynn("cluster egress").await.out, "10.1.0.0/16\n");
    let post = format!(r#"POST /sinks {{"id":"","kind":"syslog","config":{config}}}"#);
    let allow = format!("POST /egress/networks {network}");
    assert_eq!(controller.changes(), [post.as_str(), "DELETE /sinks/U1", allow.as_str(), removal]);
}
