//! Generates and parses keys in OpenSSH's formats.

use controller_api::SshKey;
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::keys::{Algorithm, HashAlg, PrivateKey, PublicKey};

use crate::error::{Error, Result};
use crate::request::check::single_line;

const MIN_RSA_BITS: u32 = 2048;
const MAX_LINE: usize = 4096;
const MAX_COMMENT: usize = 100;

/// A new private Ed25519 key.
pub fn generate() -> Result<String> {
    let key = PrivateKey::from(Ed25519Keypair::from_seed(&rand::random()));
    let text = key.to_openssh(LineEnding::LF).map_err(|error| Error::internal(&error))?;
    Ok(text.as_str().to_owned())
}

/// The public key of a private one, and its fingerprint.
pub fn public_part(private_key: &str) -> Result<(String, String)> {
    let key = PrivateKey::from_openssh(private_key).map_err(|error| Error::internal(&error))?;
    describe(key.public_key())
}

fn describe(key: &PublicKey) -> Result<(String, String)> {
    let line = PublicKey::from(key.key_data().clone()).to_openssh();
    let line = line.map_err(|error| Error::internal(&error))?;
    Ok((line, key.fingerprint(HashAlg::Sha256).to_string()))
}

/// Reads a user's public key. An error never repeats the text, which may be a private key.
pub fn parse(text: &str) -> Result<SshKey> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.contains("PRIVATE KEY") {
        return Err(Error::field("key", "is a private key: use the file that ends with .pub"));
    }
    if text.starts_with("PuTTY-User-Key-File") {
        return Err(Error::field(
            "key",
            "is a private key: `puttygen -L FILE` prints its public key",
        ));
    }
    if text.starts_with("---- BEGIN SSH2 PUBLIC KEY") {
        let what = "must be in OpenSSH's format: convert it with `ssh-keygen -i -f FILE`";
        return Err(Error::field("key", what));
    }
    let mut lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
    let line = lines.next().filter(|line| line.len() <= MAX_LINE && lines.next().is_none());
    let line = line.unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    let parsed = PublicKey::from_openssh(&line).map_err(|_| {
        Error::field("key", "must be one public key in OpenSSH's format, such as ssh-ed25519 AAAA…")
    })?;
    let is_supported = match parsed.key_data().rsa() {
        Some(rsa) => rsa.key_size() >= MIN_RSA_BITS,
        None => matches!(
            parsed.algorithm(),
            Algorithm::Ed25519
                | Algorithm::Ecdsa { .. }
                | Algorithm::SkEd25519
                | Algorithm::SkEcdsaSha2NistP256
        ),
    };
    if !is_supported {
        let what = format!(
            "must be an Ed25519 or ECDSA key, or an RSA key of at least {MIN_RSA_BITS} bits: create one with `ssh-keygen -t ed25519`"
        );
        return Err(Error::field("key", what));
    }
    let (key, fingerprint) = describe(&parsed)?;
    let comment = single_line(line.splitn(3, ' ').nth(2).unwrap_or_default(), MAX_COMMENT);
    Ok(SshKey { key, fingerprint, comment, ..SshKey::default() })
}
