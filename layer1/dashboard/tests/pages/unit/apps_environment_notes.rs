//! Tests of `pages::apps::environment::notes`.

use dashboard::internals::apps_environment_draft::Key;
use dashboard::internals::apps_environment_notes::{of_port, of_value};
use serde_json::json;

fn key(name: &str) -> Key {
    Key { name: name.to_owned(), process: String::new() }
}

#[test]
fn pasted_whitespace_and_placeholders_are_noticed() {
    let release = serde_json::from_value(json!({"env": {"A": "", "HOST": "h"}})).unwrap();
    let fixes = |value| {
        let notes = of_value(&key("A"), value, &release).into_iter();
        Vec::from_iter(notes.map(|note| note.fix.map_or("none", |(name, _)| name)))
    };
    for (value, expected) in [
        ("sk_live_123\n", &["trim"][..]),
        (" x", &["trim"]),
        ("${HOST}/x ", &["trim", "reference"]),
        ("${APP_NAME}", &["none"]),
        ("${A}", &["none"]),
        ("BEGIN\nabc\nEND\n", &[]),
        ("pa${ss", &[]),
    ] {
        assert_eq!(fixes(value), expected, "{value:?}");
    }
}

#[test]
fn a_port_that_jobs_do_not_get_is_noticed() {
    let note = |meta, port: &str, is_edited| {
        let processes = json!({"web": {"ports": [{"port": 8080}]}});
        let release = json!({"env": {"PORT": port}, "meta": meta, "processes": processes});
        let release = serde_json::from_value(release).unwrap();
        of_port(&key("PORT"), &release, is_edited).map(|note| note.text)
    };
    assert_eq!(
        note(json!({"git": "true"}), "3000", false).unwrap(),
        "The process type has its own port: web gets PORT=8080 instead of this value."
    );
    assert_eq!(note(json!({"git": "true"}), "8080", false), None);
    assert_eq!(note(json!({"git": "true"}), "3000", true), None);
}
