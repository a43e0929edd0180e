//! Reads and writes the archives of `mongodump`, as mongo-tools specifies them.
//!
//! An archive is a magic number, a block with a header and the description of each collection, and then blocks of
//! documents, each after a header that names their collection. A collection's last block has a checksum instead.
//! Every block ends with a terminator.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use appliance_provider::{ApiError, Result, failure};
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::extjson::{self, integer, text};

const MAGIC: [u8; 4] = 0x8199_e26d_u32.to_le_bytes();
const TERMINATOR: [u8; 4] = [0xff; 4];
const FORMAT_VERSION: &str = "0.1";
/// The tool that our own archives name.
const TOOL: &str = "flynn";
/// The database that our own archives name, whichever they come from.
const DATABASE: &str = "app";
/// The server's limit for a document, with its allowance for internal ones.
pub(super) const MAX_DOCUMENT: usize = (16 << 20) + (16 << 10);
/// The limit for the descriptions of all collections together.
pub(super) const MAX_PRELUDE: usize = 8 << 20;
/// What the server's limit of 255 bytes leaves after the name of a database and a dot.
const MAX_NAME: usize = 222;
pub(super) const BUCKETS: &str = "system.buckets.";
/// The one system collection with an app's own data.
pub(super) const FUNCTIONS: &str = "system.js";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Collection,
    View,
    /// A view whose documents are stored in a collection of buckets.
    TimeSeries,
}

#[derive(Clone, Debug)]
pub(super) struct Collection {
    pub name: String,
    /// The arguments of the command `create`.
    pub options: Value,
    pub indexes: Vec<Value>,
}

impl Collection {
    /// From an entry of `listCollections`.
    pub(super) fn listed(entry: &Value) -> Self {
        Self {
            name: text(&entry["name"]).to_owned(),
            options: entry["options"].clone(),
            indexes: Vec::new(),
        }
    }

    /// From the metadata that `mongodump` writes.
    pub(super) fn described(name: String, metadata: &Value) -> Self {
        let indexes = extjson::items(&metadata["indexes"]).to_vec();
        Self { name, options: metadata["options"].clone(), indexes }
    }

    pub(super) fn kind(&self) -> Kind {
        match (self.options.get("timeseries"), self.options.get("viewOn")) {
            (Some(_), _) => Kind::TimeSeries,
            (None, Some(_)) => Kind::View,
            (None, None) => Kind::Collection,
        }
    }

    /// The name after `prefix`, or its hash if the server would refuse that length.
    pub(super) fn prefixed(&self, prefix: &str) -> String {
        if prefix.is_empty() || self.buckets().len() + prefix.len() + self.name.len() <= MAX_NAME {
            return format!("{prefix}{}", self.name);
        }
        format!("{prefix}{}", hex::encode(digest(&SHA256, self.name.as_bytes())))
    }

    /// The collection that stores the documents, if this one's name has `prefix`.
    pub(super) fn storage(&self, prefix: &str) -> String {
        format!("{}{}", self.buckets(), self.prefixed(prefix))
    }

    fn buckets(&self) -> &'static str {
        if self.kind() == Kind::TimeSeries { BUCKETS } else { "" }
    }

    /// Whether the server maintains it by itself.
    pub(super) fn is_internal(&self) -> bool {
        self.name.starts_with("system.") && self.name != FUNCTIONS
    }
}

/// CRC-64 with the ECMA polynomial, as Go computes it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checksum(u64);

