//! Errors of commands, and how they are printed:
//!
//! ```text
//! error: what failed: cause
//! hint: next step
//! ```
//!
//! If stderr is not a terminal, messages that the original client defines keep their own form, because scripts match them.

pub(crate) mod requests;

use kit_diagnostics::with_causes;
use kit_http::{ClientError, ErrorCode};

use crate::connection;
use crate::context::Context;
use crate::git::GitError;
use crate::rc::RcError;
use crate::target::TargetError;

/// The original client's message for a 404 response without details.
pub(crate) const NOT_FOUND: &str = "controller: resource not found";

/// Why a command failed. `Display` omits the `error:` prefix.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Message(String),
    /// A message that the original client defines.
    #[error("{0}")]
    Verbatim(String),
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

    /// A message that a pipe gets without a prefix.
    pub(crate) fn verbatim(message: impl Into<String>) -> Self {
        Self::Verbatim(message.into())
    }

    /// The cluster's version is too old for a feature.
    pub(crate) fn unsupported(feature: &str) -> Self {
        Self::msg(format!("this cluster's version does not support {feature}"))
            .hint("update the cluster with `flynn-host update`")
    }

    /// The error of a request whose endpoint came with `feature`. A missing endpoint has no API error.
    pub(crate) fn requiring(feature: &str, error: ClientError) -> Self {
        match error.api() {
            None if error.is_not_found() => Self::unsupported(feature),
            _ if error.missing_kind().is_some() || is_unauthorized(&error) => error.into(),
            _ => Self::from(error).plain(),
        }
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

    /// Prints an API error as a sentence, without the code that the original client shows.
    pub(crate) fn plain(self) -> Self {
        match self.client_error().and_then(ClientError::api) {
            Some(error) => Self::msg(&error.message),
            None => self,
        }
    }

    /// Like [`plain`](Self::plain), but only for a request that the controller found invalid.
    pub(crate) fn plain_if_invalid(self) -> Self {
        let code = self.client_error().and_then(ClientError::api_code);
        if code == Some(ErrorCode::Validation) { self.plain() } else { self }
    }

    /// The field of the request that the controller found invalid.
    pub(crate) fn invalid_field(&self) -> Option<&str> {
        self.client_error()?.api()?.detail.as_ref()?.get("field")?.as_str()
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
        let Some(error) = self.client_error().and_then(ClientError::api) else { return false };
        // Controllers of 0d0a3d3 send only this text.
        let has_text =
            || error.message.starts_with("app \"") && error.message.ends_with("not found");
        error.missing_kind().map_or_else(has_text, |kind| kind == "app")
    }

    /// Whether the controller lacks an object of the app or the endpoint, rather than the app.
    pub(crate) fn is_missing_in_app(&self) -> bool {
        self.is_missing() && !self.is_about_the_app()
    }

    pub fn status(&self) -> u8 {
        if let Self::Status(status) | Self::Ended { status, .. } = self.without_hints() {
            return *status;
        }
        1
    }

    /// The complete text for a terminal, where all errors have the same prefix.
    fn terminal_message(&self) -> Option<String> {
        if matches!(self.without_hints(), Self::Status(_)) {
            return self.message();
        }
        let text = self.description();
        let code = self.client_error().and_then(ClientError::api_code);
        let own_prefix =
            code.map(|code| format!("{code}: ")).or(original_prefix(&text).map(str::to_owned));
        let rest = own_prefix.and_then(|prefix| text.strip_prefix(&prefix));
        Some(format!("error: {}", rest.unwrap_or(&text)))
    }

    /// The complete text for a pipe.
    pub fn message(&self) -> Option<String> {
        let prefix = match self.without_hints() {
            // Only its hints are new.
            Self::Status(_) => return Some(self.description().split_once('\n')?.1.to_owned()),
            Self::Verbatim(_) | Self::Target(_) | Self::Git(GitError::NotFound) => "",
            Self::Rc(error) if error.is_verbatim() => "",
            Self::Controller(error) if sentence(error).is_some() => "error: ",
            Self::Controller(ClientError::Api { .. } | ClientError::NotFound { .. }) => "",
            Self::Message(_)
            | Self::Usage(_)
            | Self::Hinted { .. }
            | Self::Ended { .. }
            | Self::Rc(_)
            | Self::Git(_)
            | Self::Controller(_)
            | Self::Io { .. } => "error: ",
        };
        Some(format!("{prefix}{}", self.description()))
    }

    /// The message with its causes and hints, without a prefix.
    pub(crate) fn description(&self) -> String {
        match self {
            Self::Controller(error) => describe(error),
            Self::Rc(_) | Self::Git(_) => with_causes(self),
            Self::Message(_)
            | Self::Verbatim(_)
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
        let is_terminal = self.environment.reports_to_terminal;
        let message = if is_terminal { error.terminal_message() } else { error.message() };
        message.map_or(Ok(()), |message| self.stderr(message))
    }

    /// A failed request as the cause in another message. Only a pipe gets its code.
    pub(crate) fn cause(&self, error: ClientError) -> Error {
        let error = Error::from(error);
        if self.environment.reports_to_terminal { error.plain() } else { error }
    }
}

/// How a message of the original client says that it is an error, as in `error creating app: …`.
fn original_prefix(text: &str) -> Option<&'static str> {
    let names_action = text.split(' ').nth(1).is_some_and(|word| word.ends_with("ing"));
    let mut prefixes = ["ERROR: ", "error: "].into_iter().chain(names_action.then_some("error "));
    prefixes.find(|prefix| text.starts_with(prefix))
}

/// The message of an error that names a missing object. Controllers of 0d0a3d3 send no kind.
fn missing_object(error: &ClientError) -> Option<&str> {
    let message = error.api()?.message.as_str();
    let is_old_form = error.is_not_found() && message.ends_with("not found");
    (error.missing_kind().is_some() || is_old_form).then_some(message)
}

/// The message of an error that is printed without its code.
fn sentence(error: &ClientError) -> Option<&str> {
    let denied =
        error.api().filter(|it| matches!(it.code, ErrorCode::Unauthorized | ErrorCode::Forbidden));
    denied.map(|error| error.message.as_str()).or_else(|| missing_object(error))
}

/// A rejected token gets a JSON error, a rejected key only the status.
pub(crate) fn is_unauthorized(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { status, .. } | ClientError::Status { status, .. } if status.as_u16() == 401)
}

fn describe(error: &ClientError) -> String {
    if matches!(error, ClientError::NotFound { .. }) {
        return NOT_FOUND.to_owned();
    }
    let text = sentence(error).map_or_else(|| with_causes(error), str::to_owned);
    // The controller's own message says how to log in.
    if is_unauthorized(error) && error.api().is_none() {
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
            return Self::from(error).plain();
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
