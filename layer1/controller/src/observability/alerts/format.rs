//! A message as Slack, Discord and mail servers take it. Its texts may come from users, and must neither mention
//! people nor become markup or headers.

use controller_api::{AlertMessage, AlertStatus};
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

/// Headers and body, ending with a line break. The body is in Base64, so no line is long or starts with a dot.
pub fn email(destination: &Destination, message: &AlertMessage) -> String {
    let printable = |it: char| if it.is_ascii_graphic() || it == ' ' { it } else { '?' };
    let subject: String = title(message).chars().take(MAX_SUBJECT).map(printable).collect();
    let body = format!("{}\n", text(message)).replace('\n', "\r\n");
    let lines = [
        format!("From: Flynn <{}>", destination.from),
        format!("To: {}", destination.to.join(",\r\n ")),
        // Mail programs decode what follows `=?`.
        format!("Subject: {}", subject.replace("=?", "= ?")),
        format!("Date: {}", message.created_at.0.to_rfc2822()),
        format!("Message-ID: <{}@{}>", message.id, super::smtp::domain(&destination.from)),
        "Auto-Submitted: auto-generated".to_owned(),
        "MIME-Version: 1.0".to_owned(),
        "Content-Type: text/plain; charset=utf-8".to_owned(),
        "Content-Transfer-Encoding: base64".to_owned(),
        String::new(),
        data_encoding::BASE64_MIME.encode(body.as_bytes()),
    ];
    lines.join("\r\n")
}