/// The table `n` has the effect of a byte that `n` more bytes follow, so that eight can be added at once.
static CRC_TABLES: [[u64; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u64;
        let mut bit = 0;
        while bit < 64 {
            crc = crc >> 1 ^ if crc & 1 == 1 { 0xc96c_5795_d787_0f42 } else { 0 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

impl Checksum {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        let mut crc = !self.0;
        let (words, rest) = bytes.as_chunks();
        for word in words {
            let mixed = (crc ^ u64::from_le_bytes(*word)).to_be_bytes();
            crc = 0;
            let mut position = 0;
            while position < 8 {
                crc ^= CRC_TABLES[position][mixed[position] as usize];
                position += 1;
            }
        }
        for byte in rest {
            crc = CRC_TABLES[0][(crc as u8 ^ byte) as usize] ^ crc >> 8;
        }
        self.0 = !crc;
    }
}

pub(super) fn prelude(
    server_version: &str,
    collections: &[Collection],
) -> Result<Vec<u8>, extjson::Invalid> {
    let header = json!({
        "concurrent_collections": 1, "version": FORMAT_VERSION, "server_version": server_version, "tool_version": TOOL,
    });
    let mut bytes = [&MAGIC[..], &extjson::encode(&header)?].concat();
    for collection in collections {
        let Collection { name, options, indexes } = collection;
        let kind = match collection.kind() {
            Kind::Collection => "collection",
            Kind::View => "view",
            Kind::TimeSeries => "timeseries",
        };
        let metadata =
            json!({"options": options, "indexes": indexes, "collectionName": name, "type": kind});
        let metadata = metadata.to_string();
        bytes.extend(extjson::encode(
            &json!({"db": DATABASE, "collection": name, "metadata": metadata, "size": 0, "type": kind}),
        )?);
    }
    bytes.extend(TERMINATOR);
    Ok(bytes)
}

/// A block of encoded documents, or with `last` the end of a collection.
pub(super) fn block(
    storage: &str,
    documents: &[u8],
    last: Option<Checksum>,
) -> Result<Vec<u8>, extjson::Invalid> {
    let crc = json!({"$numberLong": last.unwrap_or_default().0.cast_signed().to_string()});
    let header = json!({"db": DATABASE, "collection": storage, "EOF": last.is_some(), "CRC": crc});
    Ok([&extjson::encode(&header)?[..], documents, &TERMINATOR].concat())
}

/// The position of a collection in [`Reader::collections`], and the checksum of its documents so far.
type Unfinished = BTreeMap<(String, String), (usize, Checksum)>;

/// A file, or the stream of a move.
type Input<'a> = Box<dyn AsyncBufRead + Send + Unpin + 'a>;

pub(super) struct Reader<'a> {
    input: Input<'a>,
    pub server_version: String,
    /// Whether [`prelude`] wrote it.
    pub is_ours: bool,
    /// Each collection with its database.
    pub collections: Vec<(String, Collection)>,
    unfinished: Unfinished,
    /// The database and storage of the block that is being read.
    block: Option<(String, String)>,
}

fn damaged() -> ApiError {
    ApiError::validation_plain("the MongoDB archive is damaged")
}

fn unreadable(error: &io::Error) -> ApiError {
    match error.kind() == io::ErrorKind::UnexpectedEof {
        true => ApiError::validation_plain("the MongoDB archive is truncated"),
        false => failure("cannot read the archive", error),
    }
}

impl<'a> Reader<'a> {
    pub(super) async fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).await.map_err(|error| unreadable(&error))?;
        Self::new(Box::new(BufReader::with_capacity(1 << 20, file))).await
    }

    /// Reads the descriptions of the collections.
    pub(super) async fn new(mut input: Input<'a>) -> Result<Self> {
        let mut magic = [0; 4];
        if let Err(error) = input.read_exact(&mut magic).await
            && error.kind() != io::ErrorKind::UnexpectedEof
        {
            return Err(unreadable(&error));
        }
        if magic != MAGIC {
            return Err(ApiError::validation_plain(
                "the file is not a MongoDB archive: restore the directory that mongodump writes, or the file of `mongodump --archive`",
            ));
        }
        let header = read_document(&mut input).await?.ok_or_else(damaged)?;
        let header = extjson::decode(&header).map_err(|_| damaged())?;
        if header["version"] != FORMAT_VERSION {
            return Err(ApiError::validation_plain(
                "the MongoDB archive has a newer format than this version reads",
            ));
        }
        let (mut collections, mut unfinished, mut size) = (Vec::new(), Unfinished::new(), 0);
        while let Some(entry) = read_document(&mut input).await? {
            size += entry.len();
            if size > MAX_PRELUDE {
                return Err(ApiError::validation_plain(
                    "the MongoDB archive has too many collections",
                ));
            }
            let (database, collection) = describe(&entry).ok_or_else(damaged)?;
            let key = (database.clone(), collection.storage(""));
            if unfinished.insert(key, (collections.len(), Checksum::default())).is_some() {
                return Err(damaged());
            }
            collections.push((database, collection));
        }
        let server_version = text(&header["server_version"]).to_owned();
        let is_ours = header["tool_version"] == TOOL;
        Ok(Self { input, server_version, is_ours, collections, unfinished, block: None })
    }

    /// The next document and the position of its collection. `None` only at the end of a complete, intact archive.
    pub(super) async fn next(&mut self) -> Result<Option<(usize, Vec<u8>)>> {
        loop {
            let Some(key) = &self.block else {
                if self.input.fill_buf().await.map_err(|error| unreadable(&error))?.is_empty() {
                    return self.check_complete().map(|()| None);
                }
                self.start_block().await?;
                continue;
            };
            let Some(document) = read_document(&mut self.input).await? else {
                self.block = None;
                continue;
            };
            let (position, checksum) = self.unfinished.get_mut(key).ok_or_else(damaged)?;
            checksum.update(&document);
            return Ok(Some((*position, document)));
        }
    }

    async fn start_block(&mut self) -> Result<()> {
        let header = read_document(&mut self.input).await?.ok_or_else(damaged)?;
        let header = extjson::decode(&header).map_err(|_| damaged())?;
        let key = (text(&header["db"]).to_owned(), text(&header["collection"]).to_owned());
        if header["EOF"] == true {
            let (_, checksum) = self.unfinished.remove(&key).ok_or_else(damaged)?;
            if integer(&header["CRC"]) != Some(checksum.0.cast_signed()) {
                return Err(damaged());
            }
        }
        self.block = Some(key);
        Ok(())
    }

    /// Some versions of `mongodump` write no block for a view.
    fn check_complete(&self) -> Result<()> {
        let mut missing =
            self.unfinished.values().map(|(position, _)| &self.collections[*position].1);
        match missing.any(|collection| collection.kind() != Kind::View) {
            true => Err(unreadable(&io::ErrorKind::UnexpectedEof.into())),
            false => Ok(()),
        }
    }
}

