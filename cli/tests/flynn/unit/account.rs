//! Tests of `commands::account`.

use cli::internals::account::parse_lifetime;

#[test]
fn lifetimes_are_parsed() {
    assert_eq!(parse_lifetime("90d"), Ok(7_776_000));
    assert_eq!(parse_lifetime("30m"), Ok(1800));
    for text in ["", "d", "90", "0d", "-1d", "1.5h", "1w", "99999999999y"] {
        assert!(parse_lifetime(text).is_err(), "{text}");
    }
}
