//! The normal form of domains: lower case, without a dot at the end, international names in ASCII (IDNA).
//! `SHOP.example.` and `shop.example` are the same domain, as are `bücher.example` and
//! `xn--bcher-kva.example`.

use std::fmt;
use std::net::Ipv6Addr;

use idna::AsciiDenyList;
use idna::uts46::{DnsLength, Hyphens, Uts46};

/// The maximum lengths of a name and of a label (RFC 1035).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

/// What a route's domain may be: a name, `*.name`, `*`, or an IP address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DomainName(String);

impl DomainName {
    /// Parses a domain as a person writes it.
    pub fn parse(text: &str) -> Result<Self, DomainProblem> {
        if text == "*" || is_ipv6(text) {
            return Ok(Self(text.to_ascii_lowercase()));
        }
        let (star, name) = match text.strip_prefix("*.") {
            Some(name) => ("*.", name),
            None => ("", text),
        };
        let name = name.strip_suffix('.').unwrap_or(name);
        let ascii = ascii(text, name)?;
        check(text, &ascii)?;
        Ok(Self(format!("{star}{ascii}")))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<DomainName> for String {
    fn from(name: DomainName) -> Self {
        name.0
    }
}

/// The reason why a domain is invalid, with a suggestion if possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DomainProblem {
    /// The text is empty, or only a dot.
    #[error(
        "the domain is empty: use a name such as shop.example, *.shop.example, or * for every name"
    )]
    Empty,
    /// The text contains a scheme.
    #[error("{0:?} is a URL: use only the domain, without http:// or https://")]
    Url(String),
    /// The text contains a path.
    #[error("{given:?} has a path: use {name} as the domain and set the path separately")]
    Path {
        given: String,
        /// The text before the path.
        name: String,
    },
    /// The text contains a port.
    #[error(
        "{given:?} has a port: use {name}; routes are served on the router's HTTP and HTTPS ports"
    )]
    Port {
        given: String,
        /// The text before the port.
        name: String,
    },
    /// An asterisk that is neither the whole domain nor its first label.
    #[error(
        "{0:?} has a misplaced wildcard: use *.shop.example to match every subdomain of shop.example"
    )]
    Star(String),
    /// A character that host names cannot contain.
    #[error(
        "{domain:?} has the invalid character {character:?}: only letters, digits, hyphens and dots are allowed"
    )]
    Character {
        domain: String,
        /// The first invalid character.
        character: char,
    },
    /// An empty label: two dots in a row, or one at the beginning.
    #[error("{0:?} has an empty label")]
    EmptyPart(String),
    /// The name is longer than DNS allows.
    #[error("the domain is too long: the maximum is 253 characters, and 63 per label")]
    TooLong,
    /// An international name that IDNA does not allow.
    #[error("{0:?} is not a valid internationalized domain name")]
    International(String),
}

fn is_ipv6(text: &str) -> bool {
    let inner = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    inner.is_some_and(|inner| inner.parse::<Ipv6Addr>().is_ok())
}

/// Names in ASCII are not validated further: every name that clients can request may have a route.
fn ascii(given: &str, name: &str) -> Result<String, DomainProblem> {
    if name.is_ascii() {
        return Ok(name.to_ascii_lowercase());
    }
    let ascii = Uts46::new().to_ascii(
        name.as_bytes(),
        AsciiDenyList::EMPTY,
        Hyphens::Allow,
        DnsLength::Ignore,
    );
    ascii.map(Into::into).map_err(|_| DomainProblem::International(given.to_owned()))
}

fn check(given: &str, name: &str) -> Result<(), DomainProblem> {
    let owned = given.to_owned();
    if name.is_empty() {
        return Err(DomainProblem::Empty);
    }
    if name.contains("://") || ["http:", "https:"].contains(&name) {
        return Err(DomainProblem::Url(owned));
    }
    if let Some((name, _)) = name.split_once('/') {
        return Err(DomainProblem::Path { given: owned, name: name.to_owned() });
    }
    if let Some((name, port)) = name.rsplit_once(':')
        && port.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(DomainProblem::Port { given: owned, name: name.to_owned() });
    }
    if name.contains('*') {
        return Err(DomainProblem::Star(owned));
    }
    let allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    if let Some(character) = name.chars().find(|character| !allowed(*character)) {
        return Err(DomainProblem::Character { domain: owned, character });
    }
    if name.split('.').any(str::is_empty) {
        return Err(DomainProblem::EmptyPart(owned));
    }
    let fits = name.len() <= MAX_NAME && name.split('.').all(|label| label.len() <= MAX_LABEL);
    if fits { Ok(()) } else { Err(DomainProblem::TooLong) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_domain_have_one_form() {
        for (given, normal) in [
            ("shop.example", "shop.example"),
            ("SHOP.Example.", "shop.example"),
            ("*.Shop.example", "*.shop.example"),
            ("*", "*"),
            ("localhost", "localhost"),
            ("my_app.example", "my_app.example"),
            ("Grüße.example", "xn--gre-6ka8l.example"),
            ("grüße.EXAMPLE.", "xn--gre-6ka8l.example"),
            ("*.XN--GRE-6KA8L.example", "*.xn--gre-6ka8l.example"),
            ("shop。example", "shop.example"),
            ("192.0.2.7", "192.0.2.7"),
            ("[2001:DB8::1]", "[2001:db8::1]"),
        ] {
            let parsed = DomainName::parse(given).map(String::from);
            assert_eq!(parsed.as_deref(), Ok(normal), "{given}");
            assert_eq!(DomainName::parse(normal).map(String::from).as_deref(), Ok(normal));
        }
    }

    #[test]
    fn invalid_domains_are_refused_with_a_suggestion() {
        let long = format!("{}.example", "a".repeat(64));
        for (given, want) in [
            ("", "the domain is empty"),
            (".", "the domain is empty"),
            ("*.", "the domain is empty"),
            ("https://a.example", "use only the domain"),
            ("https:", "use only the domain"),
            ("a.example/blog", "use a.example as the domain"),
            ("a.example:8443", "use a.example;"),
            ("a*.example", "misplaced wildcard"),
            ("x.*.example", "misplaced wildcard"),
            ("my shop.example", "has the invalid character ' '"),
            ("a,b", "has the invalid character ','"),
            ("a\n", "has the invalid character '\\n'"),
            ("a..example", "empty label"),
            (".example", "empty label"),
            (long.as_str(), "too long"),
            ("\u{200d}ü.example", "not a valid international"),
        ] {
            let error = DomainName::parse(given).map(String::from).unwrap_err().to_string();
            assert!(error.contains(want), "{given:?}: {error}");
        }
    }
}
