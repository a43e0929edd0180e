//! Reads a join token, and presents it to the host that issued it.

use std::io::{BufRead as _, Read as _};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use host_api::{JOIN_PATH, JoinRequest, JoinResponse, JoinToken};
use kit_http::{ClientError, ErrorCode};
use operator::hinted;

const NEW_TOKEN: &str = "create a token with `flynn-host join-token` on a host of the cluster";
/// The most that is read from a file or from standard input.
const MAX_TOKEN_BYTES: u64 = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The issuer admits one host at a time, and waits for members that are down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The token in the argument, in standard input if the argument is `-`, or in the file.
pub(super) fn read_token(
    argument: Option<&str>,
    file: Option<&Path>,
) -> anyhow::Result<Option<JoinToken>> {
    let mut text = String::new();
    match (argument, file) {
        (Some("-"), _) => {
            let read = std::io::stdin().lock().take(MAX_TOKEN_BYTES).read_line(&mut text);
            read.context("cannot read the token from standard input")?;
        }
        (Some(argument), _) => text += argument,
        (None, Some(file)) => {
            let opened = std::fs::File::open(file);
            let read = opened.and_then(|it| it.take(MAX_TOKEN_BYTES).read_to_string(&mut text));
            read.with_context(|| format!("cannot read {}", file.display()))?;
        }
        (None, None) => return Ok(None),
    }
    text.parse().map(Some).map_err(|error| match text.trim().starts_with("flynnjoin1_") {
        true => hinted("the join token is incomplete or altered", "copy the whole token"),
        false => hinted(error, NEW_TOKEN),
    })
}

pub(super) fn missing_token() -> anyhow::Error {
    hinted("a join token is required", NEW_TOKEN)
}

/// The address from which this machine reaches the issuer. Finding it sends no packet.
pub(super) fn own_address(token: &JoinToken) -> anyhow::Result<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect(token.addr).with_context(|| format!("no route to {}", token.addr.ip()))?;
    let IpAddr::V4(address) = socket.local_addr()?.ip() else { bail!("no IPv4 address") };
    Ok(address)
}

/// Sends the secret only after the server has proven that it has the token's certificate.
pub(super) async fn send(token: &JoinToken, request: &JoinRequest) -> anyhow::Result<JoinResponse> {
    let pin = token.pin.parse().map_err(|_| hinted(host_api::InvalidJoinToken, NEW_TOKEN))?;
    let client = kit_http::Client::builder(&format!("https://{}", token.addr))
        .tls(kit_tls::client_config_pinned(pin))
        .key(token.secret.as_str())
        .connect_timeout(CONNECT_TIMEOUT)
        .request_timeout(REQUEST_TIMEOUT)
        .build()?;
    let response = client.post_json(JOIN_PATH, request).await;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    response.map_err(|error| explain(error, token, now))
}

fn explain(error: ClientError, token: &JoinToken, now: u64) -> anyhow::Error {
    match error.api() {
        Some(refusal) if refusal.code != ErrorCode::Unauthorized => {
            anyhow::anyhow!("the cluster refused this host: {}", refusal.message)
        }
        _ if now >= token.expires_at => hinted("the join token has expired", NEW_TOKEN),
        Some(refusal) => hinted(&refusal.message, NEW_TOKEN),
        None => {
            let hint = format!(
                "allow TCP connections to {} in your firewalls. If the token was revoked, or the daemon there has \
                 restarted, {NEW_TOKEN}",
                token.addr
            );
            hinted(anyhow::Error::new(error).context("cannot reach the cluster"), hint)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_is_explained_by_the_expiry() {
        let dir = tempfile::tempdir().unwrap();
        let (file, secret) = (dir.path().join("token"), "0f".repeat(16));
        std::fs::write(&file, format!("flynnjoin1_192.0.2.1:1114_100_pin_{secret}\n")).unwrap();
        let token = read_token(None, Some(&file)).unwrap().unwrap();
        let text = |now| operator::format_error(&explain(ClientError::NoServer, &token, now));
        assert!(text(99).contains("hint: allow TCP connections to 192.0.2.1:1114"), "{}", text(99));
        assert_eq!(text(100), format!("error: the join token has expired\nhint: {NEW_TOKEN}\n"));
        let invalid = operator::format_error(&read_token(Some(&secret), None).unwrap_err());
        assert!(invalid.starts_with("error: invalid join token") && !invalid.contains(&secret));
        let cut = read_token(Some("flynnjoin1_192.0.2.1:1114_100"), None).unwrap_err();
        assert!(cut.to_string().contains("incomplete"), "{cut}");
    }
}
