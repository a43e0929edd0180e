//! Certificates: a certificate authority, server certificates, pins, and TLS configurations for
//! clients and servers.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod authority;
mod challenge;
mod client;
mod identity;
mod leaf;
mod pem;
mod pin;
mod server;

pub use authority::{Authority, Validity};
pub use challenge::{ACME_TLS, challenge_certificate};
pub use client::{
    client_config, client_config_pinned, client_config_unverified, roots, system_roots,
};
pub use identity::Identity;
pub use leaf::Leaf;
pub use pin::{ParsePinError, Pin};
pub use server::server_config;

/// Installs the cryptography provider of this process. Every `main` calls it first. Later calls
/// have no effect.
pub fn install_provider() {
    // This only fails if a provider is installed already.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
}

/// The provider, for configurations that do not depend on the installed one.
pub(crate) fn provider() -> std::sync::Arc<rustls::crypto::CryptoProvider> {
    std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Why a certificate, a key or a TLS configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The text has no section of the required kind.
    #[error("no {what} found: expected PEM with a line -----BEGIN {begin}-----")]
    Missing {
        what: &'static str,
        /// The label of the object's PEM section.
        begin: &'static str,
    },
    /// A PEM section is invalid.
    #[error("{what} is not valid PEM")]
    Pem {
        /// The object in the section.
        what: &'static str,
        source: rustls::pki_types::pem::Error,
    },
    /// The private key is encrypted with a passphrase, which a server cannot enter.
    #[error(
        "the private key is encrypted: write it without its passphrase, as openssl pkey -in KEY -out PLAIN does"
    )]
    EncryptedKey,
    /// The PEM section contains no valid certificate.
    #[error("the certificate is invalid")]
    Unreadable,
    /// The private key does not belong to the certificate.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    /// The private key cannot be used.
    #[error("the private key cannot be used: expected an RSA, ECDSA or Ed25519 key")]
    Key(#[source] rustls::Error),
    /// A certificate cannot be used.
    #[error("the certificate cannot be used")]
    Certificate(#[source] rustls::Error),
    /// A name is not allowed in certificates.
    #[error("{name:?} is not allowed in a certificate: use a host name, *.DOMAIN or an IP address")]
    Name { name: String },
    /// A certificate cannot be created.
    #[error("cannot create the {what}")]
    Make {
        /// The object to create.
        what: &'static str,
        source: rcgen::Error,
    },
    /// No root certificates were found on this system.
    #[error(
        "no root certificates found: install ca-certificates or set SSL_CERT_FILE (tried {tried})"
    )]
    NoRoots {
        /// The paths that were tried.
        tried: String,
    },
}
