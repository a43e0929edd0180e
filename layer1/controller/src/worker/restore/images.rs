//! Puts the files of images back into the blob store, from the rows of its table `file_chunks` in the backup.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::time::Duration;

use controller_api::{Artifact, META_BLOBSTORE};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use kit_artifact::ImageManifest;
use kit_backup::{Backup, BackupError, Stream};
use kit_diagnostics::with_causes;
use kit_http::{ClientError, Request};

use super::archive::{self, Archive};
use super::dump::Dump;
use super::{Run, Step, temporary};
use crate::apps::releases::deletion::layer_description;
use crate::store::artifacts::BLOBSTORE;
use crate::worker::runner::Failure;

/// The contents that were in the database, and those that were in a bucket. Both are in the binary format of `COPY`.
const ENTRIES: [&str; 2] = ["blobs.pgcopy", "bucket-blobs.pgcopy"];
/// The signature, the flags and the length of an empty extension.
const HEADER: u64 = 19;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

struct File {
    name: String,
    content_type: String,
    size: u64,
    /// The entry, offset and length of each chunk, by its offset in the file.
    chunks: BTreeMap<u64, (&'static str, u64, u64)>,
}

impl Run<'_> {
    pub(super) async fn load_images(&self, archive: &Archive) -> Step<()> {
        let blobs = &self.worker.0.blobs;
        let failed = |error: ClientError| {
            temporary(format!("cannot store an image: {}", with_causes(&error)))
        };
        let wanted =
            BTreeMap::from_iter(self.operation.progress.plan.images.iter().flat_map(files_of));
        let mut missing = BTreeMap::new();
        for (name, is_required) in wanted {
            let response =
                blobs.send_raw(Request::new(Method::HEAD, &name)).await.map_err(failed)?;
            if response.status() == StatusCode::NOT_FOUND {
                missing.insert(name, is_required);
            } else if !response.status().is_redirection() {
                response.checked().await.map_err(failed)?;
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        for file in archive.read(move |backup| locate(backup, &missing)).await? {
            let mut parts = Vec::new();
            for (entry, offset, length) in file.chunks.into_values() {
                parts.push(archive.range(entry, offset, length)?);
            }
            let request = Request::new(Method::PUT, &file.name).timeout(UPLOAD_TIMEOUT);
            let request = request.header(CONTENT_TYPE, &file.content_type).map_err(failed)?;
            blobs.send(request.body_stream(archive::body(parts))).await.map_err(failed)?;
        }
        Ok(())
    }
}

/// The paths of an image's files in the blob store, each with whether jobs need it.
fn files_of(image: &Artifact) -> Vec<(String, bool)> {
    if !image.meta.contains_key(META_BLOBSTORE) {
        return Vec::new();
    }
    let manifest = image.manifest.clone().unwrap_or_default();
    let manifest: ImageManifest = serde_json::from_value(manifest).unwrap_or_default();
    let mut urls = vec![(image.uri.split('#').next().unwrap_or_default().to_owned(), false)];
    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
        urls.push((image.layer_url_template.replace("{id}", layer.id.as_str()), true));
        urls.extend(layer_description(layer).map(|url| (url, false)));
    }
    let path = |(url, is_required): (String, bool)| {
        Some((
            url.strip_prefix(BLOBSTORE).filter(|it| it.starts_with('/'))?.to_owned(),
            is_required,
        ))
    };
    urls.into_iter().filter_map(path).collect()
}

/// Those of the files that the backup has in full. Fails if it lacks a required one.
fn locate(backup: &Backup, wanted: &BTreeMap<String, bool>) -> Step<Vec<File>> {
    let rows = Dump::of(backup, "blobstore")?
        .select(&["files"], |row| wanted.contains_key(row.text("name")))?;
    let mut files = BTreeMap::new();
    for row in rows.of("files") {
        let (name, content_type) = (row.text("name").to_owned(), row.text("type").to_owned());
        let file = File { name, content_type, size: row.parsed("size")?, chunks: BTreeMap::new() };
        files.insert(row.text("file_id").replace('-', ""), file);
    }
    for entry in ENTRIES {
        match backup.stream(entry) {
            Err(BackupError::Missing(_)) => {}
            stream => index(entry, stream?, &mut files)?,
        }
    }
    let is_whole = |file: &File| {
        let next = |end: u64, (at, chunk): (&u64, &(&str, u64, u64))| {
            (*at == end).then_some(end + chunk.2)
        };
        file.chunks.iter().try_fold(0, next) == Some(file.size)
    };
    let files = Vec::from_iter(files.into_values().filter(is_whole));
    let is_lost = |(name, is_required): &(&String, &bool)| {
        **is_required && files.iter().all(|it| it.name != **name)
    };
    if let Some((name, _)) = wanted.iter().find(is_lost) {
        return Err(Failure::Final(format!(
            "the backup lacks the layer {name}: use another backup"
        )));
    }
    Ok(files)
}

/// Notes where the chunks of the files are. Each row begins with the columns `file_id`, `at` and `data`.
fn index(
    entry: &'static str,
    stream: Stream,
    files: &mut BTreeMap<String, File>,
) -> io::Result<()> {
    let mut input = Input { stream, offset: 0 };
    input.skip(HEADER)?;
    while let Ok(columns @ 3..) = u16::try_from(i16::from_be_bytes(input.bytes()?)) {
        let id = hex::encode(input.field::<16>()?);
        let at = u64::from_be_bytes(input.field()?);
        for column in 2..columns {
            let length = u64::from(u32::from_be_bytes(input.bytes()?));
            if let Some(file) = files.get_mut(&id).filter(|_| column == 2) {
                file.chunks.insert(at, (entry, input.offset, length));
            }
            input.skip(length)?;
        }
    }
    Ok(())
}

struct Input {
    stream: Stream,
    offset: u64,
}

impl Input {
    fn skip(&mut self, count: u64) -> io::Result<()> {
        self.offset += count;
        self.stream.skip(count)
    }

    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.offset += N as u64;
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    /// A value of a fixed size, after its length.
    fn field<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        self.skip(4)?;
        self.bytes()
    }
}
