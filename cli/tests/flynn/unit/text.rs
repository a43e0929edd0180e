//! Tests of `text`.

use cli::internals::text::{DecodeError, decode};

#[test]
fn byte_order_marks_are_stripped() {
    let wide = |mark: [u8; 2], bytes: fn(u16) -> [u8; 2]| {
        let units = "A=ü\n".encode_utf16().flat_map(bytes);
        mark.into_iter().chain(units).collect::<Vec<u8>>()
    };
    let files = [
        "A=ü\n".as_bytes().to_vec(),
        "\u{feff}A=ü\n".as_bytes().to_vec(),
        wide([0xFF, 0xFE], u16::to_le_bytes),
        wide([0xFE, 0xFF], u16::to_be_bytes),
    ];
    for file in files {
        assert_eq!(decode(&file).as_deref(), Ok("A=ü\n"));
    }
    assert_eq!(decode(b"A=1\nB=\xfc\n"), Err(DecodeError::Utf8(2)));
    assert_eq!(decode(b"\xff\xfeA"), Err(DecodeError::Utf16));
}
