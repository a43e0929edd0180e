//! Tests of `security`.

use dashboard::internals::security::local_path;

#[test]
fn redirects_stay_within_the_dashboard() {
    assert_eq!(local_path("/apps/a/logs?grep=%2F"), "/apps/a/logs?grep=%2F");
    for path in ["", "//example.com", "/\\example.com", "/\t/example.com", "https://example.com"] {
        assert_eq!(local_path(path), "/", "{path:?}");
    }
}
