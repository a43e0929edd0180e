//! Unit tests of `apps::releases::promotion::command`.

use controller::internals::release_command::{job, take_text};
use controller_api::{META_RELEASE_COMMAND, Release};

#[test]
fn a_character_may_span_two_frames() {
    let mut bytes = b"a\xc3".to_vec();
    assert_eq!(take_text(&mut bytes), "a");
    bytes.extend(b"\xa9\xff");
    assert_eq!(take_text(&mut bytes), "\u{e9}\u{fffd}");
    assert!(bytes.is_empty());
}

#[test]
fn the_command_of_app_json_runs_in_a_shell() {
    let meta = [(META_RELEASE_COMMAND, "a && b"), ("slugrunner.stack", "heroku-18")];
    let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let release = Release { meta, ..Release::default() };
    assert_eq!(job(&release).unwrap().args, ["/runner/init", "bash", "-c", "a && b"]);
    assert!(job(&Release::default()).is_none());
}
