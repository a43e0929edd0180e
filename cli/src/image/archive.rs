//! Reads image archives: the output of `docker save`, and the OCI image layout as a tar or a directory. Entries of a
//! tar are read in place.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use futures_util::StreamExt as _;
use kit_oci::{
    Compression, Descriptor, Digest, ImageConfig, MAX_DOCUMENT, Manifest, OCI_CONFIG, OCI_LAYER,
    OCI_LAYER_GZIP, OCI_LAYER_ZSTD, Platform,
};
use serde::Deserialize;
use tempfile::{NamedTempFile, TempPath};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio_util::io::ReaderStream;

use super::layout::blob_name;
use super::{Blob, Image, MAX_INDEXES, Source, Step, follow, local_platform_hint};
use crate::error::Error;

/// The maximum number of entries. An image has a few per layer.
const MAX_ENTRIES: usize = 10_000;
/// Bytes that are read at a time.
const CHUNK_SIZE: usize = 256 << 10;
/// The list of images that `docker save` writes, and the index of an OCI layout.
pub const SAVED_IMAGES: &str = "manifest.json";
pub const LAYOUT_INDEX: &str = "index.json";

/// The path in `oci-archive:FILE`, `docker-archive:FILE` or `oci:DIRECTORY`.
pub(super) fn file_of(reference: &str) -> Option<&str> {
    let kinds = ["oci-archive:", "docker-archive:", "oci:"];
    kinds.into_iter().find_map(|kind| reference.strip_prefix(kind))
}

/// An archive with one image or several.
#[derive(Debug)]
pub struct Archive {
    /// The name used in messages.
    name: String,
    files: Files,
    blobs: BTreeMap<Digest, Part>,
    /// A temporary tar, which is deleted on drop.
    _temporary: Option<TempPath>,
}

#[derive(Debug)]
enum Files {
    Directory(PathBuf),
    Tar(BTreeMap<String, Part>),
}

/// A range of a file on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    file: PathBuf,
    offset: u64,
    size: u64,
}

/// An image in the list of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    layers: Vec<String>,
}

impl Archive {
    /// Opens a tar, which may be compressed with gzip, or a directory.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let name = path.display().to_string();
        if path.is_dir() {
            let files = Files::Directory(path.to_owned());
            return Ok(Self { name, files, blobs: BTreeMap::new(), _temporary: None });
        }
        match compression(path).map_err(Error::io(format!("cannot read {name}")))? {
            Compression::None => {
                let files = index(&name, path)?;
                Ok(Self { name, files, blobs: BTreeMap::new(), _temporary: None })
            }
            Compression::Gzip => {
                let unpacked = gunzip(path).map_err(Error::io(format!("cannot read {name}")))?;
                Self::from_temporary(name, unpacked)
            }
            Compression::Zstd => Err(Error::msg(format!("{name} is compressed with zstd"))
                .hint("decompress it with `zstd -d` first")),
        }
    }

    /// Opens a temporary tar and takes ownership of it.
    pub(super) fn from_temporary(name: String, tar: NamedTempFile) -> Result<Self, Error> {
        let path = tar.into_temp_path();
        let files = index(&name, &path)?;
        Ok(Self { name, files, blobs: BTreeMap::new(), _temporary: Some(path) })
    }

    /// The archive's only image, or the one for `platform`.
    pub fn into_image(self, platform: &Platform) -> Result<Image, Error> {
        if self.files.find(SAVED_IMAGES).is_some() {
            self.into_saved_image(platform)
        } else if self.files.find(LAYOUT_INDEX).is_some() {
            self.into_layout_image(platform)
        } else {
            let text = "contains no image: it has neither manifest.json nor index.json";
            Err(Error::msg(format!("{} {text}", self.name)))
        }
    }

    /// `docker save` omits the manifest, so it is rebuilt from the configuration and the layers.
    fn into_saved_image(mut self, platform: &Platform) -> Result<Image, Error> {
        let images: Vec<SavedImage> = serde_json::from_slice(&self.read(SAVED_IMAGES)?)
            .map_err(Error::about(format!("invalid manifest.json in {}", self.name)))?;
        let [saved] = images.as_slice() else {
            let count = images.len();
            return Err(Error::msg(format!("{} contains {count} images", self.name))
                .hint("save only the image that you want to deploy"));
        };
        let config = self.read(&saved.config)?;
        // Docker lists one platform of a multi-platform image here. The others are only in the index.
        let is_other = ImageConfig::parse(&config).is_ok_and(|it| !it.platform.runs_on(platform));
        if is_other && self.files.find(LAYOUT_INDEX).is_some() {
            return self.into_layout_image(platform);
        }
        let layers: Result<Vec<_>, _> = saved.layers.iter().map(|name| self.layer(name)).collect();
        let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), layers?);
        let document = serde_json::to_vec(&manifest);
        let document = document.map_err(Error::about("cannot encode the manifest"))?;
        Image::new(document, manifest, config, platform, Source::Archive(self))
    }

    /// Describes a layer of `docker save` and remembers where it is.
    fn layer(&mut self, name: &str) -> Result<Descriptor, Error> {
        let part = self.find(name)?;
        let failed = || Error::io(format!("cannot read {name} in {}", self.name));
        let start = part.read(4).map_err(failed())?;
        let media_type = match Compression::detect(&start) {
            Compression::None => OCI_LAYER,
            Compression::Gzip => OCI_LAYER_GZIP,
            Compression::Zstd => OCI_LAYER_ZSTD,
        };
        let digest = part.digest().map_err(failed())?;
        let descriptor = Descriptor::new(media_type, digest.clone(), part.size);
        self.blobs.insert(digest, part);
        Ok(descriptor)
    }

    fn into_layout_image(mut self, platform: &Platform) -> Result<Image, Error> {
        let mut document = self.read(LAYOUT_INDEX)?;
        for _ in 0..MAX_INDEXES {
            match follow(&document, "", platform)? {
                // An index also names the platforms that were not pulled.
                Step::Next(digest) if self.files.find(&blob_name(&digest)).is_none() => {
                    let name = &self.name;
                    let text = format!("{name} has no image for {platform}: {digest} is missing");
                    return Err(Error::msg(text).hint(local_platform_hint(platform)));
                }
                Step::Next(digest) => document = self.read_blob(&digest)?,
                Step::Image(manifest) => {
                    let config = self.read_blob(&manifest.config.digest)?;
                    for layer in &manifest.layers {
                        let part = self.find(&blob_name(&layer.digest))?;
                        self.blobs.insert(layer.digest.clone(), part);
                    }
                    let source = Source::Archive(self);
                    return Image::new(document, *manifest, config, platform, source);
                }
            }
        }
        Err(Error::msg(format!("invalid image {}: its indexes are nested too deeply", self.name)))
    }

    /// Opens a layer for reading.
    pub(super) async fn open_blob(&self, digest: &Digest) -> Result<Blob, Error> {
        let missing = || Error::msg(format!("layer {digest} not found in {}", self.name));
        let part = self.blobs.get(digest).ok_or_else(missing)?;
        let opened = part.open().await;
        opened.map_err(Error::io(format!("cannot read {}", self.name)))
    }

    fn find(&self, name: &str) -> Result<Part, Error> {
        let missing = || Error::msg(format!("invalid archive {}: {name} is missing", self.name));
        self.files.find(name).ok_or_else(missing)
    }

    /// Reads a small entry into memory.
    fn read(&self, name: &str) -> Result<Vec<u8>, Error> {
        let part = self.find(name)?;
        if part.size > MAX_DOCUMENT as u64 {
            return Err(Error::msg(format!("{name} in {} is larger than 4 MiB", self.name)));
        }
        part.read(part.size).map_err(Error::io(format!("cannot read {name} in {}", self.name)))
    }

    fn read_blob(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let bytes = self.read(&blob_name(digest))?;
        if digest.matches(&bytes) {
            return Ok(bytes);
        }
        Err(Error::msg(format!("invalid archive {}: digest mismatch for {digest}", self.name)))
    }
}

