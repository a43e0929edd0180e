//! Tests of `command_text`.

use controller_api::command_text::{format, parse};

#[test]
fn a_command_is_shown_as_it_was_written() {
    for text in ["node server.js", "serve --port $PORT", r#"["echo","a b"]"#, "[]", r#"["a\nb"]"#] {
        assert_eq!(format(&parse(text)), text);
    }
    assert_eq!(parse("a | b"), ["/bin/sh", "-c", "a | b"]);
}
