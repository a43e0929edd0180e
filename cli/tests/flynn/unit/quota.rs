//! Tests of `commands::quota`.

use cli::internals::quota::parse;

#[test]
fn limits_are_counts_or_sizes_with_a_unit() {
    for (text, want) in [
        ("apps=0", 0),
        ("databases=5", 5),
        ("memory=0", 0),
        ("disk=2GB", 2 << 30),
        ("memory=1.5GB", 3 << 29),
    ] {
        assert_eq!(parse(text).unwrap().1, Some(want), "{text}");
    }
    for text in
        ["apps", "apps=", "apps=-1", "apps=1GB", "memory=16", "disk=16", "memory=-1GB", "cpu=1"]
    {
        assert!(parse(text).is_err(), "{text}");
    }
}
