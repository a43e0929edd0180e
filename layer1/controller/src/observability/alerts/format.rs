//! A message as Slack, Discord and mail servers take it. Its texts may come from users, and must neither mention
//! people nor become markup or headers.

use controller_api::{AlertMessage, AlertStatus};
use lettre::message::Mailbox;
use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue};
use lettre::{Address, Message};
use serde_json::{Value, json};

use crate::store::alert_channels::Destination;

/// Discord takes 2,000 characters. They are counted in UTF-16 here, which is never fewer.
const DISCORD_TEXT: usize = 1990;
/// The flag `SUPPRESS_EMBEDS`: no previews of links.
const DISCORD_FLAGS: u32 = 1 << 2;
const MAX_SUBJECT: usize = 200;

fn title(message: &AlertMessage) -> String {
    let label = match message.status {
        AlertStatus::Firing => "ALERT",
        AlertStatus::Resolved => "RESOLVED",
        AlertStatus::Test => "TEST",
        AlertStatus::Notice => "NOTICE",
    };
    format!("[{label}] {}", message.alert.summary)
}

fn text(message: &AlertMessage) -> String {
    let AlertMessage { alert, cluster, .. } = message;
    let mut lines = vec![title(message)];
    match &message.resolution {
        Some(resolution) => lines.push(format!("Now: {resolution}")),
        None if message.status == AlertStatus::Notice => {
            lines.extend((!alert.cause.is_empty()).then(|| format!("Change: {}", alert.cause)));
        }
        None => {
            lines.extend([format!("Cause: {}", alert.cause), format!("Next: {}", alert.command)])
        }
    }
    lines.push(format!("Since: {}", alert.started_at.0.format("%Y-%m-%d %H:%M:%S UTC")));
    lines.extend((!cluster.is_empty()).then(|| format!("Cluster: {cluster}")));
    lines.join("\n")
}

/// Slack reads mentions and links between `<` and `>` even without `mrkdwn`.
pub fn slack(message: &AlertMessage) -> Value {
    let text = text(message).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    json!({"text": text, "mrkdwn": false, "parse": "none", "unfurl_links": false, "unfurl_media": false})
}

/// Discord has no plain text, so the text is a code block that it cannot end.
pub fn discord(message: &AlertMessage) -> Value {
    let mut length = 0;
    let fits = |it: &char| {
        length += it.len_utf16();
        length <= DISCORD_TEXT
    };
    let text: String = text(message).replace('`', "'").chars().take_while(fits).collect();
    json!({"content": format!("```\n{text}\n```"), "allowed_mentions": {"parse": []}, "flags": DISCORD_FLAGS})
}

/// Headers and body. `None` if the sender or all recipients are invalid, which a stored channel's may be.
pub fn email(destination: &Destination, message: &AlertMessage) -> Option<Vec<u8>> {
    let sender: Address = destination.from.parse().ok()?;
    let subject: String = title(message).chars().take(MAX_SUBJECT).collect();
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let mut email = Message::builder()
        .message_id(Some(format!("<{}@{}>", message.id, sender.domain())))
        .from(Mailbox::new(Some("Flynn".to_owned()), sender))
        // Mail programs decode what follows `=?`.
        .subject(subject.replace(char::is_control, " ").replace("=?", "= ?"))
        .date(message.created_at.0.into())
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN)
        .header(ContentTransferEncoding::Base64);
    for recipient in destination.to.iter().filter_map(|address| address.parse::<Address>().ok()) {
        email = email.to(Mailbox::new(None, recipient));
    }
    Some(email.body(format!("{}\n", text(message))).ok()?.formatted())
}
