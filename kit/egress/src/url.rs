//! URLs that users give. Their credentials, path and query may be secret.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::Error;

const MAX_LENGTH: usize = 2048;
/// What a URL that was copied from a document may begin with.
const QUOTES: [char; 8] = ['"', '\'', '`', '<', '“', '”', '‘', '„'];

/// The error of a URL whose `@` may be the end of credentials with special characters.
pub(crate) const UNENCODED: Error = Error::Url(
    "special characters must be percent-encoded, also in the user name and password: \
     '/' as %2F, '?' as %3F, '#' as %23, '@' as %40, '%' as %25 and a space as %20",
);

/// `SCHEME://[USER[:PASSWORD]@]HOST[:PORT][/PATH][?QUERY]`, with any scheme.
///
/// `Display` and `Debug` hide all but the scheme, host and port. It is serialized completely.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Url {
    text: String,
    scheme: String,
    credentials: Option<(String, String)>,
    host: String,
    port: Option<u16>,
    path: PathAndQuery,
}

impl Url {
    /// The complete URL with its secrets.
    pub fn expose(&self) -> &str {
        &self.text
    }

    /// The scheme in lowercase.
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// The decoded user name and password. Either may be empty.
    pub fn credentials(&self) -> Option<(&str, &str)> {
        self.credentials.as_ref().map(|(user, password)| (user.as_str(), password.as_str()))
    }

    /// A name in lowercase, or an IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The given port, or the default of the scheme: 514 for both kinds of syslog as in the
    /// original Flynn, 587 for `smtp`, 465 for `smtps`, 443 for `https`, otherwise 80.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match self.scheme.as_str() {
            "syslog" | "syslog+tls" => 514,
            "smtp" => 587,
            "smtps" => 465,
            "https" => 443,
            _ => 80,
        })
    }

    /// The path, at least `/`, and the query.
    pub fn path_and_query(&self) -> &PathAndQuery {
        &self.path
    }

    /// The host and the given port, as in a `Host` header.
    pub(crate) fn authority(&self) -> String {
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        if self.host.contains(':') {
            format!("[{}]{port}", self.host)
        } else {
            format!("{}{port}", self.host)
        }
    }
}

/// Stored URLs are parsed with this too, so new restrictions belong in [`Egress::check`](crate::Egress::check).
impl FromStr for Url {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if text.len() > MAX_LENGTH {
            return Err(Error::Url("it is longer than 2048 bytes"));
        }
        Self::parse(text).map_err(|error| likely_mistake(text).unwrap_or(error))
    }
}

/// A more helpful cause than the place where parsing failed.
fn likely_mistake(text: &str) -> Option<Error> {
    if text.starts_with(QUOTES) {
        return Some(Error::Url("remove the quotation marks or brackets around it"));
    }
    let (credentials, _) = text.split_once("://")?.1.rsplit_once('@')?;
    credentials
        .contains(|c: char| !c.is_ascii_graphic() || "/?#\\".contains(c))
        .then_some(UNENCODED)
}

impl Url {
    fn parse(text: &str) -> Result<Self, Error> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"#\\".contains(&byte)) {
            return Err(Error::Url(
                "spaces, '#', '\\' and non-ASCII characters must be percent-encoded",
            ));
        }
        let is_scheme = |scheme: &str| {
            (1..=20).contains(&scheme.len())
                && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'+')
        };
        let parts = text.split_once("://").filter(|(scheme, _)| is_scheme(scheme));
        let (scheme, rest) = parts.ok_or(Error::Url("expected SCHEME://HOST[:PORT][/PATH]"))?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (credentials, address) = match authority.rsplit_once('@') {
            Some((credentials, address)) => (Some(parse_credentials(credentials)?), address),
            None => (None, authority),
        };
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, Some(parse_port(port)?)),
            None => (address, None),
        };
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let invalid_path = |_| Error::Url("special characters in the path must be percent-encoded");
        Ok(Self {
            text: text.to_owned(),
            scheme: scheme.to_ascii_lowercase(),
            credentials,
            host: parse_host(host)?,
            port,
            path: path.parse().map_err(invalid_path)?,
        })
    }
}

