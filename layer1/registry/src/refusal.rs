//! What a request is refused with, in the form of the distribution specification: clients print the message.

use axum::response::{IntoResponse, Response};
use http::header::{HeaderValue, WWW_AUTHENTICATE};
use http::{HeaderName, StatusCode};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use serde_json::json;

use crate::layer::MakeError;
use crate::store::FetchError;
use crate::uploads::UploadError;

/// What old clients look for in every answer.
pub(crate) const API_VERSION: (HeaderName, HeaderValue) = (
    HeaderName::from_static("docker-distribution-api-version"),
    HeaderValue::from_static("registry/2.0"),
);

/// The specification's codes, as far as they are used here.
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
pub(crate) struct Refusal {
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

    /// Clients show messages of 4xx answers only.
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

impl Refusal {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The same, about a part of what was sent, if it is the client's to mend.
    pub(crate) fn about(mut self, part: &str) -> Self {
        if self.code == Code::ManifestInvalid {
            self.message = format!("{part}: {}", self.message);
        }
        self
    }

    /// For what the client can do nothing about; the log has the reason.
    pub(crate) fn internal(doing: &str, error: &dyn std::error::Error) -> Self {
        tracing::error!(error = %with_causes(error), "failed when {doing}");
        Self::new(Code::Unknown, "something went wrong: see flynn -a registry log")
    }
}

impl IntoResponse for Refusal {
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

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        tracing::warn!(error = %with_causes(&error), "the blob store or the controller does not answer as it should");
        Self::new(Code::Unavailable, "the platform does not answer now: try again in a moment")
    }
}

impl From<MakeError> for Refusal {
    fn from(error: MakeError) -> Self {
        match error {
            MakeError::Archive(error) if error.is_about_the_archive() => {
                Self::new(Code::ManifestInvalid, error.to_string())
            }
            MakeError::Store(error) => error.into(),
            MakeError::Archive(_) | MakeError::Task(_) => {
                Self::internal("a layer was converted", &error)
            }
        }
    }
}

impl From<FetchError> for Refusal {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Store(error) => error.into(),
            FetchError::Disk(_) => Self::internal("a blob was fetched", &error),
        }
    }
}

impl From<UploadError> for Refusal {
    fn from(error: UploadError) -> Self {
        let code = match &error {
            UploadError::Unknown => Code::BlobUploadUnknown,
            UploadError::TooMany | UploadError::Busy => Code::TooManyRequests,
            UploadError::Offset(_) => Code::RangeInvalid,
            UploadError::TooLarge(_) => Code::SizeInvalid,
            UploadError::Broken(_) => Code::BlobUploadInvalid,
            UploadError::Digest(_) => Code::DigestInvalid,
            UploadError::Disk(_) => return Self::internal("a blob was written", &error),
        };
        Self::new(code, error.to_string())
    }
}
