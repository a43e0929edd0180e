//! Unit tests of `observability::alerts::destination`.

use controller::internals::alert_channels::Destination;
use serde_json::json;

#[test]
fn types_follow_from_urls_and_bad_input_is_refused() {
    let mail = |url: &str, to: &str| json!({"url": url, "from": "a@b.test", "to": [to]});
    for (body, want) in [
        (json!({"url": "https://hooks.slack.com/services/secret"}), "slack"),
        (json!({"url": "https://discord.com/api/webhooks/1/secret"}), "discord"),
        (json!({"url": "https://ptb.discord.com/api/webhooks/1/secret"}), "discord"),
        (json!({"url": "https://chat.test/secret", "type": "slack"}), "slack"),
        (json!({"url": "http://h.test"}), "webhook"),
        (mail("smtp+plain://h.test:25", "o+1@b.test"), "email"),
        (json!({"url": "ftp://h.test/secret"}), "must have the scheme"),
        (json!({"url": "secret"}), "invalid URL"),
        (json!({"url": "https://h.test", "type": "email"}), "does not match"),
        (json!({"url": "https://h.test", "ca": "text"}), "cannot verify"),
        (json!({"url": "https://h.test", "ca": "BEGIN PRIVATE KEY"}), "a private key"),
        (json!({"url": "smtp://h.test"}), "1 to 10 addresses"),
        (mail("https://h.test", "o@b.test"), "require an SMTP URL"),
        (mail("smtp+plain://u:secret@h.test:25", "o@b.test"), "no credentials"),
        (mail("smtp+plain://h.test", "o@b.test"), "must have a port"),
        (mail("smtp://h.test", "o@b.test\r\nBcc: x@y.test"), "plain email address"),
        (mail("smtp://h.test", "o@b.test> NOTIFY=NEVER"), "plain email address"),
    ] {
        let got = match Destination::from_request(serde_json::from_value(body.clone()).unwrap()) {
            Ok(destination) => destination.kind.to_string(),
            Err(error) => error.message().to_owned(),
        };
        assert!(got.contains(want) && !got.contains("secret"), "{body}: {got}");
    }
}
