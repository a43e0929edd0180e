//! Parsed matching rules of routes (domain and path prefix, or TCP port) and the reasons why a route is not
//! served.

use std::fmt;

use kit_ids::RouteId;

/// The port of rules for the default ports, whatever their numbers are.
pub const DEFAULT_PORT: u16 = 0;

/// A route's id and what it matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub id: RouteId,
    pub matcher: Matcher,
}

/// What a route matches: HTTP requests, TCP connections or UDP datagrams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Matcher {
    /// HTTP requests for a domain and a path prefix.
    Http {
        /// [`DEFAULT_PORT`], or one additional port.
        port: u16,
        domain: Domain,
        path: PathPrefix,
    },
    /// TCP connections to a port.
    Tcp {
        /// The port listened on.
        port: u16,
    },
    /// UDP datagrams to a port.
    Udp {
        /// The port listened on.
        port: u16,
    },
}

/// A pattern for host names, in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Domain {
    Exact(Box<str>),
    /// `*.name`: the name itself and all names below it.
    Wildcard(Box<str>),
    /// `*`: every name.
    Any,
}

impl Domain {
    /// Parses a route's domain, regardless of case. Every text but the empty one is a pattern, even if no
    /// host can match it.
    pub fn parse(text: &str) -> Result<Self, Reason> {
        let text = text.to_ascii_lowercase();
        match text.strip_prefix("*.") {
            None if text.is_empty() => Err(Reason::NoDomain),
            None if text == "*" => Ok(Self::Any),
            None => Ok(Self::Exact(text.into())),
            Some(rest) => Ok(Self::Wildcard(rest.into())),
        }
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => f.write_str(name),
            Self::Wildcard(rest) => write!(f, "*.{rest}"),
            Self::Any => f.write_str("*"),
        }
    }
}

/// A path prefix of whole segments. Without segments it matches the whole domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PathPrefix {
    segments: Vec<Box<[u8]>>,
}

impl PathPrefix {
    /// Parses a route's path. An empty one is `/`; empty segments and a final slash are ignored.
    pub fn parse(text: &str) -> Result<Self, Reason> {
        if !text.is_empty() && !text.starts_with('/') {
            return Err(Reason::BadPath);
        }
        let segments = text.split('/').filter(|segment| !segment.is_empty());
        Ok(Self { segments: segments.map(|segment| segment.as_bytes().into()).collect() })
    }

    /// Whether it matches the whole domain.
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// The segments of the prefix, beginning at the root.
    pub fn segments(&self) -> &[Box<[u8]>] {
        &self.segments
    }
}

/// A route that is not served, or not as configured. It affects no other route.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("route {id} is not served: {reason}")]
pub struct Problem {
    pub id: RouteId,
    pub reason: Reason,
}

/// Why a route is not served as configured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// An HTTP route without a domain.
    #[error("it has no domain")]
    NoDomain,
    /// A route without a service.
    #[error("it has no service")]
    NoService,
    /// A path that does not begin with a slash.
    #[error("its path does not begin with a slash")]
    BadPath,
    /// A port that cannot be listened on.
    #[error("its port {0} is out of range")]
    BadPort(i64),
    /// A path of a domain without a `/` route.
    #[error("its domain {0} has no route for /")]
    NoRoot(Domain),
    /// A later route has the same match.
    #[error("route {0} has the same match")]
    Shadowed(RouteId),
}
