//! The reasons why a route is refused, with messages and codes that clients may rely on. The controller adds
//! the status: 409 for `conflict`, 400 for `validation_error`.

use crate::{CertificateProblem, DomainProblem};

/// The field that the error names if `type` is missing or unknown.
pub const TYPE_FIELD: &str = "type";

/// The message for this field.
pub const TYPE_MESSAGE: &str =
    "Enum error. The data must be equal to one of these values [http tcp udp].";

/// The reason why a request's body is not a route.
#[derive(Debug, thiserror::Error)]
pub enum RouteBodyError {
    /// `type` is missing or unknown: [`TYPE_FIELD`], [`TYPE_MESSAGE`].
    #[error("{TYPE_FIELD} {TYPE_MESSAGE}")]
    Type,
    /// Invalid JSON, not an object, or a member of the wrong type.
    #[error("the body is not a valid route")]
    Json(#[source] serde_json::Error),
}

/// The reason why a route is refused. Clients show the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteRefusal {
    /// Another route of the app has the same domain and path, or the same TCP port.
    #[error("Duplicate route")]
    Duplicate,
    /// A route of another app has the same domain and path, or the same TCP port.
    #[error("Duplicate route: {domain} belongs to app {app}")]
    Taken {
        /// The domain, with the path unless it is `/`.
        domain: String,
        /// The name of its app.
        app: String,
    },
    /// TCP ports 80 and 443 are reserved for HTTP.
    #[error("Port reserved for HTTP/HTTPS traffic")]
    ReservedPort,
    /// Another rule, for example about paths or draining.
    #[error("Invalid route: {0}")]
    Invalid(&'static str),
    /// The domain is none.
    #[error("Invalid route: {0}")]
    Domain(#[from] DomainProblem),
    /// A path of a domain that has no `/` route.
    #[error(
        "Invalid route: {domain} has no route; add one for {domain} first, then the one for {path}"
    )]
    NoRoot { domain: String, path: String },
    /// A request for this domain and path would be redirected without end.
    #[error("Invalid route: requests for {0} would be redirected in a loop")]
    RedirectLoop(String),
    /// Certificate and key do not match.
    #[error("Certificate invalid: {0}")]
    Certificate(CertificateProblem),
    /// The `/` route of a domain cannot be deleted while routes of longer paths exist.
    #[error("Route has dependent routes")]
    Dependents,
}

impl RouteRefusal {
    /// The error code in the API.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Duplicate | Self::Taken { .. } | Self::ReservedPort => "conflict",
            Self::Invalid(_)
            | Self::Domain(_)
            | Self::NoRoot { .. }
            | Self::RedirectLoop(_)
            | Self::Certificate(_)
            | Self::Dependents => "validation_error",
        }
    }

    /// Whether the response contains the route as `detail`.
    pub fn has_detail(&self) -> bool {
        match self {
            Self::Duplicate
            | Self::Taken { .. }
            | Self::ReservedPort
            | Self::Invalid(_)
            | Self::Domain(_)
            | Self::NoRoot { .. } => true,
            Self::RedirectLoop(_) | Self::Certificate(_) | Self::Dependents => false,
        }
    }

    /// The rule's text, without the words that precede it in the message.
    pub fn reason(&self) -> Option<&'static str> {
        match self {
            Self::Invalid(reason) => Some(reason),
            Self::Duplicate
            | Self::Taken { .. }
            | Self::ReservedPort
            | Self::Domain(_)
            | Self::NoRoot { .. }
            | Self::RedirectLoop(_)
            | Self::Certificate(_)
            | Self::Dependents => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_read_as_clients_expect() {
        for (refusal, code, text) in [
            (RouteRefusal::Duplicate, "conflict", "Duplicate route"),
            (RouteRefusal::ReservedPort, "conflict", "Port reserved for HTTP/HTTPS traffic"),
            (RouteRefusal::Invalid("x"), "validation_error", "Invalid route: x"),
            (
                RouteRefusal::Taken { domain: "a.example".to_owned(), app: "one".to_owned() },
                "conflict",
                "Duplicate route: a.example belongs to app one",
            ),
            (RouteRefusal::Dependents, "validation_error", "Route has dependent routes"),
            (
                RouteRefusal::Certificate(CertificateProblem::KeyMismatch),
                "validation_error",
                "Certificate invalid: tls: private key does not match public key",
            ),
            (
                RouteRefusal::Certificate(CertificateProblem::NoCertificate),
                "validation_error",
                "Certificate invalid: tls: failed to find any PEM data in certificate input",
            ),
            (
                RouteRefusal::Certificate(CertificateProblem::NoKey),
                "validation_error",
                "Certificate invalid: tls: failed to find any PEM data in key input",
            ),
        ] {
            assert_eq!((refusal.code(), refusal.to_string().as_str()), (code, text));
        }
        assert_eq!(
            RouteBodyError::Type.to_string(),
            "type Enum error. The data must be equal to one of these values [http tcp udp]."
        );
    }
}
