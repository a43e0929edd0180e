//! Answers to writes that were not done: the registry's refusal, a redirect to the leader, or a
//! request to try again.

use axum::response::{IntoResponse, Response};
use discoverd_api::{InstanceError, ServiceNameError};
use discoverd_registry::Refusal;
use http::header::{HOST, LOCATION};
use http::request::Parts;
use http::{HeaderValue, StatusCode, Uri};
use kit_http::{ApiError, ErrorCode};

use super::Context;
use crate::raft::{Leadership, MembershipError, ProposeError};

/// The answer to a request that failed.
#[derive(Debug)]
pub(super) enum ErrorAnswer {
    Api(ApiError),
    /// A redirect to the leader.
    Redirect(String),
}

impl ErrorAnswer {
    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::Api(ApiError::object_not_found(message))
    }

    fn no_leader() -> Self {
        Self::Api(ApiError::service_unavailable("discoverd: no known leader"))
    }
}

impl IntoResponse for ErrorAnswer {
    fn into_response(self) -> Response {
        match self {
            Self::Api(error) => error.into_response(),
            Self::Redirect(location) => {
                (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response()
            }
        }
    }
}

impl From<ApiError> for ErrorAnswer {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl From<ServiceNameError> for ErrorAnswer {
    fn from(error: ServiceNameError) -> Self {
        Self::Api(ApiError::validation_plain(error.to_string()))
    }
}

impl From<InstanceError> for ErrorAnswer {
    fn from(error: InstanceError) -> Self {
        Self::Api(ApiError::validation_plain(error.to_string()))
    }
}

/// The registry's refusal as an error of the API.
pub(super) fn refused(refusal: &Refusal) -> ApiError {
    let code = match refusal {
        Refusal::ServiceExists(_) | Refusal::MetaExists(_) => ErrorCode::ObjectExists,
        Refusal::ServiceNotFound(_) => ErrorCode::ObjectNotFound,
        Refusal::MetaNotFound(_) | Refusal::MetaChanged(_) => ErrorCode::PreconditionFailed,
        Refusal::NotManual => ErrorCode::Validation,
    };
    ApiError::new(code, refusal.to_string())
}

/// A refused change of voters as an error of the API.
pub(super) fn refused_change(error: &MembershipError) -> ApiError {
    match error {
        MembershipError::Refused(_) => ApiError::conflict(error.to_string()),
        MembershipError::NotLeader(_) | MembershipError::Failed(_) => {
            ApiError::service_unavailable(error.to_string())
        }
    }
}

/// The parts of a request that a redirect to the leader repeats.
#[derive(Clone, Debug)]
pub(super) struct Target {
    uri: Uri,
    host: Option<HeaderValue>,
}

impl<S: Send + Sync> axum::extract::FromRequestParts<S> for Target {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(Self { uri: parts.uri.clone(), host: parts.headers.get(HOST).cloned() })
    }
}

impl Target {
    /// Redirects the client unless this server leads.
    pub(super) fn require_leader(&self, context: &Context) -> Result<(), ErrorAnswer> {
        match context.node.leadership() {
            Leadership::Me => Ok(()),
            leadership @ Leadership::Other(_) => Err(self.redirect(&leadership)),
            Leadership::Unknown => {
                Err(ApiError::service_unavailable(context.node.no_leader()).into())
            }
        }
    }

    /// The answer to a command that failed.
    pub(super) fn write_error(&self, error: ProposeError) -> ErrorAnswer {
        match error {
            ProposeError::Refused(refusal) => ErrorAnswer::Api(refused(&refusal)),
            ProposeError::NotLeader(leadership) => self.redirect(&leadership),
            ProposeError::TooLarge(_) => ApiError::validation_plain(error.to_string()).into(),
            ProposeError::Unconfirmed => ErrorAnswer::Api(ApiError::service_unavailable(
                "discoverd: the write was not confirmed",
            )),
        }
    }

    /// As [`write_error`](Self::write_error), for commands that must not be repeated. A server that
    /// stopped leading does not know whether its commands take effect, so there is no redirect.
    pub(super) fn write_error_once(&self, error: ProposeError) -> ErrorAnswer {
        match error {
            ProposeError::Refused(_) | ProposeError::TooLarge(_) => self.write_error(error),
            ProposeError::NotLeader(_) | ProposeError::Unconfirmed => ErrorAnswer::Api(
                ApiError::service_unavailable(
                    "discoverd: the write was not confirmed, it may have been applied: read again",
                )
                .with_retry(false),
            ),
        }
    }

    /// The answer to a change of voters that failed.
    pub(super) fn membership_error(&self, error: MembershipError) -> ErrorAnswer {
        match error {
            MembershipError::NotLeader(leadership) => self.redirect(&leadership),
            error @ (MembershipError::Refused(_) | MembershipError::Failed(_)) => {
                ErrorAnswer::Api(refused_change(&error))
            }
        }
    }

    /// Redirects to the leader's host with the port that the client used, which may differ from the
    /// one between servers.
    fn redirect(&self, leadership: &Leadership) -> ErrorAnswer {
        let Leadership::Other(leader) = leadership else { return ErrorAnswer::no_leader() };
        let host = leader.rsplit_once(':').map_or(leader.as_str(), |(host, _)| host);
        let path = self.uri.path_and_query().map_or("/", |path| path.as_str());
        match self.host.as_ref().and_then(port_of) {
            Some(port) => ErrorAnswer::Redirect(format!("http://{host}:{port}{path}")),
            None => ErrorAnswer::Redirect(format!("http://{leader}{path}")),
        }
    }
}

fn port_of(host: &HeaderValue) -> Option<u16> {
    host.to_str().ok()?.parse::<http::uri::Authority>().ok()?.port_u16()
}
