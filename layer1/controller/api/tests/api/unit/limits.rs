//! Unit tests of `limits`.

use controller_api::limits_too_low;
use host_api::Resources;

#[test]
fn a_limit_that_is_too_low_is_named() {
    let json = r#"{"cpu":{"limit":0},"memory":{"limit":5},"max_fd":{"limit":9},"odd":{"limit":0}}"#;
    let resources: Resources = serde_json::from_str(json).unwrap();
    let found: Vec<_> = limits_too_low(&resources).map(|low| low.to_string()).collect();
    let want =
        ["memory is limited to 5, the minimum is 4194304", "cpu is limited to 0, the minimum is 1"];
    assert_eq!(found, want);
    assert_eq!(limits_too_low(&controller_api::with_defaults(Resources::default())).count(), 0);
}
