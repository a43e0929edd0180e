//! The reasons why the router answers in place of an app, worded for the app's log and for visitors.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::hold::HoldError;
use crate::admission::LimitReached;
use crate::service::{Backend, Service};

#[derive(Debug)]
pub(crate) enum GatewayError {
    /// The client closed the connection or did not complete its body.
    ClientGone,
    /// The client stopped in the middle of its body.
    ClientStalled,
    /// The service has no instance.
    NoInstance,
    /// None of the jobs that were tried accepts connections.
    Unreachable(Arc<Backend>, std::io::Error),
    /// A job ended the connection instead of answering.
    ConnectionClosed(Arc<Backend>),
    /// A job's response headers exceed the limit of bytes or of lines.
    HeadTooLarge { backend: Arc<Backend>, max_bytes: usize, max_lines: usize },
    /// A job sent something that is not an HTTP response, with the parser's reason.
    InvalidResponse(Arc<Backend>, String),
    /// A job sent a response that does not belong to this request.
    UnexpectedUpgrade(Arc<Backend>),
    /// A job did not answer in time.
    Timeout(Arc<Backend>, Duration),
    /// There was no response within the route's own limit.
    RouteTimeout(Duration),
    /// The request would exceed a limit of concurrent requests and tunnels.
    LimitReached(LimitReached),
    /// The request was held after this error, and cannot be held any longer.
    NotStarted(Box<GatewayError>, HoldError),
}

impl GatewayError {
    /// The kind of error, without the names of services, jobs and addresses.
    pub(super) fn for_visitors(&self) -> &'static str {
        match self {
            Self::ClientGone | Self::ClientStalled => "The request was incomplete.",
            Self::NoInstance | Self::Unreachable(..) => "The application is not running.",
            Self::ConnectionClosed(_)
            | Self::HeadTooLarge { .. }
            | Self::InvalidResponse(..)
            | Self::UnexpectedUpgrade(_) => "The application did not return a valid response.",
            Self::Timeout(..) | Self::RouteTimeout(_) => "The application did not respond in time.",
            Self::NotStarted(..) => "The application has not started yet.",
            Self::LimitReached(_) => "There are too many requests at the moment.",
        }
    }

    /// The error as a sentence for the app's log.
    pub(super) fn of<'a>(&'a self, service: &'a Service) -> impl fmt::Display + 'a {
        ErrorText { error: self, service: &service.name }
    }
}

struct ErrorText<'a> {
    error: &'a GatewayError,
    service: &'a str,
}

impl fmt::Display for ErrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.service;
        match self.error {
            GatewayError::ClientGone => f.write_str("the client disconnected"),
            GatewayError::ClientStalled => f.write_str("the client stopped sending its request"),
            GatewayError::NoInstance => write!(f, "no job of {service} is up"),
            GatewayError::Unreachable(last, error) => {
                write!(f, "no job of {service} accepts connections; {}: {error}", at(last))
            }
            GatewayError::ConnectionClosed(backend) => {
                write!(f, "{} closed the connection without a response", at(backend))
            }
            GatewayError::HeadTooLarge { backend, max_bytes, max_lines } => {
                write!(
                    f,
                    "{} sent response headers that exceed the limit of {} KiB or {max_lines} lines",
                    at(backend),
                    max_bytes / 1024
                )
            }
            GatewayError::InvalidResponse(backend, reason) => {
                write!(f, "{} sent an invalid HTTP response: {reason}", at(backend))
            }
            GatewayError::UnexpectedUpgrade(backend) => {
                write!(f, "{} switched protocols without an upgrade request", at(backend))
            }
            GatewayError::Timeout(backend, limit) => {
                write!(f, "{} timed out after {} seconds", at(backend), limit.as_secs())
            }
            GatewayError::RouteTimeout(limit) => {
                write!(
                    f,
                    "{service} did not respond within the route's timeout of {} seconds",
                    limit.as_secs()
                )
            }
            GatewayError::NotStarted(error, reason) => {
                write!(f, "{}, and {reason}", ErrorText { error, service })
            }
            GatewayError::LimitReached(LimitReached::Address) => {
                f.write_str("too many concurrent requests from one address")
            }
            GatewayError::LimitReached(LimitReached::Service) => {
                write!(f, "{service} has too many concurrent requests")
            }
            GatewayError::LimitReached(LimitReached::Router) => {
                f.write_str("the router has too many concurrent requests")
            }
        }
    }
}

/// `job host1-… at 10.0.0.3:8080`.
fn at(backend: &Backend) -> String {
    match backend.identity.job.as_str() {
        "" => format!("the job at {}", backend.identity.addr),
        job => format!("job {job} at {}", backend.identity.addr),
    }
}
