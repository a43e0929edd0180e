//! Waits until a TCP port or URL responds as expected.

use std::time::Duration;

use kit_http::Request;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::{ActionError, Context};
use crate::steps::{WaitSpec, WaitTarget};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// A target whose values are resolved.
enum Target {
    Tcp(String),
    Http { url: String, host: Option<String>, status: u16 },
}

/// Retries until the target responds or the timeout expires.
pub(super) async fn wait(spec: &WaitSpec, context: &Context<'_>) -> Result<(), ActionError> {
    let target = resolve(&spec.target, context)?;
    let limit = context.options.wait_timeout;
    let deadline = Instant::now() + limit;
    loop {
        let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, probe(&target, context)).await;
        let attempt = attempt.unwrap_or_else(|_| Err("no response".to_owned()));
        let Err(last) = attempt else { return Ok(()) };
        if Instant::now() + POLL_INTERVAL >= deadline {
            let (Target::Tcp(what) | Target::Http { url: what, .. }) = target;
            return Err(ActionError::TimedOut { what, seconds: limit.as_secs(), last });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn resolve(target: &WaitTarget, context: &Context<'_>) -> Result<Target, ActionError> {
    match target {
        WaitTarget::Tcp(addr) => context.resolve(addr).map(Target::Tcp),
        WaitTarget::Http { url, host, status } => {
            let host = host.as_ref().map(|host| context.resolve(host)).transpose()?;
            Ok(Target::Http { url: context.resolve(url)?, host, status: *status })
        }
    }
}

/// Makes one attempt; the error describes the unexpected response.
async fn probe(target: &Target, context: &Context<'_>) -> Result<(), String> {
    match target {
        Target::Tcp(addr) => TcpStream::connect(addr).await.map(drop).map_err(|e| e.to_string()),
        Target::Http { url, host, status } => {
            let client = context.http(url).await.map_err(|error| error.to_string())?;
            let mut request = Request::get(url);
            if let Some(host) = host {
                let header = request.header(http::header::HOST, host);
                request = header.map_err(|error| error.to_string())?;
            }
            let response = client.send_raw(request).await.map_err(|error| error.to_string())?;
            let found = response.status().as_u16();
            if found == *status {
                Ok(())
            } else {
                Err(format!("status {found} instead of {status}"))
            }
        }
    }
}
