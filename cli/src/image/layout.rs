//! Writes an image as a tar in the OCI layout, with a `manifest.json` for older versions of `docker load`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use flate2::read::MultiGzDecoder;
use kit_oci::{
    Algorithm, Descriptor, Digest, Hasher, ImageConfig, Index, Manifest, OCI_CONFIG,
    OCI_LAYER_GZIP, OCI_MANIFEST,
};
use serde_json::json;

/// A layer on disk.
#[derive(Clone, Debug)]
pub struct LayerFile {
    pub(crate) file: PathBuf,
    pub descriptor: Descriptor,
    /// The digest of its uncompressed tar.
    pub diff_id: Digest,
}

impl LayerFile {
    /// Reads a tar that is compressed with gzip.
    pub fn of_gzip(file: PathBuf) -> io::Result<Self> {
        let (digest, size) = hash(File::open(&file)?)?;
        let (diff_id, _) = hash(MultiGzDecoder::new(File::open(&file)?))?;
        Ok(Self { file, descriptor: Descriptor::new(OCI_LAYER_GZIP, digest, size), diff_id })
    }
}

/// The SHA-256 digest and the length of a stream.
pub(super) fn hash(mut reader: impl io::Read) -> io::Result<(Digest, u64)> {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let size = io::copy(&mut reader, &mut hasher)?;
    Ok((hasher.finish(), size))
}

/// Writes the image under the name `NAME:latest`.
pub fn write_archive(
    output: &mut dyn Write,
    name: &str,
    config: &ImageConfig,
    layers: &[LayerFile],
) -> io::Result<()> {
    let config = serde_json::to_vec(config)?;
    let descriptors = layers.iter().map(|layer| layer.descriptor.clone()).collect();
    let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), descriptors);
    let document = serde_json::to_vec(&manifest)?;
    let mut image = Descriptor::from_bytes(OCI_MANIFEST, &document);
    image.annotations = [
        ("org.opencontainers.image.ref.name", "latest".to_owned()),
        ("io.containerd.image.name", format!("docker.io/library/{name}:latest")),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into();
    let names: Vec<_> = layers.iter().map(|layer| blob_name(&layer.descriptor.digest)).collect();
    let saved = json!([{"Config": blob_name(&manifest.config.digest),
        "RepoTags": [format!("{name}:latest")], "Layers": names}]);

    let mut tar = tar::Builder::new(output);
    add(&mut tar, "oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    add(&mut tar, "index.json", &serde_json::to_vec(&Index::new(vec![image.clone()]))?)?;
    add(&mut tar, "manifest.json", &serde_json::to_vec(&saved)?)?;
    add(&mut tar, &blob_name(&manifest.config.digest), &config)?;
    add(&mut tar, &blob_name(&image.digest), &document)?;
    for (at, layer) in layers.iter().enumerate() {
        // A repeated layer is stored once.
        if !names[..at].contains(&names[at]) {
            let mut header = header(layer.descriptor.size);
            tar.append_data(&mut header, &names[at], File::open(&layer.file)?)?;
        }
    }
    tar.into_inner()?.flush()
}

pub fn blob_name(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().as_str(), digest.hex())
}

fn add(tar: &mut tar::Builder<&mut dyn Write>, name: &str, content: &[u8]) -> io::Result<()> {
    tar.append_data(&mut header(content.len() as u64), name, content)
}

fn header(size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o644);
    header.set_mtime(0);
    header
}
