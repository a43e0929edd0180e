//! Decodes the text files that users write: UTF-8, or UTF-16 with a byte order mark.
#![forbid(unsafe_code)]

use std::io;

use encoding_rs::{DecoderResult, UTF_8};

/// Where and why a file is not text. It does not quote the file, which may contain secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {problem}")]
pub struct DecodeError {
    pub line: usize,
    pub problem: Problem,
}

/// What is wrong with a line, and the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("is not valid {encoding}: save the file as UTF-8")]
    Malformed { encoding: &'static str },
    #[error(
        "contains a NUL character, as in UTF-32 or in UTF-16 without a byte order mark: save the file as UTF-8"
    )]
    Nul,
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Returns a file's text without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.unwrap_or_default());
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);

    let (end, problem) = match text.find('\0') {
        Some(offset) => (offset, Problem::Nul),
        None if result == DecoderResult::InputEmpty => return Ok(text),
        None => (text.len(), Problem::Malformed { encoding: decoder.encoding().name() }),
    };
    let line = 1 + text[..end].replace("\r\n", "\n").matches(['\r', '\n']).count();
    Err(DecodeError { line, problem })
}

/// Like [`decode`], but invalid bytes become U+FFFD. It is for files that are already stored or are only searched.
pub fn decode_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_are_followed_and_removed() {
        let text = "A=ü😀\u{fffd}\r\n";
        let marked = format!("\u{feff}{text}");
        let files: [Vec<u8>; 4] = [
            text.into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for file in files {
            assert_eq!(decode(&file).as_deref(), Ok(text));
            assert_eq!(decode_lossy(&file), text);
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        for (bytes, expected) in [
            (&b"a\r\n# K\xf6ln\r\n"[..], "line 2 is not valid UTF-8: save the file as UTF-8"),
            (b"a\rb\r\xe2\x82", "line 3 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a", "line 1 is not valid UTF-16BE"),
            (b"a\nb\0\n\0", "line 2 contains a NUL character"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 contains a NUL character"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        assert_eq!(decode_lossy(b"\xef\xbb\xbfK\xf6ln"), "K\u{fffd}ln");
    }
}
