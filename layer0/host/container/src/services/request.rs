//! The request of an HTTP health check.

use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::protocol::HealthCheck;

/// What a request looks like. A starting job that rejects one style gets the next, and keeps the one that passes: an
/// app may reject some of its domains, or accept its check only without the router's headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// Like a visitor's HTTPS request that the router has forwarded, with the index of its default host.
    Routed(usize),
    /// With the check's own host and headers only.
    Plain,
}

impl Style {
    pub(super) const FIRST: Self = Self::Routed(0);

    pub(super) fn next(self, check: &HealthCheck) -> Self {
        match self {
            Self::Routed(index) if index + 1 < check.default_hosts.len() => Self::Routed(index + 1),
            Self::Routed(_) => Self::Plain,
            Self::Plain => Self::FIRST,
        }
    }

    /// Like [`next`](Self::next), but only among the requests that visitors can send.
    pub(super) fn next_host(self, check: &HealthCheck) -> Self {
        Some(self.next(check)).filter(|next| *next != Self::Plain).unwrap_or(Self::FIRST)
    }
}

/// All headers except for Host. The check's own replace those of the router.
pub(super) fn headers(check: &HealthCheck, addr: &str, style: Style) -> Vec<(String, String)> {
    let mut headers = vec![("Connection", "close".to_owned())];
    if style != Style::Plain {
        let millis = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let ip = addr.parse().map_or_else(|_| String::new(), |at: SocketAddr| at.ip().to_string());
        headers.extend([
            ("User-Agent", "flynn-health-check".to_owned()),
            ("Accept", "*/*".to_owned()),
            ("X-Forwarded-For", ip.clone()),
            ("X-Real-IP", ip),
            ("X-Forwarded-Proto", "https".to_owned()),
            ("X-Forwarded-Port", "443".to_owned()),
            ("X-Request-Id", format!("health-check-{millis}")),
            ("X-Request-Start", millis.to_string()),
        ]);
    }
    headers.retain(|(name, _)| !check.headers.keys().any(|own| own.eq_ignore_ascii_case(name)));
    let defaults = headers.into_iter().map(|(name, value)| (name.to_owned(), value));
    defaults.chain(check.headers.clone()).collect()
}

pub(super) fn encode(check: &HealthCheck, addr: &str, style: Style) -> Vec<u8> {
    let domain = match style {
        Style::Routed(index) => check.default_hosts.get(index).map_or("", String::as_str),
        Style::Plain => "",
    };
    let host = [check.host.as_str(), domain].into_iter().find(|host| !host.is_empty());
    let path = if check.path.is_empty() { "/" } else { &check.path };
    let mut text = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n", host.unwrap_or(addr));
    for (name, value) in headers(check, addr, style) {
        text.extend([name.as_str(), ": ", value.as_str(), "\r\n"]);
    }
    (text + "\r\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::CheckKind;

    #[test]
    fn a_request_has_the_headers_of_the_router_and_its_own() {
        let mut check = HealthCheck {
            default_hosts: vec!["shop.test".to_owned(), "new.test".to_owned()],
            headers: [("x-forwarded-port".to_owned(), "8443".to_owned())].into(),
            ..HealthCheck::new(CheckKind::Http)
        };
        let text = |check: &HealthCheck, style| {
            String::from_utf8(encode(check, "10.0.0.2:8080", style)).unwrap()
        };
        let second = Style::FIRST.next(&check);
        assert!(text(&check, second).contains("Host: new.test\r\n"));
        assert_eq!(second.next(&check), Style::Plain);
        let routed = text(&check, Style::FIRST);
        for line in [
            "Host: shop.test",
            "X-Forwarded-Proto: https",
            "X-Forwarded-For: 10.0.0.2",
            "X-Real-IP: 10.0.0.2",
        ] {
            assert!(routed.contains(&format!("\r\n{line}\r\n")), "{routed}");
        }
        assert!(routed.contains("port: 8443") && !routed.contains("Port: 443"), "{routed}");
        assert_eq!(
            text(&check, Style::Plain),
            "GET / HTTP/1.1\r\nHost: 10.0.0.2:8080\r\nConnection: close\r\nx-forwarded-port: 8443\r\n\r\n"
        );
        check.host = "own.test".to_owned();
        assert!(text(&check, Style::FIRST).contains("Host: own.test\r\n"));
    }
}
