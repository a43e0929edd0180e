//! Invitation links: `https://controller.DOMAIN/invite#CODE&pin=PIN`. The secrets are in the fragment, which browsers
//! and link previews do not send. The pin lets the invited person's client trust a self-signed certificate.

use controller_api::IssuedInvitation;
use kit_http::encode_component;
use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};
use crate::rc::Cluster;

const PATH: &str = "/invite";

pub(in crate::commands) struct Link {
    pub(in crate::commands) controller_url: String,
    pub(in crate::commands) code: String,
    pub(in crate::commands) pin: Option<String>,
}

impl Link {
    /// `None` if the text is not meant as a link.
    pub(in crate::commands) fn parse(text: &str) -> Result<Option<Self>> {
        let Some((url, rest)) = text.rsplit_once(PATH).filter(|(url, _)| url.contains("://"))
        else {
            return Ok(None);
        };
        let mut parts = rest.strip_prefix('#').unwrap_or_default().split('&');
        let code = parts.next().filter(|code| !code.is_empty()).ok_or_else(|| {
            Error::msg("the link has no invitation code").hint("copy the whole link, in quotes")
        })?;
        let pin = parts.find_map(|part| part.strip_prefix("pin="));
        let pin = pin.map(|pin| percent_decode_str(pin).decode_utf8_lossy().into_owned());
        Ok(Some(Self { controller_url: url.to_owned(), code: code.to_owned(), pin }))
    }
}

/// The link of a new invitation. The inviter's URL is preferred, because the controller does not know its public port.
pub(in crate::commands) fn format(cluster: &Cluster, issued: &IssuedInvitation) -> String {
    let link = match &issued.url {
        Some(url) if !cluster.controller_url.starts_with("https://") => url.clone(),
        Some(_) | None => format!("{}{PATH}#{}", cluster.controller_url, issued.code),
    };
    if cluster.tls_pin.is_empty() {
        return link;
    }
    format!("{link}&pin={}", encode_component(&cluster.tls_pin))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_parsed() {
        let link = Link::parse("https://controller.a.test:8443/invite#c-1&pin=a%2Bb%2F%3D");
        let Link { controller_url, code, pin } = link.unwrap().unwrap();
        assert_eq!(controller_url, "https://controller.a.test:8443");
        assert_eq!((code.as_str(), pin.as_deref()), ("c-1", Some("a+b/=")));
        for text in ["a.test", "https://controller.a.test", "https://invite.a.test", "a@b.test"] {
            assert!(Link::parse(text).unwrap().is_none(), "{text}");
        }
        for text in ["https://controller.a.test/invite", "https://controller.a.test/invite#&pin=a"]
        {
            assert!(Link::parse(text).is_err(), "{text}");
        }
    }
}