impl Files {
    fn find(&self, name: &str) -> Option<Part> {
        match self {
            Self::Tar(parts) => parts.get(&normalize(Path::new(name))?).cloned(),
            Self::Directory(dir) => {
                let name = normalize(Path::new(name))?;
                name.split('/').try_for_each(kit_archive::portable::check_name).ok()?;
                let file = dir.join(name);
                let found = std::fs::metadata(&file).ok().filter(std::fs::Metadata::is_file)?;
                Some(Part { file, offset: 0, size: found.len() })
            }
        }
    }
}

impl Part {
    /// The first `length` bytes, or all when there are fewer.
    pub fn read(&self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.reader()?.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn reader(&self) -> io::Result<io::Take<File>> {
        let mut file = File::open(&self.file)?;
        file.seek(SeekFrom::Start(self.offset))?;
        Ok(file.take(self.size))
    }

    pub fn digest(&self) -> io::Result<Digest> {
        Ok(super::layout::hash(self.reader()?)?.0)
    }

    async fn open(&self) -> io::Result<Blob> {
        let mut file = tokio::fs::File::open(&self.file).await?;
        file.seek(SeekFrom::Start(self.offset)).await?;
        Ok(ReaderStream::with_capacity(file.take(self.size), CHUNK_SIZE).boxed())
    }
}

fn index(name: &str, tar: &Path) -> Result<Files, Error> {
    parts(tar).map(Files::Tar).map_err(Error::io(format!("{name} is not a valid image archive")))
}

/// Indexes the files of a tar. Older Docker versions store a repeated layer once and link to it.
pub fn parts(tar: &Path) -> io::Result<BTreeMap<String, Part>> {
    let mut archive = tar::Archive::new(File::open(tar)?);
    let (mut parts, mut links) = (BTreeMap::new(), Vec::new());
    for (count, entry) in archive.entries_with_seek()?.enumerate() {
        if count == MAX_ENTRIES {
            return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")));
        }
        let entry = entry?;
        let Some(name) = normalize(&entry.path()?) else { continue };
        let kind = entry.header().entry_type();
        if kind.is_file() {
            let (offset, size) = (entry.raw_file_position(), entry.size());
            parts.insert(name, Part { file: tar.to_owned(), offset, size });
        } else if let Some(target) = entry.link_name()? {
            let dir = Path::new(&name).parent().filter(|_| kind.is_symlink());
            links.push((name.clone(), dir.unwrap_or(Path::new("")).join(target)));
        }
    }
    for (name, target) in links {
        let linked = normalize(&target).and_then(|target| parts.get(&target).cloned());
        if let Some(part) = linked {
            parts.insert(name, part);
        }
    }
    Ok(parts)
}

/// Resolves `.` and `..`. Returns `None` if the path escapes the archive.
pub fn normalize(path: &Path) -> Option<String> {
    let mut names: Vec<&str> = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_str()?),
            Component::CurDir => {}
            Component::ParentDir => drop(names.pop()?),
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(names.join("/"))
}

fn compression(path: &Path) -> io::Result<Compression> {
    let mut start = Vec::new();
    File::open(path)?.take(4).read_to_end(&mut start)?;
    Ok(Compression::detect(&start))
}

fn gunzip(path: &Path) -> io::Result<NamedTempFile> {
    let mut unpacked = NamedTempFile::new()?;
    io::copy(&mut MultiGzDecoder::new(File::open(path)?), &mut unpacked)?;
    Ok(unpacked)
}
