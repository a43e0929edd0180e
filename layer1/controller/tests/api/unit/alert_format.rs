//! Unit tests of `observability::alerts::format`.

use controller::internals::alert_channels::Destination;
use controller::internals::alert_format::{discord, email, slack};
use controller::internals::alerts::test_message;
use controller_api::AlertMessage;
use serde_json::json;

fn message(summary: &str) -> AlertMessage {
    let mut message = test_message(None, "c.test".to_owned());
    summary.clone_into(&mut message.alert.summary);
    message
}

#[test]
fn user_text_stays_text() {
    let hostile =
        message("<!channel> & @everyone ``` =?utf-8?b?QQ==?= é\r\nBcc: x@y.test\r\n.\r\n");
    let slack = slack(&hostile);
    let text = slack["text"].as_str().unwrap();
    assert!(text.starts_with("[TEST] &lt;!channel&gt; &amp; ") && !text.contains('<'), "{text}");
    assert_eq!(slack["mrkdwn"], false);

    let post = discord(&hostile);
    assert_eq!(post["content"].as_str().unwrap().matches('`').count(), 6);
    assert_eq!(post["allowed_mentions"], json!({"parse": []}));
    let long = discord(&message(&"\u{1f4a5}".repeat(1500)));
    let content = long["content"].as_str().unwrap();
    assert!(content.encode_utf16().count() <= 2000 && content.ends_with("\n```"));

    let body = json!({"url": "smtp://h.test", "from": "a@b.test", "to": ["o@b.test"]});
    let destination = Destination::from_request(serde_json::from_value(body).unwrap()).unwrap();
    let mail = String::from_utf8(email(&destination, &hostile).unwrap()).unwrap();
    assert!(mail.is_ascii() && !mail.contains("=?utf-8?b?QQ=="), "{mail}");
    assert!(!mail.contains("\nBcc"), "{mail}");
    assert!(!mail.contains("\n."), "{mail}");
}
