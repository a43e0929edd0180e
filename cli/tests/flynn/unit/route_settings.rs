//! Tests of `commands::route::settings`.

use cli::internals::route_settings::{networks, size};

#[test]
fn sizes_and_networks_are_parsed() {
    assert_eq!(size("10MB").ok(), Some(Some(10 << 20)));
    assert_eq!(size("0").ok(), Some(None));
    assert!(size("many").is_err());
    assert_eq!(networks("10.0.0.0/8, ::1").ok().map(|all| all.len()), Some(2));
    assert_eq!(networks("all").ok(), Some(Vec::new()));
    assert!(networks("").is_err() && networks("office").is_err());
}
