//! How a command ends badly: what is said on stderr, and the exit status.

use kit_diagnostics::with_causes;
use kit_http::ClientError;

use crate::git::GitError;
use crate::rc::RcError;
use crate::target::TargetError;

/// Why a command did not succeed. `Display` is the whole message, without prefix.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The whole message, as scripts may know it.
    #[error("{0}")]
    Message(String),
    /// Everything was said; only the status is left.
    #[error("exit status {0}")]
    Status(u8),
    /// A message and a status of its own.
    #[error("{message}")]
    Ended { message: String, status: u8 },
    #[error(transparent)]
    Rc(#[from] RcError),
    /// No app, or several.
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Git(#[from] GitError),
    /// The controller refused, or could not be reached.
    #[error(transparent)]
    Controller(#[from] ClientError),
    /// A file or stream of the person.
    #[error("{what}: {source}")]
    Io { what: String, source: std::io::Error },
}

impl Error {
    /// The whole message, as scripts may know it.
    pub(crate) fn msg(message: impl Into<String>) -> Self {
        Self::Message(message.into())
    }

    /// A message, and a status that tells more than that something failed.
    pub(crate) fn ended(status: u8, message: impl Into<String>) -> Self {
        Self::Ended { message: message.into(), status }
    }

    /// For `map_err`: what was looked at, and the error with its causes.
    pub(crate) fn about<E: std::error::Error>(
        what: impl std::fmt::Display,
    ) -> impl FnOnce(E) -> Self {
        move |error| Self::Message(format!("{what}: {}", with_causes(&error)))
    }

    /// For `map_err` on a file or stream.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }

    /// Whether the controller says that something is not there.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Controller(error) if crate::connection::is_missing(error))
    }

    /// Whether what was asked for clashes with what there is.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Controller(error) if error.is_conflict())
    }

    /// Whether it is the app that is not there, and not something of it. Older controllers do not say.
    pub(crate) fn is_about_the_app(&self) -> bool {
        let Self::Controller(error) = self else { return false };
        let says_so = |text: &str| text.starts_with("app \"") && text.ends_with("not found");
        error.api().is_some_and(|error| says_so(&error.message))
    }

    pub(crate) fn status(&self) -> u8 {
        match self {
            Self::Status(status) | Self::Ended { status, .. } => *status,
            Self::Message(_)
            | Self::Rc(_)
            | Self::Target(_)
            | Self::Git(_)
            | Self::Controller(_)
            | Self::Io { .. } => 1,
        }
    }

    /// What goes to stderr, with the causes a message leaves out.
    pub(crate) fn message(&self) -> Option<String> {
        match self {
            Self::Status(_) => None,
            // Its text holds its cause already.
            Self::Io { .. } | Self::Message(_) | Self::Ended { .. } => Some(self.to_string()),
            Self::Controller(error) if error.is_not_found() => Some(match error.api() {
                Some(error) if error.message.ends_with("not found") => error.message.clone(),
                Some(error) => error.to_string(),
                None => "controller: resource not found".to_owned(),
            }),
            Self::Controller(error) if is_outage(error) => {
                Some(format!("{}\nThe controller may be restarting: try again", with_causes(self)))
            }
            Self::Rc(_) | Self::Target(_) | Self::Git(_) | Self::Controller(_) => {
                Some(with_causes(self))
            }
        }
    }
}

/// Whether the router found no controller, or lost it during the request.
fn is_outage(error: &ClientError) -> bool {
    matches!(error, ClientError::Status { status, .. } if matches!(status.as_u16(), 502 | 503))
}

impl From<kit_storage::StorageError> for Error {
    fn from(error: kit_storage::StorageError) -> Self {
        Self::Message(with_causes(&error))
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
