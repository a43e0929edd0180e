//! Detects a dump's format from its first bytes, and reads it as SQL.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek as _, SeekFrom};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::archive;

/// How many bytes decide whether a file is text.
const HEAD: u64 = 512;
/// How many bytes of UTF-16 are decoded at once.
const CHUNK: usize = 8 << 10;
/// How other files begin, and what to tell the user.
const REFUSED: [(&[u8], &str); 5] = [
    (b"-- MySQL dump", "not a PostgreSQL dump, but one of MySQL"),
    (b"-- MariaDB dump", "not a PostgreSQL dump, but one of MySQL"),
    (b"/*M!", "not a PostgreSQL dump, but one of MySQL"),
    (b"REDIS0", "not a PostgreSQL dump, but one of Redis"),
    (
        b"\xff\xfeP\0G\0",
        "the dump was corrupted by PowerShell's > redirection: create it with pg_dump --file",
    ),
];

/// A dump as plain SQL.
pub(super) struct Sql {
    pub(super) reader: Box<dyn Read + Send>,
    /// Whether `pg_restore` writes it.
    pub(super) is_archive: bool,
}

/// Opens an unpacked dump. With `drops`, the SQL of an archive drops its objects before it creates them.
pub(super) fn open(path: &Path, drops: bool) -> io::Result<Sql> {
    if path.is_dir() {
        return Ok(Sql { reader: Box::new(archive::directory(path, drops)?), is_archive: true });
    }
    let (mut file, mut head) = (File::open(path)?, Vec::new());
    file.by_ref().take(HEAD).read_to_end(&mut head)?;
    if let Some((_, why)) = REFUSED.iter().find(|(start, _)| head.starts_with(start)) {
        return Err(io::Error::other(*why));
    }
    if head.starts_with(b"PGDMP") {
        return Ok(Sql { reader: Box::new(archive::custom(path, drops)?), is_archive: true });
    }

    let (encoding, mark) = Encoding::for_bom(&head).unwrap_or((UTF_8, 0));
    file.seek(SeekFrom::Start(mark as u64))?;
    let reader: Box<dyn Read + Send> = if encoding != UTF_8 {
        let decoder = encoding.new_decoder_without_bom_handling();
        Box::new(Utf16 { input: file, decoder: Some(decoder), ready: Cursor::default() })
    } else if head.contains(&0) {
        return Err(io::Error::other("not a PostgreSQL dump"));
    } else {
        // The dump may set another encoding, so the server checks these bytes.
        Box::new(file)
    };
    Ok(Sql { reader, is_archive: false })
}

/// Converts UTF-16 to UTF-8, and fails instead of replacing invalid input.
struct Utf16 {
    input: File,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    ready: Cursor<String>,
}

impl Utf16 {
    /// Decodes the next chunk. Empty at the end of the input.
    fn more(&mut self) -> io::Result<String> {
        let Some(mut decoder) = self.decoder.take() else { return Ok(String::new()) };
        let mut bytes = Vec::new();
        let is_last = self.input.by_ref().take(CHUNK as u64).read_to_end(&mut bytes)? < CHUNK;

        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.unwrap_or_default());
        let (result, _) = decoder.decode_to_string_without_replacement(&bytes, &mut text, is_last);
        if result != DecoderResult::InputEmpty || text.contains('\0') {
            return Err(io::Error::other("the dump is not valid UTF-16: save it as UTF-8"));
        }
        self.decoder = (!is_last).then_some(decoder);
        Ok(text)
    }
}

impl Read for Utf16 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.ready.read(buffer)?;
        if count > 0 || buffer.is_empty() {
            return Ok(count);
        }
        self.ready = Cursor::new(self.more()?);
        self.ready.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The SQL of a file, or the error.
    fn read(bytes: &[u8]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let sql = open(file.path(), false).and_then(|sql| io::read_to_string(sql.reader));
        sql.unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn text_is_converted_to_utf8() {
        assert_eq!(read(b"SELECT 1;"), "SELECT 1;");
        assert_eq!(read("\u{feff}SELECT 'ü';".as_bytes()), "SELECT 'ü';");
        let long = "SELECT '😀ü'; ".repeat(3000);
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let wide: Vec<u8> = format!("\u{feff}{long}").encode_utf16().flat_map(bytes).collect();
            assert_eq!(read(&wide), long);
        }
    }

    #[test]
    fn unsupported_input_is_explained() {
        assert_eq!(read(b"-- MySQL dump 10.13\n"), "not a PostgreSQL dump, but one of MySQL");
        assert_eq!(read(b"\x7fELF\0\0"), "not a PostgreSQL dump");
        assert!(read(b"\xff\xfeP\0G\0D\0M\0P\0").contains("PowerShell"));
        for invalid in [&b"\xff\xfea\0b"[..], b"\xff\xfea\0\0\xd8", b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(read(invalid), "the dump is not valid UTF-16: save it as UTF-8");
        }
    }
}
