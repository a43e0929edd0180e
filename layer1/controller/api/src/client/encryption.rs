//! Requests for the encryption of secrets. The controller converts the stored secrets after it has responded.

use http::Method;
use kit_http::{ClientError, Request};

use super::Client;
use crate::EncryptionStatus;

impl Client {
    pub async fn encryption(&self) -> Result<EncryptionStatus, ClientError> {
        self.http.get_json("/encryption").await
    }

    pub async fn enable_encryption(&self) -> Result<EncryptionStatus, ClientError> {
        self.http.call(Request::new(Method::POST, "/encryption/enable")).await
    }

    pub async fn disable_encryption(&self) -> Result<EncryptionStatus, ClientError> {
        self.http.call(Request::new(Method::POST, "/encryption/disable")).await
    }

    /// Encrypts all secrets again, with a new master key and a new data key.
    pub async fn rotate_encryption_keys(&self) -> Result<EncryptionStatus, ClientError> {
        self.http.call(Request::new(Method::POST, "/encryption/rotate")).await
    }
}
