//! Errors of commands, and how they are printed:
//!
//! ```text
//! error: what failed: cause
//! hint: next step
//! ```

pub(crate) mod requests;

use kit_diagnostics::with_causes;
use kit_http::ClientError;

use crate::connection;
use crate::context::Context;
use crate::git::GitError;
use crate::rc::RcError;
use crate::target::TargetError;

/// Why a command failed. `Display` omits the `error:` prefix.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Message(String),
    /// A deployment has failed or was canceled, for this reason.
    #[error("{0}")]
    Deployment(String),
    /// The arguments are invalid; the usage has been printed.
    #[error("{0}")]
    Usage(String),
    #[error("{}\nhint: {hint}", .error.description())]
    Hinted { error: Box<Error>, hint: String },
    /// The failure has been reported already.
    #[error("exit status {0}")]
    Status(u8),
    #[error("{message}")]
    Ended { message: String, status: u8 },
    #[error(transparent)]
    Rc(#[from] RcError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Git(#[from] GitError),
    /// The controller rejected a request or is unreachable.
    #[error(transparent)]
    Controller(#[from] ClientError),
    #[error("{what}: {source}")]
    Io { what: String, source: std::io::Error },
}

impl Error {
    pub(crate) fn msg(message: impl Into<String>) -> Self {
        Self::Message(message.into())
    }

    /// Adds a line with the next step for the user.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self::Hinted { error: Box::new(self), hint: hint.into() }
    }

    /// For `map_err`: puts `what` failed before the error and its causes.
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

    /// Whether the controller did not find an object.
    pub(crate) fn is_missing(&self) -> bool {
        self.client_error().is_some_and(connection::is_missing)
    }

    /// Whether the controller rejected the key or token.
    pub(crate) fn is_unauthorized(&self) -> bool {
        self.client_error().is_some_and(is_unauthorized)
    }

    /// Whether no connection was established, for example because the certificate is not trusted.
    pub(crate) fn is_connect(&self) -> bool {
        self.client_error().is_some_and(ClientError::is_connect)
    }

    /// Whether the missing object is the app itself rather than, say, its release.
    pub(crate) fn is_about_the_app(&self) -> bool {
        self.client_error().and_then(ClientError::missing_kind) == Some("app")
    }

    /// Whether the controller lacks an object of the app, rather than the app.
    pub(crate) fn is_missing_in_app(&self) -> bool {
        self.is_missing() && !self.is_about_the_app()
    }

    pub fn status(&self) -> u8 {
        if let Self::Status(status) | Self::Ended { status, .. } = self.without_hints() {
            return *status;
        }
        1
    }

    /// The complete text for stderr, unless the failure has been reported already.
    pub fn message(&self) -> Option<String> {
        let text = self.description();
        if matches!(self.without_hints(), Self::Status(_)) {
            // Only its hints are new.
            return text.split_once('\n').map(|(_, hints)| hints.to_owned());
        }
        Some(format!("error: {text}"))
    }

    /// The message with its causes and hints, without a prefix.
    pub(crate) fn description(&self) -> String {
        match self {
            Self::Controller(error) => describe(error),
            Self::Rc(_) | Self::Git(_) => with_causes(self),
            Self::Message(_)
            | Self::Deployment(_)
            | Self::Usage(_)
            | Self::Hinted { .. }
            | Self::Status(_)
            | Self::Ended { .. }
            | Self::Target(_)
            | Self::Io { .. } => self.to_string(),
        }
    }

    fn without_hints(&self) -> &Self {
        if let Self::Hinted { error, .. } = self { error.without_hints() } else { self }
    }

    fn client_error(&self) -> Option<&ClientError> {
        if let Self::Controller(error) = self.without_hints() { Some(error) } else { None }
    }
}

impl Context<'_> {
    /// Prints an error on stderr, unless it has been reported already.
    pub(crate) fn print_error(&mut self, error: &Error) -> Result<()> {
        error.message().map_or(Ok(()), |message| self.stderr(message))
    }
}

/// A rejected token gets a JSON error, a rejected key only the status.
pub(crate) fn is_unauthorized(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { status, .. } | ClientError::Status { status, .. } if status.as_u16() == 401)
}

fn describe(error: &ClientError) -> String {
    // The code of an API error is for programs, and the controller's own message says how to log in.
    if let Some(error) = error.api() {
        return error.message.clone();
    }
    let text = with_causes(error);
    if is_unauthorized(error) {
        return format!(
            "{text}: you are not logged in, or the cluster key is wrong, retired or disabled\n\
             hint: run `flynn login`, or `flynn cluster add -f` with the current cluster key"
        );
    }
    // The router found no controller, or lost it during the request.
    if matches!(error, ClientError::Status { status, .. } if matches!(status.as_u16(), 502 | 503)) {
        return format!("{text}\nhint: the controller may be restarting: try again");
    }
    // The router needs as long as this client's timeout to notice that a controller's host is down.
    if matches!(error, ClientError::Timeout { .. } | ClientError::Transport { .. }) {
        return format!(
            "{text}\nhint: the request may have taken effect: check that, then try again"
        );
    }
    text
}

impl From<compose_client::Error> for Error {
    fn from(error: compose_client::Error) -> Self {
        if let compose_client::Error::Api(error) = error {
            return Self::from(error);
        }
        Self::Message(with_causes(&error))
    }
}

impl From<kit_storage::StorageError> for Error {
    fn from(error: kit_storage::StorageError) -> Self {
        Self::Message(with_causes(&error))
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
