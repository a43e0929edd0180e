//! Envelope encryption: master keys wrap data keys, and data keys encrypt values.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod json;
mod keys;
mod recovery;
pub mod text;

pub use keys::{Ciphertext, DataKey, MasterKey};
pub use recovery::missing_master_key;

/// Why a key or a value cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid master key: expected 64 hexadecimal digits")]
    InvalidKey,
    #[error("cannot decrypt: the key is wrong or the data is damaged")]
    Decrypt,
    #[error("the cryptographic library failed")]
    Library,
}
