//! gzip compression of text responses. A release's files never change, so the results are cached.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use axum::body::Bytes;
use axum::http::HeaderMap;
use axum::http::header::ACCEPT_ENCODING;
use flate2::Compression;
use flate2::write::GzEncoder;

/// Smaller files gain nothing, and larger ones are sent uncompressed.
const SIZES: std::ops::Range<u64> = 1_000..8 << 20;
/// The cache size in bytes. Files that do not fit are compressed for each request.
const CACHE_SIZE: usize = 16 << 20;

/// A cache of compressed files.
#[derive(Debug, Default)]
pub(crate) struct Compressed(Mutex<BTreeMap<PathBuf, Bytes>>);

/// Whether a file of this type and size is worth compressing.
pub(crate) fn is_compressible(media_type: &str, length: u64) -> bool {
    let is_text = media_type.starts_with("text/")
        || media_type.ends_with("json")
        || media_type.ends_with("xml")
        || matches!(media_type, "application/wasm" | "image/bmp" | "font/ttf" | "font/otf");
    is_text && SIZES.contains(&length)
}

pub(crate) fn accepts_gzip(request: &HeaderMap) -> bool {
    let texts = request.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    texts.flat_map(|text| text.split(',')).any(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        let is_named = parts.next().is_some_and(|name| name == "gzip" || name == "*");
        let is_refused = parts.any(|part| {
            part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0_f32))
        });
        is_named && !is_refused
    })
}

impl Compressed {
    /// Returns the gzip-compressed contents of a file.
    pub(crate) async fn file(&self, path: &Path) -> io::Result<Bytes> {
        if let Some(known) = self.files().get(path) {
            return Ok(known.clone());
        }
        let file = path.to_owned();
        let compressed = tokio::task::spawn_blocking(move || {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(&std::fs::read(file)?)?;
            encoder.finish().map(Bytes::from)
        });
        let compressed = compressed.await.map_err(io::Error::other)??;
        let mut files = self.files();
        if files.values().map(Bytes::len).sum::<usize>() + compressed.len() <= CACHE_SIZE {
            files.insert(path.to_owned(), compressed.clone());
        }
        Ok(compressed)
    }

    fn files(&self) -> std::sync::MutexGuard<'_, BTreeMap<PathBuf, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_encoding_is_parsed() {
        for (header, want) in [
            ("gzip, deflate, br", true),
            ("br;q=1.0, gzip;q=0.8", true),
            ("*", true),
            ("gzip;q=0", false),
            ("gzip; q=0.0, br", false),
            ("br", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, header.parse().unwrap())]);
            assert_eq!(accepts_gzip(&headers), want, "{header}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
        assert!(is_compressible("text/css; charset=utf-8", 2000));
        assert!(
            !is_compressible("image/png", 2000) && !is_compressible("text/css; charset=utf-8", 20)
        );
    }
}
