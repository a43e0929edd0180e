//! The X25519 keys of age.
#![expect(deprecated, reason = "stored backups and schedules have X25519 keys")]

use std::fmt;
use std::str::FromStr;

use ::age::secrecy::ExposeSecret as _;
use ::age::x25519;
use age_core::primitives::bech32_decode;
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};

/// Why a text is not a key. It does not quote the text, which may be a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid public key: expected age1…, as `age-keygen -y` prints it")]
    Recipient,
    #[error("invalid private key: expected AGE-SECRET-KEY-1…, as `age-keygen` writes it")]
    Identity,
}

/// An X25519 public key, written as `age1…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient(x25519::Recipient);

/// An X25519 private key, written as `AGE-SECRET-KEY-1…`.
#[derive(Clone)]
pub struct Identity(x25519::Identity);

impl Recipient {
    pub(super) fn as_age(&self) -> &dyn ::age::Recipient {
        &self.0
    }
}

impl Identity {
    pub fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    /// The keys in the text of a file that `age-keygen` wrote. There is at least one.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, KeyError> {
        let lines = text.lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys = keys.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() { Err(KeyError::Identity) } else { Ok(keys) }
    }

    pub fn recipient(&self) -> Recipient {
        Recipient(self.0.to_public())
    }

    /// The secret text that `parse` accepts.
    pub fn expose(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }

    pub(super) fn as_age(&self) -> &dyn ::age::Identity {
        &self.0
    }
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        check_order(text).and(text.parse().ok()).map(Self).ok_or(KeyError::Recipient)
    }
}

/// `None` for a key of low order, whose shared secrets are zero. The library parses it, and panics when it encrypts.
fn check_order(text: &str) -> Option<()> {
    let key = bech32_decode(text, |_| (), |_| Ok(()), |_, bytes| Ok(Vec::from_iter(bytes))).ok()?;
    let own = PrivateKey::generate(&X25519).ok()?;
    agree(&own, UnparsedPublicKey::new(&X25519, key), (), |_| Ok(())).ok()
}

impl FromStr for Identity {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        text.to_ascii_uppercase().parse().map(Self).map_err(|_| KeyError::Identity)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}
