//! Tests of `pages::apps::environment::draft`.

use controller_api::Release;
use dashboard::internals::apps_environment_draft::{Draft, Key, unix_lines};

fn release(env: &[(&str, &str)]) -> Release {
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Release { env: env.collect(), ..Release::default() }
}

fn key(name: &str) -> Key {
    Key { name: name.to_owned(), process: String::new() }
}

#[test]
fn only_variables_that_both_sides_changed_conflict() {
    let base = release(&[("A", "1"), ("B", "1"), ("C", "1"), ("D", "1"), ("PEM", "a\r\nb")]);
    let mut draft = Draft::default();
    for (name, value) in [
        ("A", Some("2")),
        ("B", None),
        ("C", Some("2")),
        ("NEW", Some("a\nb")),
        ("PEM", Some("a\nb")),
    ] {
        draft.edit(&base, key(name), value.map(str::to_owned));
    }
    let draft = Draft::decode(&unix_lines(&draft.encode())).unwrap();
    assert_eq!(draft.get(&key("PEM")), None);
    assert_eq!(draft.conflicts(Some(&base), &base), [].into());

    let current = release(&[("A", "1"), ("B", "3"), ("C", "2"), ("D", "3"), ("NEW", "3")]);
    assert_eq!(draft.conflicts(Some(&base), &current), [key("B"), key("NEW")].into());
    assert_eq!(draft.conflicts(None, &current), [key("A"), key("B"), key("NEW")].into());
    assert_eq!(
        serde_json::json!(draft.into_change(&current).unwrap()),
        serde_json::json!({"set": {"A": "2", "NEW": "a\nb"}, "unset": ["B"]})
    );
}
