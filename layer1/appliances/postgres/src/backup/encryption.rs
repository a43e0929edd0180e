//! Stores and fetches files, encrypted with age if the service has keys.
//!
//! The service has the private keys, because restores and drills run unattended. The first key encrypts; the others
//! only decrypt older files. Once a storage has encrypted files, nothing is added to it or pruned without their key: a
//! cluster that was restored without the key must neither continue in plaintext nor delete what it cannot read.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;

use chrono::{DateTime, Utc};
use kit_backup::age::{self, Encryptor, Identity};
use tempfile::NamedTempFile;

use super::catalog::ENCRYPTED;
use super::context::{BackupError, Context};

/// The file with the time since which the present key is used. It also proves that a key is the right one.
const MARKER: &str = "encrypted-since";

impl Context {
    /// The name under which [`store`](Self::store) stores a file.
    pub(super) fn stored_name(&self, name: &str) -> String {
        let suffix = if self.config.keys.is_empty() { "" } else { ENCRYPTED };
        format!("{name}{suffix}")
    }

    pub(super) async fn store(&self, name: &str, file: &Path) -> Result<(), BackupError> {
        let (storage, name) = (&self.config.storage, self.stored_name(name));
        let Some(key) = self.config.keys.first() else {
            return Ok(storage.store(&name, file).await?);
        };
        let (recipient, mut plain) = (key.recipient(), File::open(file)?);
        let encrypted = temporary_beside(file)?;
        let encrypt = move || {
            let mut encryptor = Encryptor::new(&[recipient], encrypted)?;
            io::copy(&mut plain, &mut encryptor)?;
            encryptor.finish()
        };
        let encrypted = tokio::task::spawn_blocking(encrypt).await.map_err(io::Error::from)??;
        Ok(storage.store(&name, encrypted.path()).await?)
    }

    /// Writes the plaintext of a stored file to `file`. Nothing is written unless all of it is authentic.
    pub(super) async fn fetch(&self, stored: &str, file: &Path) -> Result<(), BackupError> {
        self.fetch_with(&self.config.keys, stored, file).await
    }

    async fn fetch_with(
        &self,
        keys: &[Identity],
        stored: &str,
        file: &Path,
    ) -> Result<(), BackupError> {
        if !stored.ends_with(ENCRYPTED) {
            return Ok(self.config.storage.fetch(stored, file).await?);
        }
        if keys.is_empty() {
            return Err(BackupError::NoKey);
        }
        let (encrypted, plain) = (temporary_beside(file)?, temporary_beside(file)?);
        self.config.storage.fetch(stored, encrypted.path()).await?;
        let keys = keys.to_vec();
        let decrypt = move || {
            age::decrypt(&keys, File::open(&encrypted)?, BufWriter::new(plain.as_file()))?;
            Ok::<_, io::Error>(plain)
        };
        match tokio::task::spawn_blocking(decrypt).await.map_err(io::Error::from)? {
            Ok(plain) => Ok(plain.into_temp_path().persist(file).map_err(io::Error::from)?),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(BackupError::Decrypt { file: stored.to_owned(), reason: error.to_string() })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Fails unless this service may add files to the storage. Returns since when they are encrypted to its first key.
    pub(super) async fn check_keys(&self) -> Result<Option<DateTime<Utc>>, BackupError> {
        let (keys, marker) = (&self.config.keys, self.stored_name(MARKER));
        let files = self.config.storage.list().await?;
        if keys.is_empty() {
            let is_encrypted =
                files.iter().any(|(name, _)| name.ends_with(ENCRYPTED) && is_own(name));
            return if is_encrypted { Err(BackupError::NoKey) } else { Ok(None) };
        }
        if files.iter().all(|(name, _)| *name != marker) {
            return Ok(None);
        }
        let file = NamedTempFile::new_in(&self.config.work_dir)?;
        match self.fetch_with(&keys[..1], &marker, file.path()).await {
            Ok(()) => Ok(std::fs::read_to_string(&file)?.parse().ok()),
            Err(BackupError::Decrypt { .. }) => {
                self.fetch(&marker, file.path()).await.map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    /// Records that files are encrypted to the first key from `now` on, which makes a base backup due.
    pub(super) async fn start_encrypting(&self, now: DateTime<Utc>) -> Result<(), BackupError> {
        if self.config.keys.is_empty() || self.check_keys().await?.is_some() {
            return Ok(());
        }
        let file = NamedTempFile::new_in(&self.config.work_dir)?;
        std::fs::write(&file, now.to_rfc3339())?;
        self.store(MARKER, file.path()).await
    }
}

/// Encrypted cluster backups may be in the same directory.
pub(super) fn is_own(name: &str) -> bool {
    [MARKER, "base-", "wal-"].iter().any(|prefix| name.starts_with(prefix))
}

fn temporary_beside(file: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::new_in(file.parent().ok_or(io::ErrorKind::InvalidInput)?)
}
