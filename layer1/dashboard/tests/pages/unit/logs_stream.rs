//! Tests of `pages::logs::stream`.

use dashboard::internals::logs_stream::{MAX_LINE, take_lines};

#[test]
fn lines_are_taken_across_chunks() {
    let line = |text| format!("{{\"msg\":\"{text}\",\"timestamp\":\"2026-03-01T00:00:00Z\"}}\n");
    let text = ["one", "two", "three"].map(line).concat();
    let (first, second) = text.as_bytes().split_at(text.len() - 5);
    let mut buffer = first.to_vec();
    assert_eq!(take_lines(&mut buffer).unwrap().len(), 2);
    buffer.extend(second);
    assert_eq!(take_lines(&mut buffer).unwrap()[0].msg, "three");
    assert!(buffer.is_empty());
    assert!(take_lines(&mut b"not json\n".to_vec()).is_none());
    assert!(take_lines(&mut vec![b' '; MAX_LINE + 1]).is_none());
}
