//! Why a request failed, in words for the visitor. `dispatch` decides where the message appears.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use controller_api::{ConsentRequired, Denial};
use http::header::RETRY_AFTER;
use http::{HeaderName, StatusCode};
use kit_http::ClientError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug)]
pub enum Error {
    /// There is no valid session.
    LoginRequired,
    /// The visitor's input is invalid. The message appears at the field if the form has it.
    Invalid {
        field: Option<String>,
        message: String,
    },
    Refused(String),
    /// The request exceeds a limit of size, time or concurrency, which the message names.
    Limit(StatusCode, String),
    NotFound,
    Controller(Arc<ClientError>),
    Internal,
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid { field: None, message: message.into() }
    }

    pub(crate) fn field(field: &str, message: impl Into<String>) -> Self {
        Self::Invalid { field: Some(field.to_owned()), message: message.into() }
    }

    /// For `map_err`: shows the controller's objection to a value at this field.
    pub(crate) fn at(field: &str) -> impl Fn(ClientError) -> Self {
        move |error| match error.api() {
            Some(api) if ConsentRequired::from_error(api).is_some() => error.into(),
            Some(api) if matches!(api.status().as_u16(), 400 | 404 | 409 | 412) => {
                Self::field(field, sentence(&api.message))
            }
            Some(_) | None => error.into(),
        }
    }

    pub fn field_name(&self) -> Option<&str> {
        match self {
            Self::Invalid { field, .. } => field.as_deref(),
            Self::Controller(error) => error.api()?.detail.as_ref()?.get("field")?.as_str(),
            Self::LoginRequired
            | Self::Refused(_)
            | Self::Limit(..)
            | Self::NotFound
            | Self::Internal => None,
        }
    }

    /// The consent that would allow the request.
    pub(crate) fn required_consent(&self) -> Option<ConsentRequired> {
        let Self::Controller(error) = self else { return None };
        ConsentRequired::from_error(error.api()?)
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::LoginRequired => StatusCode::UNAUTHORIZED,
            Self::Invalid { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Refused(_) => StatusCode::FORBIDDEN,
            Self::Limit(status, _) => *status,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Controller(error) => {
                error.api().map_or(StatusCode::SERVICE_UNAVAILABLE, kit_http::ApiError::status)
            }
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    pub(crate) fn retry_after(&self) -> Option<[(HeaderName, &'static str); 1]> {
        matches!(self, Self::Limit(StatusCode::TOO_MANY_REQUESTS, _))
            .then_some([(RETRY_AFTER, "1")])
    }

    pub(crate) fn title(&self) -> &'static str {
        match self.status().as_u16() {
            403 => "Not allowed",
            404 => "Not found",
            503 => "The controller is unavailable",
            500 => "Internal error",
            _ => "The request failed",
        }
    }

    pub(crate) fn message(&self) -> String {
        match self {
            Self::LoginRequired => "Your session has expired. Log in again.".to_owned(),
            Self::Invalid { message, .. } | Self::Refused(message) | Self::Limit(_, message) => message.clone(),
            Self::NotFound => "It does not exist, or you have no access to it.".to_owned(),
            Self::Controller(error) => match error.api() {
                Some(api) => sentence(&api.message),
                None if error.is_connect() => "The dashboard cannot connect to the controller.".to_owned(),
                None => "The controller did not respond properly. If you made a change, it may have been applied.".to_owned(),
            },
            Self::Internal => "The dashboard's log has the cause: flynn -a dashboard log".to_owned(),
        }
    }
}

/// Adds the final period that the API's messages omit. Their first word may be a name, so its case is kept.
pub(crate) fn sentence(message: &str) -> String {
    let ends_in_word = message.ends_with(char::is_alphabetic) && !message.contains(['\n', ':']);
    format!("{message}{}", if ends_in_word { "." } else { "" })
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match Denial::from_error(&error) {
            Some(Denial::Unauthorized) => Self::LoginRequired,
            Some(Denial::Forbidden(message)) => Self::Refused(sentence(&message)),
            Some(Denial::NotFound) if error.api().is_none() => Self::NotFound,
            Some(Denial::NotFound) | None => {
                if error.api().is_none() {
                    let error = kit_diagnostics::with_causes(&error);
                    tracing::warn!(%error, "request to the controller failed");
                }
                Self::Controller(Arc::new(error))
            }
        }
    }
}

impl From<askama::Error> for Error {
    fn from(error: askama::Error) -> Self {
        tracing::error!(%error, "cannot render a page");
        Self::Internal
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.status(), self.retry_after(), axum::Extension(self.clone()), self.message())
            .into_response()
    }
}
