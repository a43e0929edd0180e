//! Unit tests of `identity::ssh_keys::format`.

use controller::internals::ssh_key_format::{generate, parse, public_part};

#[test]
fn tabs_and_comment_lines_are_accepted() {
    let (key, _) = public_part(&generate().unwrap()).unwrap();
    let text = format!("# laptop\r\n\r\n{}\tada at home\r\n", key.replace(' ', " \t"));
    let parsed = parse(&text).unwrap();
    assert_eq!((parsed.key, parsed.comment.as_str()), (key, "ada at home"));
}
