//! Invitation links: `https://dashboard.DOMAIN/invite#CODE&pin=PIN`, or the same with the controller's URL. The secrets
//! are in the fragment, which browsers and link previews do not send. The pin lets the invited person's client trust
//! the controller's self-signed certificate.

use controller_api::IssuedInvitation;
use kit_http::encode_component;
use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};
use crate::rc::Cluster;

const PATH: &str = "/invite";
/// The form of the controller's codes. A code of another form is left to the controller.
const CODE_PREFIX: &str = "invite_";
const CODE_DIGITS: usize = 64;

#[expect(missing_debug_implementations, reason = "the code is a secret")]
pub struct Link {
    pub controller_url: String,
    pub code: String,
    pub pin: Option<String>,
}

impl Link {
    /// `None` if the text is not meant as a link.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        // Mail and chat programs wrap links, and people copy them with the surrounding punctuation.
        let text: String = text.split_whitespace().collect();
        let text = text.trim_matches(|c| "\"'`<>.\u{2018}\u{2019}\u{201c}\u{201d}".contains(c));
        let Some((url, rest)) = text.rsplit_once(PATH).filter(|(url, _)| url.contains("://"))
        else {
            return Ok(None);
        };
        let incomplete = |part: &str| {
            Error::msg(format!("the link is incomplete: its {part} is missing or cut off"))
                .hint("copy the whole link, in quotes")
        };
        let mut parts = rest.strip_prefix('#').unwrap_or_default().split('&');
        let code = parts.next().unwrap_or_default();
        let is_short = |digits: &str| digits.len() < CODE_DIGITS;
        if CODE_PREFIX.starts_with(code) || code.strip_prefix(CODE_PREFIX).is_some_and(is_short) {
            return Err(incomplete("invitation code"));
        }
        let pin = parts.find_map(|part| {
            part.strip_prefix("pin=").or_else(|| "pin=".starts_with(part).then_some(""))
        });
        let pin = pin.map(|pin| percent_decode_str(pin).decode_utf8_lossy().into_owned());
        if pin.as_ref().is_some_and(|pin| pin.parse::<kit_tls::Pin>().is_err()) {
            return Err(incomplete("TLS pin"));
        }
        Ok(Some(Self { controller_url: controller_url(url), code: code.to_owned(), pin }))
    }
}

/// The controller of the cluster whose dashboard or controller has this origin.
fn controller_url(origin: &str) -> String {
    let domain = origin.strip_prefix("https://dashboard.");
    domain.map_or(origin.to_owned(), |domain| format!("https://controller.{domain}"))
}

/// The link of a new invitation, which must also work with `flynn login`. If the issued one points to another controller
/// URL than the inviter's, as it does behind a forwarded port, the inviter's is used.
pub fn format(cluster: &Cluster, issued: &IssuedInvitation) -> String {
    let is_usable = |url: &str| {
        let origin = url.rsplit_once(PATH).map_or(url, |(origin, _)| origin);
        controller_url(origin) == cluster.controller_url
            || !cluster.controller_url.starts_with("https://")
    };
    let link = match &issued.url {
        Some(url) if is_usable(url) => url.clone(),
        Some(_) | None => format!("{}{PATH}#{}", cluster.controller_url, issued.code),
    };
    if cluster.tls_pin.is_empty() {
        return link;
    }
    format!("{link}&pin={}", encode_component(&cluster.tls_pin))
}
