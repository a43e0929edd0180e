//! Tests of `ui::ansi`.

use dashboard::internals::ui_ansi::styled;
use serde_json::json;

#[test]
fn colours_become_classes() {
    for (codes, class) in [
        ("1;31", "ansi-bold ansi-1"),
        ("1;4;92;22", "ansi-underline ansi-2"),
        ("38;5;208", "ansi-1"),
        ("38;5;244;3", "ansi-italic ansi-0"),
        ("38:2::0:200:220", "ansi-6"),
        ("33;48;2;1;1;1", "ansi-3"),
    ] {
        let spans = styled(&format!("\x1b[{codes}mx\x1b(B\x1b[my"));
        assert_eq!(json!(spans), json!([{"text": "x", "class": class}, {"text": "y"}]), "{codes}");
    }
}
