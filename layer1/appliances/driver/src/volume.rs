//! What is stored on a data volume besides the data: the peer's id and its last known place in the cluster.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const ID_FILE: &str = "instance_id";
/// Exists while this peer is the only one with a copy, so that it may start without asking discoverd.
const ALONE_FILE: &str = "was_primary";
const GENERATION_FILE: &str = "generation";
const ORIGIN_FILE: &str = "origin";

/// A data volume with the id that belongs to it.
#[derive(Clone, Debug)]
pub struct Volume {
    path: PathBuf,
    id: String,
}

impl Volume {
    /// Reads the volume's id, which is created at the first start.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = path.join(ID_FILE);
        let id = match fs::read_to_string(&file) {
            Ok(id) if !id.trim().is_empty() => id.trim().to_owned(),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {
                let id = uuid::Uuid::new_v4().to_string();
                kit_atomic_file::replace(&file, id.as_bytes(), 0o644)?;
                id
            }
        };
        Ok(Self { path: path.to_owned(), id })
    }

    /// The persistent id of the peer that runs on this volume.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The directory of the volume.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether this peer was the only one with a copy.
    pub(crate) fn was_alone(&self) -> bool {
        self.path.join(ALONE_FILE).exists()
    }

    /// The newest generation that the data belongs to; 0 for a new volume. Volumes of servers that had no
    /// replicas have no such file, and belong to the first one.
    pub(crate) fn generation(&self) -> u64 {
        let text = fs::read_to_string(self.path.join(GENERATION_FILE)).ok();
        let written = text.and_then(|text| text.trim().parse().ok());
        written.unwrap_or_else(|| u64::from(self.was_alone()))
    }

    /// Identifies the data. Empty for a new volume, and for data that older versions created.
    pub(crate) fn origin(&self) -> io::Result<String> {
        match fs::read_to_string(self.path.join(ORIGIN_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            read => read,
        }
    }

    /// Notes the origin of the data, before the server creates or copies it.
    pub(crate) fn note_origin(&self, origin: &str) -> io::Result<()> {
        if self.origin()? != origin {
            kit_atomic_file::replace(&self.path.join(ORIGIN_FILE), origin.as_bytes(), 0o644)?;
        }
        Ok(())
    }

    /// Notes the place of this peer, before its data may change accordingly. Nothing is noted while there is no
    /// cluster yet, which has generation 0.
    pub(crate) fn note(&self, generation: u64, is_alone: bool) -> io::Result<()> {
        if generation == 0 {
            return Ok(());
        }
        if !is_alone && self.was_alone() {
            fs::remove_file(self.path.join(ALONE_FILE))?;
            // If a power cut undid this, the peer would start as a primary without asking discoverd.
            fs::File::open(&self.path)?.sync_all()?;
        }
        let file = self.path.join(GENERATION_FILE);
        if generation > self.generation() || !file.exists() {
            kit_atomic_file::replace(&file, generation.to_string().as_bytes(), 0o644)?;
        }
        if is_alone && !self.was_alone() {
            kit_atomic_file::replace(&self.path.join(ALONE_FILE), b"", 0o644)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_keeps_its_id_and_its_place() {
        let directory = tempfile::tempdir().unwrap();
        let volume = Volume::open(directory.path()).unwrap();
        assert_eq!(Volume::open(directory.path()).unwrap().id(), volume.id());
        assert_eq!((volume.generation(), volume.was_alone()), (0, false));
        volume.note(1, true).unwrap();
        assert_eq!((volume.generation(), volume.was_alone()), (1, true));
        volume.note(0, false).unwrap();
        assert_eq!((volume.generation(), volume.was_alone()), (1, true));
        volume.note(2, false).unwrap();
        assert_eq!((volume.generation(), volume.was_alone()), (2, false));
    }

    #[test]
    fn a_volume_of_a_server_without_replicas_begins_the_chain() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("was_primary"), "").unwrap();
        let volume = Volume::open(directory.path()).unwrap();
        assert_eq!((volume.generation(), volume.was_alone()), (1, true));
        assert_eq!(volume.origin().unwrap(), "");
    }
}
