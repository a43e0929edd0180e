//! Structured logs of all programs: one line per event on standard error, with fields as
//! `key=value`.
//!
//! The level comes from `FLYNN_LOG` (as in `FLYNN_LOG=info,host=debug`), `info` when it is unset.
//! Log fields must not contain secrets.

use tracing_subscriber::EnvFilter;

/// Starts logging for this process. Later calls have no effect, so that every test can call it.
pub fn start_logging() {
    let filter = EnvFilter::try_from_env("FLYNN_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_target(true)
        .finish();
    // This only fails if logging was started already.
    drop(tracing::subscriber::set_global_default(subscriber));
}
