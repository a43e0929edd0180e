//! git over SSH: the public keys of users, and the server's host key.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The port of git over SSH, unless a cluster admin has changed its route.
pub const SSH_PORT: u16 = 2222;
/// The service of gitreceive's SSH server.
pub const SSH_SERVICE: &str = "gitreceive-ssh";

/// A request to add a public key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSshKey {
    /// The contents of a file such as `id_ed25519.pub`.
    #[schemars(extend("x-required" = true))]
    pub key: String,
}

/// A user's public key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SshKey {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    /// The owner's email address.
    pub user: String,
    /// The algorithm and the key, without the comment.
    pub key: String,
    /// As `ssh-keygen -l` prints it.
    pub fingerprint: String,
    pub comment: String,
    pub created_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<Timestamp>,
}

/// What a client needs to connect and to verify the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SshServer {
    /// Such as `ssh://git@example.com:2222`. Absent if no route points to the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    pub public_key: String,
    pub fingerprint: String,
}

/// A key that a client has offered. With `app`, it has proved that it has the private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SshLogin {
    #[schemars(extend("x-required" = true))]
    pub fingerprint: String,
    /// Without it, the key is only looked up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
}

/// A private key or a token for gitreceive.
///
/// Debug output does not contain it.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SshSecret {
    #[schemars(extend("x-required" = true))]
    pub secret: String,
}

impl fmt::Debug for SshSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SshSecret").finish_non_exhaustive()
    }
}
