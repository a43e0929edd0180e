//! Keeps a load from filling a server that has other databases.
//!
//! A server makes every growing database read-only when only its reserve is left. The usable space ends above that
//! reserve, so a load is refused or stopped before it affects the others.

use std::time::Duration;

use appliance_api::driver::DiskSpace;
use appliance_api::transfer::REASON_NO_SPACE;
use kit_http::Client;

use crate::{ApiError, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The usable bytes of the server at this address. `None` if its driver is unavailable or does not report them.
pub async fn query_driver(host: &str, port: u16) -> Option<u64> {
    query(host, port).await.map(|space| space.usable)
}

/// The bytes that the server at this address lacks to lift its restrictions, or 0 if that is unknown.
pub async fn query_missing(host: &str, port: u16) -> u64 {
    let space = tokio::time::timeout(TIMEOUT, query(host, port)).await;
    space.ok().flatten().map_or(0, |space| space.missing)
}

async fn query(host: &str, port: u16) -> Option<DiskSpace> {
    let driver = Client::new(&format!("http://{host}:{}", port.checked_add(1)?)).ok()?;
    driver.without_redirects().get_json("/space").await.ok()
}

/// The space that has to be freed, in words. 0 means that the amount is unknown.
pub fn describe_missing(bytes: u64) -> String {
    match bytes {
        0 => "enough space".to_owned(),
        bytes => format!("another {}MB", bytes.div_ceil(1 << 20)),
    }
}

/// What makes a database writable again, for its problem. `delete` says how its engine deletes data.
pub fn next_steps(missing: u64, provider: &str, delete: &str) -> String {
    let amount = describe_missing(missing);
    format!(
        "Writes resume when {amount} is free: enlarge a team's server with `flynn resource resize SERVER --disk SIZE`, \
         purge a copy that `flynn resource removed {provider}` lists, or {delete}"
    )
}

/// Fails unless a database of `bytes` fits. With 0 for an unknown size, it fails only if no space is usable.
pub async fn check(usable: impl Future<Output = Option<u64>>, bytes: u64) -> Result<()> {
    // The server's log grows too.
    let needed = bytes.saturating_add(bytes / 10);
    match tokio::time::timeout(TIMEOUT, usable).await.ok().flatten() {
        Some(0) => Err(error("only its reserve is left")),
        Some(usable) if usable < needed => {
            let needed = needed.div_ceil(1 << 20);
            Err(error(&format!(
                "the data needs about {needed}MB, and {}MB is usable",
                usable >> 20
            )))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns when no space is usable any more. The caller must then stop its load and delete the data.
pub async fn wait_until_exhausted<F: Future<Output = Option<u64>>>(
    usable: impl Fn() -> F,
) -> ApiError {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if check(usable(), 0).await.is_err() {
            return exhausted();
        }
    }
}

/// The error of a load that ran out of space.
pub fn exhausted() -> ApiError {
    error("the load was stopped, because the data does not fit beside the existing databases")
}

fn error(cause: &str) -> ApiError {
    let message = format!(
        "not enough free disk space on the database server: {cause}. Free some space, or enlarge a team's server \
         with `flynn resource resize SERVER --disk SIZE`"
    );
    ApiError::conflict(message).with_reason(REASON_NO_SPACE)
}
