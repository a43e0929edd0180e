//! An app as a tar: what `flynn export` writes and `flynn import` reads. Its parts are
//! collected in a folder, so that a failure leaves no half of an archive.

mod files;
pub(super) mod volumes;

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

pub(super) use files::{Files, is_stored, layer_name, manifest_of};

use crate::error::Error;

pub(super) const APP: &str = "app.json";
pub(super) const ROUTES: &str = "routes.json";
pub(super) const RELEASE: &str = "release.json";
pub(super) const ARTIFACTS: &str = "artifacts.json";
pub(super) const FORMATION: &str = "formation.json";
pub(super) const POSTGRES: &str = "postgres.dump";

/// The parts of an archive.
#[derive(Debug)]
pub(super) struct Parts {
    folder: TempDir,
    /// In the order of the archive.
    names: Vec<String>,
}

impl Parts {
    pub(super) fn new() -> Result<Self, Error> {
        let folder =
            tempfile::tempdir().map_err(Error::io("could not make a folder to work in"))?;
        Ok(Self { folder, names: Vec::new() })
    }

    /// The parts of a tar. Folders in it do not matter.
    pub(super) fn read(input: impl io::Read) -> Result<Self, Error> {
        let mut parts = Self::new()?;
        parts.unpack(input).map_err(Error::io("error reading export tar"))?;
        Ok(parts)
    }

    fn unpack(&mut self, input: impl io::Read) -> io::Result<()> {
        for entry in tar::Archive::new(input).entries()? {
            let mut entry = entry?;
            let name = entry.path()?.file_name().map(|name| name.to_string_lossy().into_owned());
            if let Some(name) = name.filter(|_| entry.header().entry_type().is_file()) {
                io::copy(&mut entry, &mut File::create(self.add(&name))?)?;
            }
        }
        Ok(())
    }

    /// The place of a new part.
    pub(super) fn add(&mut self, name: &str) -> PathBuf {
        if !self.has(name) {
            self.names.push(name.to_owned());
        }
        self.path(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|known| known == name)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn add_json(&mut self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let text =
            serde_json::to_vec_pretty(value).map_err(|error| Error::msg(error.to_string()))?;
        std::fs::write(self.add(name), text).map_err(Error::io(format!("could not write {name}")))
    }

    /// A part as an object; None when the archive does not have it.
    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        if !self.has(name) {
            return Ok(None);
        }
        let bytes =
            std::fs::read(self.path(name)).map_err(Error::io(format!("could not read {name}")))?;
        let read = serde_json::from_slice(&bytes);
        read.map(Some).map_err(|error| Error::msg(format!("{name} cannot be used: {error}")))
    }

    /// Writes all parts as a tar with one folder.
    pub(super) fn write(&self, folder: &str, output: &mut dyn Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(output);
        for name in &self.names {
            let mut file = File::open(self.path(name))?;
            let mut header = tar::Header::new_gnu();
            header.set_size(file.metadata()?.len());
            header.set_mode(0o644);
            header.set_cksum();
            archive.append_data(&mut header, format!("{folder}/{name}"), &mut file)?;
        }
        archive.into_inner()?.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let mut parts = Parts::new().unwrap();
        parts.add_json(APP, &["shop"]).unwrap();
        std::fs::write(parts.add("a.layer"), "bytes").unwrap();
        let mut archive = Vec::new();
        parts.write("shop", &mut archive).unwrap();
        let read = Parts::read(archive.as_slice()).unwrap();
        assert_eq!(read.names, [APP, "a.layer"]);
        assert_eq!(read.json::<Vec<String>>(APP).unwrap(), Some(vec!["shop".to_owned()]));
        assert_eq!(std::fs::read_to_string(read.path("a.layer")).unwrap(), "bytes");
        assert_eq!(read.json::<String>(RELEASE).unwrap(), None);
        assert!(Parts::read(&archive[..700]).is_err());
    }
}
