//! Database errors, grouped by what the caller can do.

use std::time::Instant;

use deadpool_postgres::PoolError;
use parking_lot::Mutex;
use tokio_postgres::error::SqlState;

/// When a server last reported that it is unavailable. An error does not identify its connection or its pool.
static LAST_UNAVAILABLE: Mutex<Option<Instant>> = Mutex::new(None);

pub(crate) fn was_unavailable_since(time: Instant) -> bool {
    LAST_UNAVAILABLE.lock().is_some_and(|last| last >= time)
}

fn unavailable(error: tokio_postgres::Error) -> PgError {
    *LAST_UNAVAILABLE.lock() = Some(Instant::now());
    PgError::Unavailable(Some(error))
}

/// An error of a query or a connection.
#[derive(Debug, thiserror::Error)]
pub enum PgError {
    /// The database cannot be reached or cannot accept writes now. The query can be repeated later.
    #[error("the database is not available")]
    Unavailable(#[source] Option<tokio_postgres::Error>),
    /// A time limit was reached. The database may be overloaded.
    #[error("timed out waiting for {what}")]
    Timeout {
        /// What did not arrive in time.
        what: &'static str,
    },
    /// The row violates a unique constraint or index.
    #[error("unique constraint {constraint} is violated")]
    Unique { constraint: String },
    /// A referenced row does not exist, or the row to delete is still referenced.
    #[error("foreign key {constraint} is violated")]
    ForeignKey { constraint: String },
    /// The row violates a check, a not-null constraint or another rule of the schema.
    #[error("constraint {constraint} is violated: {message}")]
    Check {
        /// The constraint's name, or an empty text.
        constraint: String,
        message: String,
    },
    /// The transaction conflicts with another one. It can be repeated as a whole.
    #[error("the transaction conflicted with another one")]
    Conflict(#[source] tokio_postgres::Error),
    /// A value cannot be stored, for example because it is out of range.
    #[error("a value cannot be stored: {message}")]
    Data { message: String },
    /// Any other error, which is a bug in Flynn.
    #[error("the database refused a query")]
    Query(#[source] tokio_postgres::Error),
}

impl PgError {
    /// Whether the same work may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::Timeout { .. } | Self::Conflict(_) => true,
            Self::Unique { .. }
            | Self::ForeignKey { .. }
            | Self::Check { .. }
            | Self::Data { .. }
            | Self::Query(_) => false,
        }
    }

    /// The violated constraint, if there is one.
    pub fn constraint(&self) -> Option<&str> {
        match self {
            Self::Unique { constraint }
            | Self::ForeignKey { constraint }
            | Self::Check { constraint, .. } => Some(constraint),
            Self::Unavailable(_)
            | Self::Timeout { .. }
            | Self::Conflict(_)
            | Self::Data { .. }
            | Self::Query(_) => None,
        }
    }
}

impl From<tokio_postgres::Error> for PgError {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(refusal) = error.as_db_error() else { return without_code(error) };
        let constraint = refusal.constraint().unwrap_or_default().to_owned();
        let message = refusal.message().to_owned();
        let code = refusal.code();
        // The first two characters of a SQLSTATE are its class.
        match code.code().get(..2).unwrap_or_default() {
            _ if *code == SqlState::UNIQUE_VIOLATION => Self::Unique { constraint },
            _ if *code == SqlState::FOREIGN_KEY_VIOLATION => Self::ForeignKey { constraint },
            "23" | "P0" => Self::Check { constraint, message },
            "22" => Self::Data { message },
            "40" => Self::Conflict(error),
            _ if *code == SqlState::QUERY_CANCELED || *code == SqlState::LOCK_NOT_AVAILABLE => {
                Self::Timeout { what: "a statement to finish" }
            }
            // Connection errors, missing resources, a shutdown, a wrong password, a missing
            // database, or a primary that became a standby.
            "08" | "53" | "57" | "28" | "3D" => unavailable(error),
            _ if *code == SqlState::READ_ONLY_SQL_TRANSACTION => unavailable(error),
            _ if *code == SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT => unavailable(error),
            _ => Self::Query(error),
        }
    }
}

/// Errors that do not come from the server: a failed connection or wrong types.
fn without_code(error: tokio_postgres::Error) -> PgError {
    use std::error::Error as _;
    let is_io = error.source().is_some_and(|cause| cause.is::<std::io::Error>());
    let is_lost = error.is_closed() || is_io || error.to_string().starts_with("error connecting");
    if is_lost { PgError::Unavailable(Some(error)) } else { PgError::Query(error) }
}

impl From<PoolError> for PgError {
    fn from(error: PoolError) -> Self {
        match error {
            // All other errors mean that there is no connection.
            PoolError::Backend(error) => Self::Unavailable(Some(error)),
            PoolError::Timeout(_) => Self::Timeout { what: "a database connection" },
            PoolError::Closed | PoolError::NoRuntimeSpecified | PoolError::PostCreateHook(_) => {
                Self::Unavailable(None)
            }
        }
    }
}
