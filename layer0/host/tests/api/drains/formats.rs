//! What each format sends for a job's line.

use chrono::DateTime;
use host_api::{Drain, DrainFormat};
use serde_json::{Value, json};

use super::receivers::{Https, Port, read_until, tls};
use super::{APP, TOKEN, drain, print, set_drains};
use crate::mock_host::Machine;

const TEXT: &str = "say \"hi\"\r\u{1b}[1m\té";
const ESCAPED: &str = "say \"hi\"#015#033[1m\té";

fn framed(message: &str) -> String {
    format!("{} {message}", message.len())
}

#[tokio::test]
async fn every_format_carries_the_line_of_a_job_that_has_exited() {
    let (machine, https) = (Machine::new(), Https::new());
    let host = machine.start().await;
    print(&machine, &host, "host1-a", "before the drains\n").await;
    let (port, (acceptor, ca)) = (Port::reserve(), tls());
    let mut drains = vec![
        https.drain("logplex", DrainFormat::Logplex),
        https.drain("json", DrainFormat::Json),
        https.drain("loki", DrainFormat::Loki),
        https.drain("otlp", DrainFormat::Otlp),
        Drain { ca: Some(ca), ..drain("tls", DrainFormat::Syslog, &port.url("syslog+tls")) },
    ];
    drains[0].url = drains[0].url.replace("//", "//user:secret@");
    drains[3].headers.insert("Api-Key".to_owned(), "key".to_owned());
    // The host learns of the drains only after the job was cleaned up.
    print(&machine, &host, "host1-b", TEXT).await;
    let (server, listener) = (https.start().await, port.listen().await);
    set_drains(&host, drains).await;

    let post = &https.wait_for("json", "say").await[0];
    let line: Value = serde_json::from_str(&post.body).unwrap();
    let time = line["time"].as_str().unwrap();
    let want = json!({
        "time": time, "app": "shop", "app_id": APP, "host": "host1", "job_id": "host1-b", "process": "web.1",
        "process_type": "web", "source": "app", "stream": "stdout", "message": TEXT,
    });
    assert_eq!((&line, post.body.ends_with("}\n")), (&want, true));
    assert_eq!(post.headers["content-type"], "application/x-ndjson");

    let heroku_time = time.replace('Z', "+00:00");
    let post = &https.wait_for("logplex", "say").await[0];
    assert_eq!(post.body, framed(&format!("<190>1 {heroku_time} host app web.1 - {ESCAPED}\n")));
    assert_eq!(post.headers["content-type"], "application/logplex-1");
    assert_eq!(post.headers["logplex-msg-count"], "1");
    assert_eq!(post.headers["logplex-drain-token"], TOKEN);
    assert_eq!(post.headers["authorization"], "Basic dXNlcjpzZWNyZXQ=");

    let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
    let want = framed(&format!("<190>1 {heroku_time} {TOKEN} app web.1 - - {ESCAPED}\n"));
    assert_eq!(read_until(&mut stream, "\n").await, want);

    let nanos = DateTime::parse_from_rfc3339(time).unwrap().timestamp_nanos_opt().unwrap();
    // It is the second line of the log.
    let nanos = (nanos + 2).to_string();
    let post = &https.wait_for("loki", "say").await[0];
    let labels = json!({
        "app": "shop", "host": "host1", "process": "web.1", "process_type": "web", "source": "app", "stream": "stdout",
    });
    let want = json!({"streams": [{"stream": labels, "values": [[nanos, TEXT]]}]});
    assert_eq!(serde_json::from_str::<Value>(&post.body).unwrap(), want);

    let post = &https.wait_for("otlp", "say").await[0];
    let logs = &serde_json::from_str::<Value>(&post.body).unwrap()["resourceLogs"][0];
    let attribute = |key: &str, text: &str| json!({"key": key, "value": {"stringValue": text}});
    assert_eq!(logs["resource"]["attributes"][0], attribute("service.name", "shop"));
    let attributes = [attribute("log.iostream", "stdout")];
    let want =
        json!({"timeUnixNano": nanos, "body": {"stringValue": TEXT}, "attributes": attributes});
    assert_eq!(logs["scopeLogs"][0]["logRecords"], json!([want]));
    assert_eq!(post.headers["api-key"], "key");
    host.stop().await;
    server.stop();
}

#[tokio::test]
async fn cluster_sinks_have_the_format_of_the_original() {
    let machine = Machine::new();
    let host = machine.start().await;
    print(&machine, &host, "host1-a", "before the sinks\n").await;
    let acceptor = tls().0;
    let cases = [
        (json!({}), "69 <190>1 TIME host1 shop web.host1-b ID1 - hello"),
        (
            json!({"format": "newline", "use_ids": true, "structured_data": true, "template": "{{.ID}}"}),
            "<190>1 TIME host1 APP web.host1-b ID1 [flynn seq=\"2\"] host1-b hello\n",
        ),
        (
            json!({"format": "prefixed_newline", "template": "key", "insecure": true}),
            "key <190>1 TIME host1 shop web.host1-b ID1 - hello\n",
        ),
    ];
    let mut listeners = Vec::new();
    let mut sinks = Vec::new();
    for (index, (config, _)) in cases.iter().enumerate() {
        let (port, mut config) = (Port::reserve(), config.clone());
        config["url"] = json!(port.url(if index == 2 { "syslog+tls" } else { "syslog" }));
        listeners.push(port.listen().await);
        sinks.push(Drain::from_sink(&index.to_string(), &config).unwrap());
    }
    set_drains(&host, sinks).await;
    print(&machine, &host, "host1-b", "hello\n").await;
    for (index, (listener, (_, want))) in listeners.iter().zip(cases).enumerate() {
        let mut stream = listener.accept().await.unwrap().0;
        let end = &want[want.rfind(' ').unwrap()..];
        let got = match index {
            2 => read_until(&mut acceptor.accept(stream).await.unwrap(), end).await,
            _ => read_until(&mut stream, end).await,
        };
        let time = got.split(' ').find(|word| word.ends_with('Z')).unwrap();
        assert_eq!(got.replace(time, "TIME").replace(APP, "APP"), want);
    }
    host.stop().await;
}
