//! Unit tests of `group`.

use controller_api::{InvalidShortName, short_name};

#[test]
fn short_names_are_host_names_with_underscores() {
    for name in ["db", "Immich_Server", "shop.web-1", "1password", "discoverd.example"] {
        assert_eq!(short_name(name), Ok(name.to_ascii_lowercase()));
    }
    let (long_label, long_name) = ("a".repeat(64), ["a"; 128].join("."));
    for name in ["", ".", "a.", "a..b", "a,b", "a b", "*.a", "é", &long_label, &long_name] {
        assert!(matches!(short_name(name), Err(InvalidShortName::Syntax(_))), "{name}");
    }
    for name in ["localhost", "a.LOCALHOST", "discoverd", "leader.postgres.discoverd"] {
        assert!(matches!(short_name(name), Err(InvalidShortName::Reserved(_))), "{name}");
    }
    assert!(matches!(short_name("192.0.2.1"), Err(InvalidShortName::Address(_))));
}
