//! The two kinds of keys, and the cipher that both use.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{digest, rand};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::Error;

const KEY_BYTES: usize = 32;
/// The number of hexadecimal digits in a key's ID.
pub(crate) const ID_LENGTH: usize = 16;
/// The context in which data keys are wrapped.
const WRAPPING: &str = "data key";

/// Wraps data keys. It is never stored beside them.
#[derive(Clone, Debug)]
pub struct MasterKey(Key);

/// Encrypts values. It is stored only wrapped.
#[derive(Clone, Debug)]
pub struct DataKey(Key);

/// An encrypted value that names its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ciphertext {
    /// The ID of the data key.
    pub key_id: String,
    /// The nonce, the encrypted bytes and the tag, in Base64.
    pub data: String,
}

impl MasterKey {
    pub fn generate() -> Result<Self, Error> {
        Key::generate().map(Self)
    }

    /// Reads the result of [`to_text`](Self::to_text), with any white space around it.
    pub fn from_text(text: &str) -> Result<Self, Error> {
        let mut bytes = [0; KEY_BYTES];
        hex::decode_to_slice(text.trim(), &mut bytes).map_err(|_| Error::InvalidKey)?;
        Ok(Self(Key::new(bytes)))
    }

    /// The secret itself, in hexadecimal.
    pub fn to_text(&self) -> String {
        hex::encode(self.0.bytes)
    }

    pub fn id(&self) -> &str {
        &self.0.id
    }

    pub fn wrap_key(&self, key: &DataKey) -> Result<String, Error> {
        self.0.encrypt(WRAPPING, &key.0.bytes)
    }

    /// Fails unless this key has wrapped it.
    pub fn unwrap_key(&self, wrapped: &str) -> Result<DataKey, Error> {
        let bytes = self.0.decrypt(WRAPPING, wrapped)?.try_into().map_err(|_| Error::Decrypt)?;
        Ok(DataKey(Key::new(bytes)))
    }
}

impl DataKey {
    pub fn generate() -> Result<Self, Error> {
        Key::generate().map(Self)
    }

    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The result can be decrypted only with the same `context`, such as the name of a column.
    pub fn encrypt(&self, context: &str, plain: &[u8]) -> Result<Ciphertext, Error> {
        Ok(Ciphertext { key_id: self.0.id.clone(), data: self.0.encrypt(context, plain)? })
    }

    pub fn decrypt(&self, context: &str, ciphertext: &Ciphertext) -> Result<Vec<u8>, Error> {
        self.0.decrypt(context, &ciphertext.data)
    }
}

#[derive(Clone)]
struct Key {
    id: String,
    bytes: [u8; KEY_BYTES],
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.id)
    }
}

impl Key {
    fn new(bytes: [u8; KEY_BYTES]) -> Self {
        let named = [b"flynn key ID".as_slice(), bytes.as_slice()].concat();
        let mut id = hex::encode(digest::digest(&digest::SHA256, &named));
        id.truncate(ID_LENGTH);
        Self { id, bytes }
    }

    fn generate() -> Result<Self, Error> {
        let mut bytes = [0; KEY_BYTES];
        rand::fill(&mut bytes).map_err(|_| Error::Library)?;
        Ok(Self::new(bytes))
    }

    fn cipher(&self) -> Result<LessSafeKey, Error> {
        UnboundKey::new(&AES_256_GCM, &self.bytes).map(LessSafeKey::new).map_err(|_| Error::Library)
    }

    /// Random nonces are safe for 2^32 values per key.
    fn encrypt(&self, context: &str, plain: &[u8]) -> Result<String, Error> {
        let (mut nonce, mut data) = ([0; NONCE_LEN], plain.to_vec());
        rand::fill(&mut nonce).map_err(|_| Error::Library)?;
        let (unique, context) = (Nonce::assume_unique_for_key(nonce), Aad::from(context));
        let sealed = self.cipher()?.seal_in_place_append_tag(unique, context, &mut data);
        sealed.map_err(|_| Error::Library)?;
        Ok(STANDARD.encode([nonce.as_slice(), data.as_slice()].concat()))
    }

    fn decrypt(&self, context: &str, encoded: &str) -> Result<Vec<u8>, Error> {
        let mut bytes = STANDARD.decode(encoded).map_err(|_| Error::Decrypt)?;
        let (nonce, data) = bytes.split_at_mut_checked(NONCE_LEN).ok_or(Error::Decrypt)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| Error::Decrypt)?;
        let plain = self.cipher()?.open_in_place(nonce, Aad::from(context), data);
        plain.map(|plain| plain.to_vec()).map_err(|_| Error::Decrypt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wrapping_master_key_unwraps() {
        let (master, key) = (MasterKey::generate().unwrap(), DataKey::generate().unwrap());
        let wrapped = master.wrap_key(&key).unwrap();
        let copy = MasterKey::from_text(&format!("{}\n", master.to_text())).unwrap();
        assert_eq!((copy.id(), copy.unwrap_key(&wrapped).unwrap().id()), (master.id(), key.id()));
        let wrong = MasterKey::generate().unwrap().unwrap_key(&wrapped);
        assert_eq!(wrong.unwrap_err(), Error::Decrypt);
        assert_eq!(MasterKey::from_text("abcd").unwrap_err(), Error::InvalidKey);
        assert_eq!(format!("{master:?}"), format!("MasterKey({})", master.id()));
    }

    #[test]
    fn another_context_and_damaged_data_are_refused() {
        let key = DataKey::generate().unwrap();
        let ciphertext = key.encrypt("a", b"secret").unwrap();
        assert_ne!(ciphertext, key.encrypt("a", b"secret").unwrap());
        assert_eq!(key.decrypt("a", &ciphertext).unwrap(), b"secret");
        assert_eq!(key.decrypt("b", &ciphertext), Err(Error::Decrypt));
        for length in 0..ciphertext.data.len() {
            let cut = Ciphertext { data: ciphertext.data[..length].into(), ..ciphertext.clone() };
            assert_eq!(key.decrypt("a", &cut), Err(Error::Decrypt));
        }
    }
}
