//! Unit tests of `request::check`.

use controller::internals::check::{counts, is_app_name, is_uri};
use controller::internals::check_body::object;
use serde_json::json;

#[test]
fn names_and_uris_are_validated() {
    for (name, good) in
        [("demo", true), ("a-1-b", true), ("A", false), ("a--b", false), ("-a", false)]
    {
        assert_eq!(is_app_name(name), good, "{name}");
    }
    for (text, good) in [
        ("http://h/x", true),
        ("/absolute", true),
        ("foo bar", false),
        ("foo", false),
        ("http://h/ x", false),
        ("1http:x", false),
        ("urn:x", true),
    ] {
        assert_eq!(is_uri(text), good, "{text}");
    }
}

#[test]
fn counts_stay_in_their_range() {
    let check = |wanted| counts(&object(json!({"processes": wanted})).unwrap(), "processes");
    assert!(check(json!({"web": 0, "worker": 10_000})).is_ok());
    assert!(check(json!({"web": -1})).is_err());
    assert!(check(json!({"web": 10_001})).is_err());
}
