//! Parses the domain argument of a route. Domains that can never match a request are rejected with
//! a corrected command; the controller validates the rest.

use crate::error::{Error, Result};

/// Splits `DOMAIN[/PATH]`.
pub fn parse(text: &str) -> Result<(&str, String)> {
    let invalid = |reason: &str, corrected: &str| {
        Err(Error::msg(format!("invalid route {text:?}: {reason}"))
            .hint(format!("flynn route add {corrected}")))
    };
    if let Some((_, rest)) = text.split_once("://") {
        return invalid(
            "expected a domain without http:// or https://",
            rest.trim_end_matches('/'),
        );
    }
    let (domain, path) = match text.split_once('/') {
        Some((domain, path)) => (domain, format!("/{path}")),
        None => (text, String::new()),
    };
    if let Some((name, port)) = domain.split_once(':')
        && port.bytes().all(|byte| byte.is_ascii_digit())
    {
        return invalid(
            "a domain cannot have a port; apps are served on ports 80 and 443",
            &format!("{name}{path}"),
        );
    }
    if domain.is_empty() {
        return invalid("the domain is missing", "shop.example.com");
    }
    if domain.contains(char::is_whitespace) {
        return invalid(
            "a domain cannot contain whitespace",
            &text.split_whitespace().collect::<String>(),
        );
    }
    let rest = domain.strip_prefix("*.").unwrap_or(domain);
    if rest.contains('*') && domain != "*" {
        let end = domain.rsplit('*').next().unwrap_or_default().trim_start_matches('.');
        let end = if end.is_empty() { "example.com" } else { end };
        return invalid("a wildcard is only allowed as the first label", &format!("'*.{end}'"));
    }
    Ok((domain, path))
}

/// Without `http`, a word without a dot is more likely a mistyped or misplaced route type than a domain.
pub(super) fn refuse_type(text: &str) -> Result<()> {
    if !text.chars().all(|character| character.is_ascii_alphanumeric()) || text == "localhost" {
        return Ok(());
    }
    Err(Error::msg(format!("invalid domain {text:?}: expected a name such as shop.example")).hint(
        "a route type comes before all options: flynn route add tcp, or flynn route add http NAME",
    ))
}
