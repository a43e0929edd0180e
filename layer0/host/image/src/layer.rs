//! A layer is described by its length and digests. Its key in the store depends on the digests
//! only, never on an id that a client chose, so that no job can substitute another file for a known
//! layer.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::str::FromStr;

use kit_artifact::{HashAlgorithm, Verifier, VerifyError};

/// Hex digits of a SHA-512/256 or SHA-256.
const SHORT_HEX: usize = 64;
const CHUNK: usize = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// Its id at the controller; only for messages.
    pub id: String,
    /// URL to download it from; may be empty.
    pub url: String,
    /// Length of the squashfs file in bytes.
    pub size: u64,
    /// Digests of the squashfs file by algorithm.
    pub hashes: BTreeMap<String, String>,
}

/// Why a layer cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// The length is missing or negative.
    #[error("verify: size of layer {0:?} must be greater than zero")]
    NoSize(String),
    /// A digest is not hexadecimal or has the wrong length.
    #[error("invalid {1} digest {0:?}")]
    BadDigest(String, &'static str),
    /// No digest has a supported algorithm, or the file does not have the stated length or digests.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The file cannot be read.
    #[error("cannot read the layer")]
    Read(#[from] io::Error),
}

/// The key of a layer in the store: `<sha512_256>`, else `sha512-…` or `sha256-…`, depending on the
/// stated digests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayerKey(String);

impl LayerKey {
    /// The key, which is a valid file name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LayerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for LayerKey {
    type Err = LayerError;
    fn from_str(text: &str) -> Result<Self, LayerError> {
        let digest = text.strip_prefix("sha256-").unwrap_or(text);
        let (digest, length) = match digest.strip_prefix("sha512-") {
            Some(digest) => (digest, 2 * SHORT_HEX),
            None => (digest, SHORT_HEX),
        };
        check_hex(digest, length, "layer")?;
        Ok(Self(text.to_owned()))
    }
}

impl Layer {
    pub fn key(&self) -> Result<LayerKey, LayerError> {
        for (algorithm, prefix, length) in [
            ("sha512_256", "", SHORT_HEX),
            ("sha512", "sha512-", 2 * SHORT_HEX),
            ("sha256", "sha256-", SHORT_HEX),
        ] {
            if let Some(digest) = self.hashes.get(algorithm) {
                check_hex(digest, length, algorithm)?;
                return Ok(LayerKey(format!("{prefix}{digest}")));
            }
        }
        Err(VerifyError::NoHashes.into())
    }

    /// Verifies a file against length and digests.
    pub fn verify(&self, file: &mut impl Read) -> Result<(), LayerError> {
        self.key()?;
        if self.size == 0 {
            return Err(LayerError::NoSize(self.id.clone()));
        }
        let mut verifier = Verifier::new(self.size, &self.hashes.clone().into_iter().collect())?;
        read_chunks::<LayerError>(file, |chunk| Ok(verifier.update(chunk)?))?;
        Ok(verifier.finish()?)
    }

    /// Whether a file has the digest in `key`.
    pub(crate) fn has_key(file: &mut impl Read, key: &LayerKey) -> io::Result<bool> {
        let (algorithm, expected) = match key.0.split_once('-') {
            Some(("sha256", digest)) => (HashAlgorithm::Sha256, digest),
            Some((_, digest)) => (HashAlgorithm::Sha512, digest),
            None => (HashAlgorithm::Sha512_256, key.as_str()),
        };
        Ok(digest(file, algorithm)?.1 == expected)
    }

    /// Computes the description of a file.
    pub fn of_file(file: &mut impl Read) -> io::Result<Self> {
        let (size, id) = digest(file, HashAlgorithm::Sha512_256)?;
        let hashes = BTreeMap::from([("sha512_256".to_owned(), id.clone())]);
        Ok(Self { id, url: String::new(), size, hashes })
    }
}

/// Returns a file's length and digest.
fn digest(file: &mut impl Read, algorithm: HashAlgorithm) -> io::Result<(u64, String)> {
    let (mut hasher, mut length) = (algorithm.hasher(), 0);
    read_chunks::<io::Error>(file, |chunk| {
        hasher.update(chunk);
        length += chunk.len() as u64;
        Ok(())
    })?;
    Ok((length, hasher.finish()))
}

fn read_chunks<E: From<io::Error>>(
    file: &mut impl Read,
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut chunk = vec![0; CHUNK];
    loop {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(()),
            Ok(count) => each(&chunk[..count])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn check_hex(text: &str, length: usize, kind: &'static str) -> Result<(), LayerError> {
    let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    if text.len() == length && text.bytes().all(is_hex) {
        return Ok(());
    }
    Err(LayerError::BadDigest(text.to_owned(), kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> Layer {
        Layer::of_file(&mut &b"hello"[..]).unwrap()
    }

    #[test]
    fn a_file_is_checked_by_length_and_every_known_digest() {
        let mut layer = hello();
        layer.verify(&mut &b"hello"[..]).unwrap();
        assert_eq!(
            layer.verify(&mut &b"hell"[..]).unwrap_err().to_string(),
            "verify: data too short"
        );
        assert_eq!(
            layer.verify(&mut &b"hello!"[..]).unwrap_err().to_string(),
            "verify: data too long"
        );
        let other = layer.verify(&mut &b"hallo"[..]).unwrap_err().to_string();
        assert!(other.starts_with("verify: expected sha512_256 hash"), "{other}");
        layer.hashes.insert("md5".into(), "ignored".into());
        layer.hashes.insert("sha256".into(), "0".repeat(64));
        assert!(layer.verify(&mut &b"hello"[..]).is_err(), "one wrong digest is enough");
        layer.hashes = BTreeMap::from([("md5".into(), "x".into())]);
        assert_eq!(layer.key().unwrap_err().to_string(), "verify: no hashes provided");
    }

    #[test]
    fn a_file_is_checked_by_the_algorithm_of_its_key() {
        for algorithm in HashAlgorithm::ALL {
            let mut hasher = algorithm.hasher();
            hasher.update(b"hello");
            let hashes = BTreeMap::from([(algorithm.as_str().to_owned(), hasher.finish())]);
            let layer = Layer { hashes, ..hello() };
            layer.verify(&mut &b"hello"[..]).unwrap();
            assert!(layer.verify(&mut &b"hallo"[..]).is_err(), "{algorithm:?}");
            let key = layer.key().unwrap();
            assert!(Layer::has_key(&mut &b"hello"[..], &key).unwrap(), "{key}");
            assert!(!Layer::has_key(&mut &b"hallo"[..], &key).unwrap(), "{key}");
        }
    }

    #[test]
    fn keys_are_safe_file_names() {
        let key = hello().key().unwrap();
        assert_eq!(key.as_str().parse::<LayerKey>().unwrap(), key);
        for bad in ["", "l1", "../../etc", &"g".repeat(64), &format!("sha512-{}", "a".repeat(64))] {
            assert!(bad.parse::<LayerKey>().is_err(), "{bad}");
        }
        let mut layer = hello();
        layer.hashes.insert("sha512_256".into(), "../x".into());
        assert!(layer.key().is_err());
    }
}
