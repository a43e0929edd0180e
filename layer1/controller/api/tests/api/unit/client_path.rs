//! Unit tests of `client::path`.

use controller_api::internals::{path, with_query};

#[test]
fn segments_and_query_values_are_escaped() {
    assert_eq!(path(&["apps", "demo"]), "/apps/demo");
    assert_eq!(path(&["apps", "a/../b?c d"]), "/apps/a%2F..%2Fb%3Fc%20d");
    assert_eq!(path(&["apps", ".."]), "/apps/%2E%2E");
    assert_eq!(with_query("/e", &[]), "/e");
    let pairs = [("app_id", "a&b".to_owned()), ("types", "x,y".to_owned())];
    assert_eq!(with_query("/e", &pairs), "/e?app_id=a%26b&types=x%2Cy");
}
