//! Where a channel's messages go: checks a new destination, and sends one message to it.

use std::time::Duration;

use controller_api::{AlertChannelType, AlertMessage, NewAlertChannel};
use kit_egress::{Egress, Headers, HttpClient, Tls, Url};

use super::{format, smtp};
use crate::apps::egress;
use crate::error::{Error, Result};
use crate::store::alert_channels::Destination;

const MAX_RECIPIENTS: usize = 10;
/// These statuses reject the message itself, so it would block the queue.
const REJECTIONS: [u16; 3] = [400, 413, 422];

/// Why a message was not delivered. Users may see the text.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) message: String,
    /// Whether the message must not be sent again.
    pub(super) is_final: bool,
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    pub(super) fn temporary(message: String) -> Self {
        Self { message, is_final: false, retry_after: None }
    }
}

impl From<kit_egress::Error> for Failure {
    fn from(error: kit_egress::Error) -> Self {
        let mut failure = Self::temporary(error.to_string());
        if let kit_egress::Error::Status { status, retry_after, .. } = error {
            failure.is_final = REJECTIONS.contains(&status.as_u16());
            failure.retry_after = retry_after;
        }
        failure
    }
}

impl Destination {
    /// Checks everything that needs no network.
    pub fn from_request(new: NewAlertChannel) -> Result<Self> {
        let NewAlertChannel { url, kind, from, to, ca, deployments: _ } = new;
        let url: Url = url.parse().map_err(|error| egress::refusal("url", &error))?;
        let implied = implied_type(&url)?;
        let kind = kind.unwrap_or(implied);
        if (kind == AlertChannelType::Email) != (implied == AlertChannelType::Email) {
            let text = format!("{kind} does not match the URL's scheme {}", url.scheme());
            return Err(Error::field("type", text));
        }
        if ca.is_some() {
            if !["https", smtp::STARTTLS, smtp::TLS].contains(&url.scheme()) {
                return Err(Error::field("ca", "requires a URL that uses TLS"));
            }
            if ca.as_ref().is_some_and(|ca| ca.contains("PRIVATE KEY")) {
                return Err(Error::field(
                    "ca",
                    "contains a private key: give only the certificate",
                ));
            }
            Tls::new(ca.as_deref()).map_err(|error| egress::refusal("ca", &error))?;
        }
        let destination = Self { kind, url, from, to, ca };
        if kind == AlertChannelType::Email {
            destination.check_email()?;
        } else if !destination.from.is_empty() || !destination.to.is_empty() {
            return Err(Error::invalid("from and to require an SMTP URL"));
        }
        Ok(destination)
    }

    fn check_email(&self) -> Result<()> {
        if self.url.path_and_query().as_str() != "/" {
            return Err(Error::field("url", "of an SMTP server must not have a path or query"));
        }
        // Without a port, a URL of this scheme has that of HTTP.
        if self.url.scheme() == smtp::PLAIN
            && (self.url.credentials().is_some() || self.url.port() == 80)
        {
            let text =
                "without TLS must have a port and no credentials, such as smtp+plain://HOST:25";
            return Err(Error::field("url", text));
        }
        if !(1..=MAX_RECIPIENTS).contains(&self.to.len()) {
            return Err(Error::field("to", format!("must have 1 to {MAX_RECIPIENTS} addresses")));
        }
        let recipients = self.to.iter().map(|address| ("to", address));
        let mut addresses = recipients.chain([("from", &self.from)]);
        match addresses.find(|(_, address)| !smtp::is_address(address)) {
            Some((field, _)) => {
                Err(Error::field(field, "must be a plain email address, such as ops@example.com"))
            }
            None => Ok(()),
        }
    }

    pub(super) async fn send(
        &self,
        egress: Egress,
        message: &AlertMessage,
        limit: Duration,
    ) -> Result<(), Failure> {
        let sending = async {
            let body = match self.kind {
                AlertChannelType::Email => {
                    let email = format::email(self, message).ok_or_else(|| {
                        let text = "the channel has an invalid email address: add it again";
                        Failure::temporary(text.to_owned())
                    })?;
                    return smtp::send(&egress, self, &email).await;
                }
                AlertChannelType::Webhook => serde_json::json!(message),
                AlertChannelType::Slack => format::slack(message),
                AlertChannelType::Discord => format::discord(message),
            };
            let headers = Headers::from([("flynn-delivery".to_owned(), message.id.clone())]);
            let mut client =
                HttpClient::new(egress, self.url.clone(), &headers, self.ca.as_deref())?;
            client.post("application/json", body.to_string()).await?;
            Ok(())
        };
        tokio::time::timeout(limit, sending).await.unwrap_or_else(|_| {
            let (host, seconds) = (self.url.host(), limit.as_secs());
            Err(Failure::temporary(format!("{host} did not respond within {seconds} s")))
        })
    }
}

fn implied_type(url: &Url) -> Result<AlertChannelType> {
    match (url.scheme(), url.host()) {
        (smtp::STARTTLS | smtp::TLS | smtp::PLAIN, _) => Ok(AlertChannelType::Email),
        ("https", "hooks.slack.com" | "hooks.slack-gov.com") => Ok(AlertChannelType::Slack),
        ("https", host) if is_discord(host) => Ok(AlertChannelType::Discord),
        ("https" | "http", _) => Ok(AlertChannelType::Webhook),
        _ => {
            Err(Error::field("url", "must have the scheme https, http, smtp, smtps or smtp+plain"))
        }
    }
}

/// Discord's test clients give out webhooks on their own subdomains.
fn is_discord(host: &str) -> bool {
    let host = host.trim_start_matches("canary.").trim_start_matches("ptb.");
    ["discord.com", "discordapp.com"].contains(&host)
}
