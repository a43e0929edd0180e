//! The helpers that generate values, such as `${password:32}`.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Map, Value};
use sha2::Sha256;

use crate::Error;

const MAX_LENGTH: usize = 1024;
const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz";
const ALPHANUMERIC: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const TOKEN_LIFETIME_SECONDS: i64 = 20 * 365 * 24 * 3600;

/// The source of one generated value.
///
/// Its key is an HMAC of the value's place (such as `variables.password`), the helper's name and the number of earlier
/// uses of that helper in the same place. Editing one place therefore changes no other value, and no value reveals
/// another. Deployed projects depend on this derivation: changing it would change their passwords.
pub(crate) struct Generator {
    key: [u8; 32],
    created_at: i64,
}

impl Generator {
    pub(crate) fn new(seed: &[u8], created_at: i64, place: &str, helper: &str, nth: u32) -> Self {
        let label = format!("{nth}:{}:{helper}:{place}", helper.len());
        Self { key: mac(seed, label.as_bytes()), created_at }
    }

    /// The value of `${helper:argument}`, or `None` if there is no such helper.
    pub(crate) fn value(&self, helper: &str, argument: &str) -> Result<Option<String>, Error> {
        let invalid = |expected| Error::invalid(format!("${{{helper}:{argument}}}"), expected);
        let length = |default| match argument.parse() {
            _ if argument.is_empty() => Ok(default),
            Ok(length @ 1..=MAX_LENGTH) => Ok(length),
            _ => Err(invalid("a length from 1 to 1024")),
        };
        let seconds = || match argument {
            "" => Ok(self.created_at),
            time => parse_time(time).ok_or_else(|| invalid("a time such as 2030-01-01T00:00:00Z")),
        };
        Ok(Some(match (helper, argument) {
            ("password", _) => self.characters(ALPHANUMERIC, length(16)?),
            ("base64", _) => STANDARD.encode(self.bytes(length(32)?)),
            ("hash", _) => self.hex(length(8)?),
            ("jwt", "") => self.token(&self.hex(64), Map::new()),
            ("jwt", _) => self.hex(2 * length(0)?),
            ("uuid", "") => self.uuid(),
            ("username", "") => self.characters(LETTERS, 10),
            ("email", "") => format!("{}@example.com", self.characters(LETTERS, 10)),
            ("randomPort", "") => {
                let number = u16::from_be_bytes([self.key[0], self.key[1]]);
                (10_000 + number % 20_000).to_string()
            }
            ("timestamps", _) => seconds()?.to_string(),
            ("timestamp" | "timestampms", _) => seconds()?.saturating_mul(1000).to_string(),
            _ => return Ok(None),
        }))
    }

    /// A JSON Web Token that is signed with HS256.
    pub(crate) fn token(&self, secret: &str, mut claims: Map<String, Value>) -> String {
        let expiry = self.created_at.saturating_add(TOKEN_LIFETIME_SECONDS);
        claims.entry("iss").or_insert("flynn".into());
        claims.entry("iat").or_insert(self.created_at.into());
        claims.entry("exp").or_insert(expiry.into());
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","typ":"JWT"}"#);
        let body = format!("{header}.{}", URL_SAFE_NO_PAD.encode(Value::from(claims).to_string()));
        format!("{body}.{}", URL_SAFE_NO_PAD.encode(mac(secret.as_bytes(), body.as_bytes())))
    }

    fn stream(&self) -> impl Iterator<Item = u8> {
        (0..u32::MAX).flat_map(|block| mac(&self.key, &block.to_be_bytes()))
    }

    fn bytes(&self, count: usize) -> Vec<u8> {
        self.stream().take(count).collect()
    }

    fn hex(&self, length: usize) -> String {
        let mut text = hex::encode(self.bytes(length.div_ceil(2)));
        text.truncate(length);
        text
    }

    /// Skips the bytes that would make some characters more likely than others.
    fn characters(&self, alphabet: &[u8], length: usize) -> String {
        let bound = 256 - 256 % alphabet.len();
        let bytes = self.stream().map(usize::from).filter(|byte| *byte < bound);
        bytes.take(length).map(|byte| char::from(alphabet[byte % alphabet.len()])).collect()
    }

    fn uuid(&self) -> String {
        let mut bytes = self.bytes(16);
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex::encode(&bytes[group])).join("-")
    }
}

fn parse_time(text: &str) -> Option<i64> {
    let time = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
    time.ok().map(jiff::Timestamp::as_second)
}

fn mac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(message);
    mac.finalize().into_bytes().into()
}
