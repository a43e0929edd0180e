//! Errors of requests, and what clients get to see of them.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use kit_http::ApiError;
use kit_pg::PgError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a request failed.
#[derive(Debug)]
pub enum Error {
    /// An object named by the path does not exist: 404 without a body, by which clients recognize it.
    NotFound,
    /// An error with code and message.
    Api(ApiError),
}

impl Error {
    /// An internal error, with its causes in the log.
    pub(crate) fn internal(error: &dyn std::error::Error) -> Self {
        Self::Api(ApiError::internal(error))
    }

    /// The request as a whole is invalid.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Api(ApiError::validation_plain(message))
    }

    /// One field is invalid.
    pub(crate) fn field(field: &str, what: impl std::fmt::Display) -> Self {
        Self::Api(ApiError::validation(field, what))
    }

    /// Replaces `NotFound`, for objects that the request body refers to.
    pub(crate) fn if_not_found(self, replacement: Self) -> Self {
        if matches!(self, Self::NotFound) { replacement } else { self }
    }

    /// Puts what was attempted before the message.
    pub(crate) fn within(self, context: &str) -> Self {
        match self {
            Self::NotFound => self,
            Self::Api(mut error) => {
                error.message = format!("{context}: {}", error.message);
                Self::Api(error)
            }
        }
    }

    /// The message without its code. The causes are in the log.
    pub fn message(&self) -> &str {
        match self {
            Self::NotFound => "object not found",
            Self::Api(error) => &error.message,
        }
    }
}

/// Turns `NotFound` into `None`.
pub(crate) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::NotFound) => Ok(None),
        found => found.map(Some),
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND.into_response(),
            Self::Api(error) => error.into_response(),
        }
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        PgError::from(error).into()
    }
}

impl From<PgError> for Error {
    fn from(error: PgError) -> Self {
        Self::Api(match &error {
            PgError::Unavailable(_) | PgError::Timeout { .. } | PgError::Conflict(_) => {
                tracing::warn!(error = %kit_diagnostics::with_causes(&error), "database not available");
                ApiError::service_unavailable("the database is not available, try again")
            }
            PgError::Unique { constraint } => ApiError::object_exists(taken(constraint)),
            PgError::ForeignKey { constraint } => ApiError::validation_plain(missing(constraint)),
            PgError::Check { message, .. } | PgError::Data { message } => {
                ApiError::validation_plain(format!("cannot store a value: {message}"))
            }
            PgError::Query(_) => ApiError::internal(&error),
        })
    }
}

/// The message for a violated unique constraint.
fn taken(constraint: &str) -> &'static str {
    match constraint {
        "providers_name" => "a provider with this name already exists",
        "providers_url" => "a provider with this url already exists",
        "resources_external" => "a resource with this external id already exists",
        "app_resources_pkey" => "the app already uses the resource",
        "volumes_name" => "the app already has a shared volume with this name",
        "release_artifacts_pkey" => "the release lists an artifact twice",
        _ => "an object with this id already exists",
    }
}

/// The message for a violated foreign key.
fn missing(constraint: &str) -> &'static str {
    match constraint.split_once("_").map(|(_, column)| column) {
        Some("app_id_fkey" | "resources_app_id_fkey") => "the app does not exist",
        Some("release_id_fkey" | "artifacts_release_id_fkey") => "the release does not exist",
        Some("artifacts_artifact_id_fkey") => "an artifact does not exist",
        _ => "a referenced object does not exist",
    }
}
