//! Tests of `similar`.

use cli::internals::similar::nearest;

#[test]
fn only_typos_get_suggestions() {
    let words = ["scale", "ps", "log", "run", "release", "route", "env"];
    for (typed, want) in [
        ("scael", Some("scale")),
        ("logs", Some("log")),
        ("relase", Some("release")),
        ("routes", Some("route")),
        ("enb", Some("env")),
        ("foo", None),
        ("x", None),
        ("kubernetes", None),
    ] {
        assert_eq!(nearest(typed, words), want, "{typed}");
    }
}