/// `None` for a terminator.
async fn read_document(input: &mut Input<'_>) -> Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    input.read_exact(&mut length).await.map_err(|error| unreadable(&error))?;
    if length == TERMINATOR {
        return Ok(None);
    }
    let size = u32::from_le_bytes(length) as usize;
    if !(5..=MAX_DOCUMENT).contains(&size) {
        return Err(damaged());
    }
    let mut document = vec![0; size];
    document[..4].copy_from_slice(&length);
    input.read_exact(&mut document[4..]).await.map_err(|error| unreadable(&error))?;
    Ok(Some(document))
}

fn describe(entry: &[u8]) -> Option<(String, Collection)> {
    let entry = extjson::decode(entry).ok()?;
    // The oplog and the lists of users and roles have no metadata.
    let metadata = match text(&entry["metadata"]) {
        "" => Value::Null,
        written => serde_json::from_str(written).ok()?,
    };
    let collection = Collection::described(entry["collection"].as_str()?.to_owned(), &metadata);
    Some((entry["db"].as_str()?.to_owned(), collection))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn count(bytes: &[u8]) -> Result<usize> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let (mut reader, mut count) = (Reader::open(file.path()).await?, 0);
        while reader.next().await?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    #[test]
    fn the_checksum_has_the_standard_check_value() {
        let mut checksum = Checksum::default();
        [&b"1234"[..], b"56789"].iter().for_each(|part| checksum.update(part));
        assert_eq!(checksum.0, 0x995d_c9bb_df19_39fa);
        let mut at_once = Checksum::default();
        at_once.update(b"123456789");
        assert_eq!(at_once.0, checksum.0);
    }

    #[tokio::test]
    async fn every_truncation_and_a_changed_document_are_noticed() {
        let items =
            Collection { name: "items".to_owned(), options: json!({}), indexes: Vec::new() };
        let document = extjson::encode(&json!({"a": "text"})).unwrap();
        let mut checksum = Checksum::default();
        checksum.update(&document);
        let mut bytes =
            [prelude("8.0.0", &[items]).unwrap(), block("items", &document, None).unwrap()]
                .concat();
        let letter = bytes.len() - TERMINATOR.len() - 3;
        bytes.extend(block("items", &[], Some(checksum)).unwrap());
        assert_eq!(count(&bytes).await.unwrap(), 1);
        for end in MAGIC.len()..bytes.len() {
            assert_eq!(
                count(&bytes[..end]).await.unwrap_err().message,
                "the MongoDB archive is truncated"
            );
        }
        bytes[letter] ^= 1;
        assert_eq!(count(&bytes).await.unwrap_err().message, damaged().message);
    }
}
