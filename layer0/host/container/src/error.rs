//! Errors of setting up a job: the step that failed and the reason.

use std::io;

/// A step of setting up a job that failed.
#[derive(Debug, thiserror::Error)]
#[error("{step}")]
pub(crate) struct SetupError {
    step: String,
    source: io::Error,
}

impl SetupError {
    pub(crate) fn new(step: impl Into<String>, source: io::Error) -> Self {
        Self { step: step.into(), source }
    }

    /// A failed step with the reason in words.
    pub(crate) fn because(step: impl Into<String>, reason: &str) -> Self {
        Self::new(step, io::Error::new(io::ErrorKind::InvalidInput, reason))
    }

    /// Step and reason in one line, as users see them.
    pub(crate) fn report(&self) -> String {
        format!("{}: {}", self.step, plain_error(&self.source))
    }

    /// Whether the step failed because a file already exists.
    pub(crate) fn is_conflict(&self) -> bool {
        self.source.kind() == io::ErrorKind::AlreadyExists
    }

    pub(crate) fn into_io(self) -> io::Error {
        self.source
    }
}

/// The kernel's message in lower case, without the error number that Rust adds.
pub(crate) fn plain_error(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}

/// Adds the name of the step to an error.
pub(crate) trait Step<T> {
    fn step(self, name: &str) -> Result<T, SetupError>;
    fn step_with(self, name: impl FnOnce() -> String) -> Result<T, SetupError>;
}

impl<T, E: Into<io::Error>> Step<T> for Result<T, E> {
    fn step(self, name: &str) -> Result<T, SetupError> {
        self.map_err(|error| SetupError::new(name, error.into()))
    }

    fn step_with(self, name: impl FnOnce() -> String) -> Result<T, SetupError> {
        self.map_err(|error| SetupError::new(name(), error.into()))
    }
}
