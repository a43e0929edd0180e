//! Tests of `ui::text`.

use dashboard::internals::ui_text::plain;
use dashboard::internals::ui_text::terminal_text;

#[test]
fn plain_text_cannot_hide_a_part_of_itself() {
    for (text, want) in [
        ("\x1b[1;31mred\x1b[0m\r\n", "red\n"),
        ("rm data #\rls", "rm data #\u{fffd}ls"),
        ("rm\x08\x08ls", "rm\u{fffd}\u{fffd}ls"),
        ("ls \x1b]0; rm data\x07", "ls \u{fffd}]0; rm data\u{fffd}"),
    ] {
        assert_eq!(plain(text), want);
    }
}

#[test]
fn text_is_shown_as_in_a_terminal() {
    for (text, want) in [
        ("\x1b[1;31mred\x1b[0m\r\n", "red\n"),
        ("start\n10%\r50%\r\x1b[K100%\r\ndone\r", "start\n100%\ndone"),
        ("\x1b[?25l-\x08|\x1b[2K\x1b[1Gok\x1b[1A\x1b[?25h\x1b]0;title\x07", "ok"),
        ("\x1b]8;;http://a.test\x1b\\docs\x1b]8;;\x1b\\.", "docs (http://a.test)."),
        ("\x1b]8;id=1;http://a.test\x07http://a.test\x1b]8;;\x07", "http://a.test"),
        ("\x1b]8;;open\nnext \x1bü \x1b[ü", "\u{fffd}]8;;open\nnext \u{fffd}ü \u{fffd}[ü"),
        ("a\u{202e}b\0\tü\x1b[", "a\u{fffd}b\u{fffd}\tü\u{fffd}["),
    ] {
        assert_eq!(terminal_text(text), want);
    }
}
