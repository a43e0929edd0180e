//! Builds small images for tests.

use std::io::Write as _;
use std::process::{Command, Stdio};

use kit_oci::{Descriptor, Digest, Manifest, OCI_CONFIG, OCI_LAYER_GZIP};
use serde_json::{Value, json};

#[derive(Clone, Debug)]
pub(crate) struct Image {
    pub(crate) config: Vec<u8>,
    pub(crate) layers: Vec<Vec<u8>>,
    pub(crate) manifest: Vec<u8>,
    /// The digests of the plain archives.
    pub(crate) tars: Vec<Digest>,
}

impl Image {
    /// One layer for each list of files; `run` is the image's run configuration.
    pub(crate) fn new(layers: &[&[&str]], run: &Value) -> Self {
        let archives: Vec<_> = layers.iter().map(|names| archive(names)).collect();
        Self::from_archives(&archives, run, "amd64")
    }

    pub(crate) fn from_archives(archives: &[Vec<u8>], run: &Value, architecture: &str) -> Self {
        let tars: Vec<_> = archives.iter().map(|tar| Digest::sha256(tar)).collect();
        let layers: Vec<_> = archives.iter().map(|tar| gzip(tar)).collect();
        let config = json!({
            "architecture": architecture, "os": "linux", "config": run,
            "rootfs": {"type": "layers", "diff_ids": tars},
        });
        let config = config.to_string().into_bytes();
        let parts =
            layers.iter().map(|layer| Descriptor::from_bytes(OCI_LAYER_GZIP, layer)).collect();
        let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), parts);
        let manifest = serde_json::to_vec(&manifest).unwrap();
        Self { config, layers, manifest, tars }
    }

    pub(crate) fn digest(&self) -> Digest {
        Digest::sha256(&self.manifest)
    }

    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Vec<u8>> {
        std::iter::once(&self.config).chain(&self.layers)
    }
}

/// A tar archive in which each file contains its own name.
pub(crate) fn archive(names: &[&str]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for name in names {
        let mut header = tar::Header::new_gnu();
        // Bypasses the tar crate's path validation.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_size(name.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_cksum();
        archive.append(&header, name.as_bytes()).unwrap();
    }
    archive.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = Command::new("gzip");
    let gzip = gzip.args(["-c", "-n"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut gzip = gzip.spawn().unwrap();
    // The samples fit into the pipes.
    gzip.stdin.take().unwrap().write_all(bytes).unwrap();
    gzip.wait_with_output().unwrap().stdout
}
