//! Decodes an app's text files, with any line endings.

/// A file's text with `\n` as its line ending.
pub fn decode(bytes: &[u8]) -> Result<String, kit_text::DecodeError> {
    kit_text::decode(bytes).map(|text| unix_lines(&text))
}

/// Like [`decode`], but never fails. Stored slugs have Procfiles with invalid bytes.
pub fn decode_lossy(bytes: &[u8]) -> String {
    unix_lines(&kit_text::decode_lossy(bytes))
}

fn unix_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Procfile;

    #[test]
    fn line_endings_are_normalized() {
        assert_eq!(decode(b"a\r\nb\rc\n").as_deref(), Ok("a\nb\nc\n"));
    }

    #[test]
    fn a_stored_procfile_may_have_invalid_bytes() {
        let stored = b"\xef\xbb\xbfweb: a\r\n# K\xf6ln\r\n";
        assert!(decode(stored).is_err());
        assert_eq!(Procfile::parse(&decode_lossy(stored)).command("web"), Some("a"));
    }
}
