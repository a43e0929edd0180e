//! Email channels against aiosmtpd, from the Debian package python3-aiosmtpd.

use std::process::Stdio;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::Fixture;
use crate::support::DEADLINE;

#[tokio::test]
async fn emails_reach_a_real_server_with_tls_and_a_login() {
    kit_tls::install_provider();
    let now = kit_clock::Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let validity = kit_tls::Validity::starting(now, Duration::from_secs(3600));
    let [authority, stranger] =
        ["test", "other"].map(|name| kit_tls::Authority::generate(name, validity).unwrap());
    let identity = authority.issue(&["localhost"], validity).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cert"), identity.chain_pem()).unwrap();
    std::fs::write(dir.path().join("key"), identity.key_pem()).unwrap();
    let mut command = tokio::process::Command::new("/usr/bin/python3");
    command.args(["-W", "ignore", "-c", include_str!("smtp_server.py"), "cert", "key"]);
    let mut child =
        command.current_dir(&dir).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = async || -> Value {
        let line = tokio::time::timeout(DEADLINE, lines.next_line()).await.unwrap().unwrap();
        serde_json::from_str(&line.expect("the server runs: is python3-aiosmtpd installed?"))
            .unwrap()
    };
    let ports = next().await;

    let it = Fixture::start().await;
    let (good, bad) = (Some(authority.cert_pem()), Some(stranger.cert_pem()));
    let add = async |start: &str, port: &str, ca: Option<&str>, to: &[&str]| {
        let url = format!("{start}localhost:{}", ports[port]);
        let body = json!({"url": url, "from": "flynn@a.test", "to": to, "ca": ca});
        it.server.post("/apps/demo/alert-channels", &body.to_string()).await.field("id")
    };
    let (ops, some) = (&["ops@a.test", "dev@a.test"][..], &["nobody@a.test", "ops@a.test"][..]);
    let (login, wrong) = ("smtp://me%40a.test:p%2Fw@", "smtp://me%40a.test:wrong@");
    for (start, port, ca, to, error, delivered) in [
        (login, "starttls", good, ops, "", ops),
        ("smtps://me%40a.test:p%2Fw@", "tls", good, ops, "", ops),
        ("smtp+plain://", "plain", None, ops, "", ops),
        (wrong, "starttls", good, ops, "refused the login with status 535 (5.7.8)", &[]),
        ("smtp://", "starttls", good, ops, "refused the sender with status 530", &[]),
        (login, "starttls", bad, ops, "TLS handshake with localhost failed", &[]),
        (login, "plain", good, ops, "does not offer STARTTLS", &[]),
        (login, "starttls", good, some, "nobody@a.test with status 550 (5.1.1)\"", &some[1..]),
    ] {
        let path = format!("/apps/demo/alert-channels/{}", add(start, port, ca, to).await);
        let result = it.server.post(&format!("{path}/test"), "").await;
        let status = if error.is_empty() { 200 } else { 409 };
        assert!(
            result.status == status && result.body.contains(error),
            "{start} {port}: {result:?}"
        );
        assert!(!result.body.contains("private text"), "{result:?}");
        if !delivered.is_empty() {
            let email = next().await;
            assert_eq!(email["to"], json!(delivered));
            assert_eq!(email["headers"]["To"], to.join(", "));
            assert_eq!(email["headers"]["Subject"], "[TEST] this channel gets the alerts of demo");
        }
        assert_eq!(it.server.delete(&path).await.status, 200);
    }

    add(login, "starttls", good, ops).await;
    for _ in 0..3 {
        it.exit(1, 1, Some("caf\u{e9}\r\n.\r\nBcc: x@y.test")).await;
    }
    let _worker = it.worker(None).await;
    let email = next().await;
    assert_eq!(email["headers"]["Subject"], "[ALERT] demo: process web keeps crashing");
    let body = email["body"].as_str().unwrap();
    assert!(
        body.contains("last: caf\u{e9}  .  Bcc: x@y.test\r\nNext: flynn -a demo log"),
        "{body}"
    );
    it.stop().await;
}
