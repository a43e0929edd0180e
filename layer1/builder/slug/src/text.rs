//! Decodes small text files: UTF-8 with or without a byte order mark, or UTF-16 as Windows PowerShell writes it, with
//! any line endings.

/// Decodes a file and normalizes line endings to `\n`. Invalid bytes become replacement characters.
pub fn text(bytes: &[u8]) -> String {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8_lossy(rest).into_owned(),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (units, _) = bytes.as_chunks::<2>();
    char::decode_utf16(units.iter().map(|bytes| unit(*bytes)))
        .map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_endings_are_normalized() {
        let want = "web: node ü.js\nclock: c\n";
        let windows = want.replace('\n', "\r\n");
        let utf16 = |unit: fn(u16) -> [u8; 2]| {
            let marked = format!("\u{feff}{windows}");
            marked.encode_utf16().flat_map(unit).collect::<Vec<u8>>()
        };
        for saved in [
            want.as_bytes().to_vec(),
            windows.clone().into_bytes(),
            want.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{windows}").into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(text(&saved), want, "{saved:?}");
        }
        assert_eq!(text(b"\xff\xfea"), "", "half a character is none");
        assert_eq!(text(b""), "");
    }
}
