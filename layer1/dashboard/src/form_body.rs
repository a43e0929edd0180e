//! Receives a form within its limits of size and time.

use axum::body::{Body, HttpBody as _};
use futures_util::StreamExt as _;
use http::StatusCode;

use crate::Site;
use crate::action::Fields;
use crate::admission::Admitted;
use crate::error::{Error, Result};

const ANONYMOUS_KIB: usize = 16;
const DEFAULT_KIB: usize = 64;
/// How many times longer than a small form a large one may take.
const LARGE_TIMEOUT_FACTOR: u32 = 6;

/// The size limit of a user's form. Encoding can triple the size of a value.
fn limit_kib(path: &str) -> usize {
    match path.split('/').skip(1).take(6).collect::<Vec<_>>()[..] {
        ["apps", _, "environment", _] | ["apps", _, "files"] | ["apps", _, "files", _, "save"] => {
            1024
        }
        ["apps", _, "preview-variables"] => 512,
        ["apps", _, "domains", _, "certificate"] => 256,
        ["new", "compose"] | ["new", "compose", "git"] | ["projects", _, "update"] => 512,
        _ => DEFAULT_KIB,
    }
}

fn too_large(kib: usize, advice: &str) -> Error {
    let message = format!("The form exceeds the limit of {kib} KiB. {advice}");
    Error::Limit(StatusCode::PAYLOAD_TOO_LARGE, message)
}

/// Decodes the fields of an upload, which arrive in a header.
pub(crate) fn from_header(encoded: &[u8]) -> Result<Fields> {
    match encoded.len() > ANONYMOUS_KIB << 10 {
        true => Err(too_large(ANONYMOUS_KIB, "Shorten its input.")),
        false => Fields::decode(encoded),
    }
}

/// A large form counts with its limit, whatever its size: the page that follows it may be much larger.
pub(crate) async fn read(
    site: &Site,
    admitted: &mut Admitted,
    path: &str,
    body: Body,
) -> Result<Fields> {
    let (kib, refusal) = match &admitted.who {
        Ok(_) => (limit_kib(path), too_large(limit_kib(path), "Shorten its input.")),
        Err(Error::LoginRequired) => {
            (ANONYMOUS_KIB, too_large(ANONYMOUS_KIB, "Log in to send a larger one."))
        }
        Err(error) => (ANONYMOUS_KIB, error.clone()),
    };
    if body.size_hint().lower() > (kib << 10) as u64 {
        return Err(refusal);
    }
    let mut timeout = site.config.form_timeout;
    if let Ok(who) = &admitted.who
        && kib > DEFAULT_KIB
    {
        admitted.shares.push(site.pools.large_form_kib.take(who, kib)?);
        timeout *= LARGE_TIMEOUT_FACTOR;
    }
    let read = async {
        let (mut chunks, mut form) = (body.into_data_stream(), Vec::new());
        while let Some(chunk) = chunks.next().await {
            let chunk =
                chunk.map_err(|_| Error::invalid("The form is incomplete. Send it again."))?;
            if form.len() + chunk.len() > kib << 10 {
                return Err(refusal);
            }
            form.extend_from_slice(&chunk);
        }
        Fields::decode(&form)
    };
    tokio::time::timeout(timeout, read).await.map_err(|_| {
        let seconds = timeout.as_secs();
        let message = format!("The form did not arrive within {seconds} s. Send it again.");
        Error::Limit(StatusCode::REQUEST_TIMEOUT, message)
    })?
}
