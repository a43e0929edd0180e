//! Error responses in the format of the OCI distribution specification. Clients print the message.

use axum::response::{IntoResponse, Response};
use http::header::{HeaderValue, WWW_AUTHENTICATE};
use http::{HeaderName, StatusCode};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use serde_json::json;

use crate::layer::MakeError;
use crate::store::FetchError;
use crate::uploads::UploadError;

/// Older Docker clients expect this header in every response.
pub(crate) const API_VERSION: (HeaderName, HeaderValue) = (
    HeaderName::from_static("docker-distribution-api-version"),
    HeaderValue::from_static("registry/2.0"),
);

/// The error codes that this registry uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BlobUnknown,
    BlobUploadInvalid,
    BlobUploadUnknown,
    Denied,
    DigestInvalid,
    ManifestBlobUnknown,
    ManifestInvalid,
    ManifestUnknown,
    NameInvalid,
    NameUnknown,
    RangeInvalid,
    SizeInvalid,
    TooManyRequests,
    Unauthorized,
    Unavailable,
    Unknown,
    Unsupported,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Code {
    fn as_str(self) -> &'static str {
        match self {
            Self::BlobUnknown => "BLOB_UNKNOWN",
            Self::BlobUploadInvalid | Self::RangeInvalid => "BLOB_UPLOAD_INVALID",
            Self::BlobUploadUnknown => "BLOB_UPLOAD_UNKNOWN",
            Self::Denied => "DENIED",
            Self::DigestInvalid => "DIGEST_INVALID",
            Self::ManifestBlobUnknown => "MANIFEST_BLOB_UNKNOWN",
            Self::ManifestInvalid => "MANIFEST_INVALID",
            Self::ManifestUnknown => "MANIFEST_UNKNOWN",
            Self::NameInvalid => "NAME_INVALID",
            Self::NameUnknown => "NAME_UNKNOWN",
            Self::SizeInvalid => "SIZE_INVALID",
            Self::TooManyRequests => "TOOMANYREQUESTS",
            Self::Unauthorized => "UNAUTHORIZED",
            Self::Unavailable => "UNAVAILABLE",
            Self::Unknown => "UNKNOWN",
            Self::Unsupported => "UNSUPPORTED",
        }
    }

    /// Clients show the message only for 4xx responses.
    fn status(self) -> StatusCode {
        match self {
            Self::BlobUnknown
            | Self::BlobUploadUnknown
            | Self::ManifestUnknown
            | Self::NameUnknown => StatusCode::NOT_FOUND,
            Self::BlobUploadInvalid
            | Self::DigestInvalid
            | Self::ManifestBlobUnknown
            | Self::ManifestInvalid
            | Self::NameInvalid => StatusCode::BAD_REQUEST,
            Self::Denied => StatusCode::FORBIDDEN,
            Self::RangeInvalid => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::SizeInvalid => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unsupported => StatusCode::METHOD_NOT_ALLOWED,
        }
    }
}

impl Error {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Prefixes the message of a validation error with the part of the image that it concerns.
    pub(crate) fn about(mut self, part: &str) -> Self {
        if self.code == Code::ManifestInvalid {
            self.message = format!("{part}: {}", self.message);
        }
        self
    }

    /// Logs an internal error and hides its details from the client.
    pub(crate) fn internal(action: &str, error: &dyn std::error::Error) -> Self {
        tracing::error!(error = %with_causes(error), "cannot {action}");
        Self::new(Code::Unknown, "internal error: see `flynn -a registry log`")
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let error = json!({ "code": self.code.as_str(), "message": self.message });
        let body = axum::Json(json!({ "errors": [error] }));
        let mut response = (self.code.status(), [API_VERSION], body).into_response();
        if self.code == Code::Unauthorized {
            let basic = HeaderValue::from_static("Basic realm=\"Flynn\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, basic);
        }
        response
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        tracing::warn!(error = %with_causes(&error), "request to the blob store or the controller failed");
        Self::new(Code::Unavailable, "the platform is temporarily unavailable: try again")
    }
}

impl From<MakeError> for Error {
    fn from(error: MakeError) -> Self {
        match error {
            MakeError::Archive(error) if error.is_client_error() => {
                Self::new(Code::ManifestInvalid, error.to_string())
            }
            MakeError::Store(error) => error.into(),
            MakeError::Archive(_) | MakeError::Task(_) => Self::internal("convert a layer", &error),
        }
    }
}

impl From<FetchError> for Error {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Store(error) => error.into(),
            FetchError::Disk(_) => Self::internal("download a blob", &error),
        }
    }
}

impl From<UploadError> for Error {
    fn from(error: UploadError) -> Self {
        let code = match &error {
            UploadError::Unknown => Code::BlobUploadUnknown,
            UploadError::TooMany | UploadError::Busy => Code::TooManyRequests,
            UploadError::Offset(_) => Code::RangeInvalid,
            UploadError::TooLarge(_) => Code::SizeInvalid,
            UploadError::Broken(_) => Code::BlobUploadInvalid,
            UploadError::Digest { .. } => Code::DigestInvalid,
            UploadError::Disk(_) => return Self::internal("write a blob", &error),
        };
        Self::new(code, error.to_string())
    }
}
