//! Checks a stored layer for damage. Its input is not available, so wrong content that can be read goes unnoticed.

use std::fs::File;

use kit_squashfs::Error;

use crate::store::io_error;
use crate::unpack::reader;
use crate::{Form, Layer, LayerKey, LayerStore, StoreError};

/// What is wrong with a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The file has changed on this host's disk.
    Digest,
    /// The layer was created corrupt, so it is unreadable on every host.
    Unreadable(String),
    /// This host's unpacked copy differs from the file.
    Unpacked(String),
}

impl LayerStore {
    /// Reads the whole layer. Blocking.
    pub fn check(&self, key: &LayerKey) -> Result<Option<Damage>, StoreError> {
        let (file, unpacked) = (self.file(key), self.mount_point(key));
        let mut opened = File::open(&file).map_err(io_error("open", &file))?;
        if !Layer::has_key(&mut opened, key).map_err(io_error("read", &file))? {
            return Ok(Some(Damage::Digest));
        }
        match kit_squashfs::read_all(reader(), &file) {
            Ok(()) => {}
            Err(Error::Tool { message, .. }) => return Ok(Some(Damage::Unreadable(message))),
            Err(error) => return Err(io_error("check", &file)(error.into())),
        }
        if self.form() == Form::Squashfs || !unpacked.is_dir() {
            return Ok(None);
        }
        let compared = kit_squashfs::compare_with_directory(reader(), &file, &unpacked);
        Ok(compared.err().map(|error| Damage::Unpacked(error.to_string())))
    }
}
