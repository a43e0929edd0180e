//! Tests of `ui::command`.

use dashboard::internals::ui_command::quote;

#[test]
fn values_are_quoted_for_the_shell() {
    for (word, want) in [("web=2", "web=2"), ("", "''"), ("$(id) it's", r"'$(id) it'\''s'")] {
        assert_eq!(quote(word), want);
    }
}
