//! buildah's storage: its records of images and layers, and signs of damage.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use kit_oci::MAX_ID;
use serde::Deserialize;

const MAX_INDEX: u64 = 16 << 20;
const IMAGES: &str = "overlay-images/images.json";

/// Parts of buildah's errors about its storage that name no path.
const STORAGE_ERRORS: [&str; 6] = [
    "layer not known",
    "image not known",
    "integrity checksum failed",
    "Digest did not match",
    "input/output error",
    "structure needs cleaning",
];

/// What the runs of buildah have shown of its storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum StorageHealth {
    #[default]
    Good,
    /// buildah was killed, and may have left half a layer or a mounted secret.
    Interrupted,
    /// The storage is damaged or has filled the disk.
    Suspect,
}

impl StorageHealth {
    /// After a run that failed with `error`. The error of a failed command quotes the command.
    pub(super) fn after_failure(directory: &Path, error: &str) -> Self {
        let root = directory.join("storage");
        let is_named = error.contains(&*root.to_string_lossy())
            || STORAGE_ERRORS.iter().any(|text| error.contains(text));
        let has_crashed = !error.contains("Error: ");
        let is_suspect = has_crashed || (is_named && !error.contains(": exit status "));
        if is_suspect { Self::Suspect } else { Self::Good }
    }
}

/// Whether a line of output reports a full disk. buildah frees the space of a failed step, so it cannot be measured.
pub(super) fn reports_full_disk(line: &str) -> bool {
    line.contains("o space left on device")
}

/// An image or a layer.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    id: String,
    names: Vec<String>,
    /// An image's top layer, or the layer below a layer.
    #[serde(alias = "layer")]
    parent: String,
    /// The owners in a layer's archive.
    uidset: Vec<u32>,
    gidset: Vec<u32>,
}

fn read(root: &Path, name: &str) -> Option<Vec<Record>> {
    let file = File::open(root.join(name)).ok()?;
    serde_json::from_reader(BufReader::new(file.take(MAX_INDEX))).ok()
}

/// The number of images, including those of single steps.
pub(super) fn image_count(root: &Path) -> usize {
    read(root, IMAGES).map_or(0, |images| images.len())
}

/// An owner above the range of jobs in a layer of the image with this full name.
pub(super) fn high_owner(root: &Path, image: &str) -> Option<u32> {
    let images = read(root, IMAGES)?;
    let layers = read(root, "overlay-layers/layers.json")?;
    let image = images.iter().find(|record| record.names.iter().any(|name| name == image))?;
    let below = |record: &Record| layers.iter().find(|layer| layer.id == record.parent);
    let chain = std::iter::successors(below(image), |layer| below(layer)).take(layers.len());
    chain
        .flat_map(|layer| layer.uidset.iter().chain(&layer.gidset))
        .copied()
        .find(|id| *id > MAX_ID)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_layers_of_the_image_count() {
        let root = tempfile::tempdir().unwrap();
        let images = r#"[{"names": ["high"], "layer": "b"}, {"names": ["low"], "layer": "c"}]"#;
        let layers = r#"[{"id": "a", "gidset": [0, 65536]}, {"id": "b", "parent": "a"},
            {"id": "c", "uidset": [65535]}]"#;
        for (kind, text) in [("images", images), ("layers", layers)] {
            let directory = root.path().join(format!("overlay-{kind}"));
            std::fs::create_dir(&directory).unwrap();
            std::fs::write(directory.join(format!("{kind}.json")), text).unwrap();
        }
        assert_eq!(high_owner(root.path(), "high"), Some(65_536));
        assert_eq!(high_owner(root.path(), "low"), None);
    }
}
