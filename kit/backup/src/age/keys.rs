//! The X25519 keys of age, and their text in Bech32 (BIP 173).

use std::str::FromStr;
use std::{fmt, io};

use aws_lc_rs::aead::{Aad, LessSafeKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::error::Unspecified;

use super::{cipher, failed, nonce, random};

const PUBLIC: &str = "age";
const SECRET: &str = "age-secret-key-";
const LABEL: &[u8] = b"age-encryption.org/v1/X25519";
const ALPHABET: &[u8; 32] = b"qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const CHECKSUM_DIGITS: usize = 6;

/// Why a text is not a key. It does not quote the text, which may be a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid public key: expected age1…, as `age-keygen -y` prints it")]
    Recipient,
    #[error("invalid private key: expected AGE-SECRET-KEY-1…, as `age-keygen` writes it")]
    Identity,
}

/// An X25519 public key, written as `age1…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipient([u8; 32]);

/// An X25519 private key, written as `AGE-SECRET-KEY-1…`.
#[derive(Clone)]
pub struct Identity([u8; 32]);

impl Recipient {
    /// Returns an ephemeral public key, and the encrypted file key.
    pub(super) fn wrap(&self, file_key: &[u8]) -> io::Result<([u8; 32], Vec<u8>)> {
        let ephemeral = Identity::generate()?;
        let (share, mut body) = (ephemeral.recipient()?.0, file_key.to_vec());
        let key = ephemeral.wrapping_key(&self.0, &[share, self.0].concat()).map_err(failed)?;
        key.seal_in_place_append_tag(nonce(0, false), Aad::empty(), &mut body).map_err(failed)?;
        Ok((share, body))
    }
}

impl Identity {
    pub fn generate() -> io::Result<Self> {
        random().map(Self)
    }

    /// The keys in the text of a file that `age-keygen` wrote. There is at least one.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, KeyError> {
        let lines = text.lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys = keys.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() { Err(KeyError::Identity) } else { Ok(keys) }
    }

    pub fn recipient(&self) -> io::Result<Recipient> {
        self.public_key().map(Recipient).map_err(failed)
    }

    /// The secret text that `parse` accepts.
    pub fn expose(&self) -> String {
        encode(SECRET, &self.0).to_ascii_uppercase()
    }

    pub(super) fn unwrap_file_key(
        &self,
        share: &[u8],
        body: &[u8],
    ) -> Result<Vec<u8>, Unspecified> {
        let key = self.wrapping_key(share, &[share, &self.public_key()?].concat())?;
        Ok(key.open_in_place(nonce(0, false), Aad::empty(), &mut body.to_vec())?.to_vec())
    }

    fn public_key(&self) -> Result<[u8; 32], Unspecified> {
        let key = PrivateKey::from_private_key(&X25519, &self.0)?.compute_public_key()?;
        key.as_ref().try_into().or(Err(Unspecified))
    }

    /// The agreement fails for a peer of low order, whose shared secret would be zero.
    fn wrapping_key(&self, peer: &[u8], salt: &[u8]) -> Result<LessSafeKey, Unspecified> {
        let own = PrivateKey::from_private_key(&X25519, &self.0)?;
        let peer = UnparsedPublicKey::new(&X25519, peer);
        agree(&own, peer, Unspecified, |secret| cipher(secret, salt, LABEL))
    }
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let key = decode(PUBLIC, text).map(Self);
        key.filter(|key| key.wrap(&[0; 16]).is_ok()).ok_or(KeyError::Recipient)
    }
}

impl FromStr for Identity {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        decode(SECRET, &text.to_ascii_lowercase()).map(Self).ok_or(KeyError::Identity)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encode(PUBLIC, &self.0))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

fn encode(prefix: &str, key: &[u8; 32]) -> String {
    let mut digits = regroup(key, 8, 5);
    let high = prefix.bytes().map(|byte| byte >> 5);
    let checked = high.chain([0]).chain(prefix.bytes().map(|byte| byte & 31));
    let sum = checked.chain(digits.clone()).chain([0; CHECKSUM_DIGITS]).fold(1, checksum_step) ^ 1;
    digits.extend((0..CHECKSUM_DIGITS).rev().map(|at| (sum >> (5 * at)) as u8 & 31));
    let text: String = digits.iter().map(|it| char::from(ALPHABET[usize::from(*it)])).collect();
    format!("{prefix}1{text}")
}

/// Encoding the result again checks the length, the padding and the checksum.
fn decode(prefix: &str, text: &str) -> Option<[u8; 32]> {
    let digit = |byte| u8::try_from(ALPHABET.iter().position(|it| *it == byte)?).ok();
    let digits = text.strip_prefix(prefix)?.strip_prefix('1')?.bytes().map(digit);
    let key = *regroup(&digits.collect::<Option<Vec<_>>>()?, 5, 8).first_chunk()?;
    (encode(prefix, &key) == text).then_some(key)
}

fn checksum_step(sum: u32, digit: u8) -> u32 {
    let generator = [0x3b6a_57b2, 0x2650_8e6d, 0x1ea1_19fa, 0x3d42_33dd, 0x2a14_62b3_u32];
    let selected =
        generator.into_iter().enumerate().filter(|(bit, _)| (sum >> (25 + bit)) & 1 == 1);
    selected.fold(((sum & 0x1ff_ffff) << 5) ^ u32::from(digit), |sum, (_, term)| sum ^ term)
}

/// Converts groups of `from` bits into groups of `to` bits, padded with zeros.
fn regroup(values: &[u8], from: usize, to: usize) -> Vec<u8> {
    let bits = values.iter().flat_map(|value| (0..from).rev().map(move |bit| (value >> bit) & 1));
    let join = |bits: &[u8]| bits.iter().fold(0, |sum, bit| (sum << 1) | bit) << (to - bits.len());
    bits.collect::<Vec<u8>>().chunks(to).map(join).collect()
}
