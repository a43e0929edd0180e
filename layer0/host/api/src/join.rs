//! Join tokens, and what a new host and a member exchange with one (docs/adr/0034-join.md).

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use kit_http::{ClientError, Ignored, Request};
use kit_ids::HostId;
use serde::{Deserialize, Serialize};

use crate::{Architecture, EncryptionMode, HostClient, Peer, PeerList};

/// The only path on the join port, which is the port after that of the host API.
pub const JOIN_PATH: &str = "/join";
/// The service whose metadata records the growth of the cluster.
pub const GROWTH_SERVICE: &str = "flynn-growth";

const PREFIX: &str = "flynnjoin1";

/// What a new host needs to find a member, verify it and prove itself. Debug output omits the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The join port of the host that issued the token.
    pub addr: SocketAddrV4,
    /// Seconds since the epoch. It only serves error messages: the issuer enforces the expiry.
    pub expires_at: u64,
    /// The pin of that port's certificate.
    pub pin: String,
    pub secret: String,
}

/// The error omits the text, which may be most of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid join token: expected one word that starts with {PREFIX}_")]
pub struct InvalidJoinToken;

impl JoinToken {
    /// The number of hexadecimal digits in a secret.
    pub const SECRET_LENGTH: usize = 32;

    /// The token as operators pass it on.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}_{}_{}_{}_{}", self.addr, self.expires_at, self.pin, self.secret)
    }
}

impl FromStr for JoinToken {
    type Err = InvalidJoinToken;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<_> = text.trim().split('_').collect();
        let [PREFIX, addr, expires_at, pin, secret] = parts[..] else {
            return Err(InvalidJoinToken);
        };
        if secret.len() != Self::SECRET_LENGTH || !secret.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(InvalidJoinToken);
        }
        Ok(Self {
            addr: addr.parse().map_err(|_| InvalidJoinToken)?,
            expires_at: expires_at.parse().map_err(|_| InvalidJoinToken)?,
            pin: pin.to_owned(),
            secret: secret.to_owned(),
        })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// The body of `POST /host/join-tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewJoinToken {
    pub valid_seconds: u64,
    /// How many hosts may join with it.
    pub uses: usize,
    #[serde(default)]
    pub setup: JoinSetup,
}

/// What a new host must know about the cluster. The daemon passes it on unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinSetup {
    /// The options of `flynn-host daemon` that must be the same on all hosts.
    pub daemon_args: Vec<String>,
    pub job_network: Option<String>,
    /// The router's HTTP and HTTPS ports. None if the cluster runs layer 0 only.
    pub router_ports: Option<[u16; 2]>,
    /// The hosts that a new discoverd server asks for admission. Empty if it needs none.
    pub discoverd_peers: Vec<Ipv4Addr>,
}

/// The response to `POST /host/join-tokens`.
#[derive(Serialize, Deserialize)]
struct IssuedJoinToken {
    token: String,
}

impl Serialize for JoinToken {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        IssuedJoinToken { token: self.reveal() }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for JoinToken {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IssuedJoinToken::deserialize(deserializer)?.token.parse().map_err(serde::de::Error::custom)
    }
}

/// The body of `POST /join`. The token's secret is the request's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub id: HostId,
    /// The new host's address. The request must come from it, or from the endpoint in `wireguard`.
    pub address: Ipv4Addr,
    pub version: String,
    /// Older versions omit it, and are amd64.
    #[serde(default)]
    pub architecture: Architecture,
    /// Check the request, but neither admit the host nor use the token.
    #[serde(default)]
    pub dry_run: bool,
    /// The new host's entry, which a cluster with encryption requires.
    #[serde(default)]
    pub wireguard: Option<Peer>,
    /// Why it has none, with the next step.
    #[serde(default)]
    pub no_wireguard: Option<String>,
}

/// The response to `POST /join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinResponse {
    /// The other members, the issuer first.
    pub peers: Vec<Ipv4Addr>,
    pub setup: JoinSetup,
    /// The issuer's mode, which the new host adopts.
    #[serde(default)]
    pub encryption: EncryptionMode,
    /// Includes the new host, except after a dry run.
    #[serde(default)]
    pub wireguard_peers: PeerList,
}

impl HostClient {
    /// Issues a token, and opens the host's join port until it expires.
    pub async fn create_join_token(&self, new: &NewJoinToken) -> Result<JoinToken, ClientError> {
        self.http().post_json("/host/join-tokens", new).await
    }

    /// Revokes all tokens that the host has issued.
    pub async fn revoke_join_tokens(&self) -> Result<(), ClientError> {
        let request = Request::new(http::Method::DELETE, "/host/join-tokens");
        self.http().call::<Ignored>(request).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_and_a_damaged_one_is_rejected() {
        let (pin, secret) = ("a+b/c=".to_owned(), "0f".repeat(16));
        let token =
            JoinToken { addr: "192.0.2.1:1114".parse().unwrap(), expires_at: 7, pin, secret };
        let text = token.reveal();
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        assert!(!format!("{token:?}").contains(&token.secret));
        for damaged in ["", &text[1..], &text[..text.len() - 1], &text.replace(":1114", "")] {
            assert_eq!(damaged.parse::<JoinToken>(), Err(InvalidJoinToken), "{damaged}");
        }
    }
}
