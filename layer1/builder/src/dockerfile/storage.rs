//! Reads buildah's records of its images and layers.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use kit_oci::MAX_ID;
use serde::Deserialize;

const MAX_INDEX: u64 = 16 << 20;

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

/// An owner above the range of jobs in a layer of the image with this full name.
pub(super) fn high_owner(root: &Path, image: &str) -> Option<u32> {
    let read = |name: &str| -> Option<Vec<Record>> {
        let file = File::open(root.join(name)).ok()?;
        serde_json::from_reader(BufReader::new(file.take(MAX_INDEX))).ok()
    };
    let (images, layers) =
        (read("overlay-images/images.json")?, read("overlay-layers/layers.json")?);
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