fn parse_credentials(text: &str) -> Result<(String, String), Error> {
    let decode = |part: &str| {
        let decoded = percent_decode_str(part).decode_utf8().ok();
        let decoded = decoded.filter(|text| !text.contains(char::is_control));
        decoded
            .map(String::from)
            .ok_or(Error::Url("the credentials are not printable UTF-8: write '%' in them as %25"))
    };
    let (user, password) = text.split_once(':').unwrap_or((text, ""));
    Ok((decode(user)?, decode(password)?))
}

fn parse_port(text: &str) -> Result<u16, Error> {
    let port = text.parse().ok().filter(|port| *port != 0 && !text.starts_with('+'));
    port.ok_or(Error::Url("the port must be a number from 1 to 65535"))
}

fn parse_host(text: &str) -> Result<String, Error> {
    if let Some(inner) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let ip = inner.parse::<Ipv6Addr>().map_err(|_| Error::Url("invalid IPv6 address"))?;
        return Ok(ip.to_string());
    }
    let host = text.to_ascii_lowercase();
    let name = host.strip_suffix('.').unwrap_or(&host);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() > 253 || !name.split('.').all(is_label) {
        return Err(Error::Url("invalid host name"));
    }
    // Resolvers read forms such as 2130706433, 0x7f.1 and 0177.0.0.1 as addresses.
    let last = name.rsplit('.').next().unwrap_or(name);
    let is_numeric = last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit());
    if is_numeric && name.parse::<Ipv4Addr>().is_err() {
        return Err(Error::Url("an IPv4 address must have four decimal numbers"));
    }
    Ok(name.to_owned())
}

impl TryFrom<String> for Url {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<Url> for String {
    fn from(url: Url) -> Self {
        url.text
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let credentials = if self.credentials.is_some() { "***@" } else { "" };
        let path = if self.path.as_str() == "/" { "" } else { "/***" };
        write!(f, "{}://{credentials}{}{path}", self.scheme, self.authority())
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_and_shown_without_secrets() {
        for (text, host, port, path, shown) in [
            ("HTTPS://Logs.Test.", "logs.test", 443, "/", "https://logs.test"),
            ("syslog+tls://h:6514/", "h", 6514, "/", "syslog+tls://h:6514"),
            ("syslog://[2001:DB8::1]", "2001:db8::1", 514, "/", "syslog://[2001:db8::1]"),
            ("http://[::1]:81/secret", "::1", 81, "/secret", "http://[::1]:81/***"),
            ("https://u:secret@h?k=secret", "h", 443, "/?k=secret", "https://***@h/***"),
        ] {
            let url: Url = text.parse().unwrap();
            assert_eq!((url.host(), url.port(), url.path_and_query().as_str()), (host, port, path));
            assert_eq!([url.to_string(), format!("{url:?}")], [shown, shown]);
            assert_eq!(serde_json::to_value(&url).unwrap(), text);
        }
        let url: Url = "smtp://me@example.com:p%2Fw:d@mail.test".parse().unwrap();
        assert_eq!(
            (url.credentials(), url.host()),
            (Some(("me@example.com", "p/w:d")), "mail.test")
        );
    }

    #[test]
    fn common_mistakes_are_named() {
        for (text, want) in [
            ("\"https://h\"", "remove the quotation marks"),
            ("“https://h”", "remove the quotation marks"),
            ("<https://h>", "remove the quotation marks"),
            ("smtp://u:pass#word@h", "also in the user name and password"),
            ("smtp://u:pass word@h", "also in the user name and password"),
            ("https://u:pass/word@h", "also in the user name and password"),
            ("https://u:100%ff@h", "write '%' in them as %25"),
            ("https://u:password@h:x", "the port must be a number"),
        ] {
            let error = text.parse::<Url>().unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }

    #[test]
    fn ambiguous_urls_are_refused_without_being_repeated() {
        for text in [
            "",
            "secret",
            "https://",
            "https://h:0",
            "https://h:65536",
            "https://h:",
            "https://u:secret/x@h",
            "https://u:secret#x@h",
            "https://u:secret%0a@h",
            "https://good.test\\@secret",
            "https://h/secret\r\nHost: x",
            "https://a..secret",
            "https://%31%32%37.0.0.1",
            "https://2130706433",
            "https://0x7f000001",
            "https://0x7f.1",
            "https://0177.0.0.1",
            "https://127.1",
            "https://0",
            "https://::1",
            "https://[fe80::1%25eth0]",
        ] {
            let error = text.parse::<Url>().expect_err(text);
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
