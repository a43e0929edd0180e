//! Paths and queries of requests. Every name and value in them is percent-encoded.

use kit_http::encode_component;

/// `/a/b/c` of the elements.
pub(super) fn path(elements: &[&str]) -> String {
    elements.iter().flat_map(|element| ["/".to_owned(), encode_component(element)]).collect()
}

/// `path?k=v&…`, or the path alone without pairs.
pub(super) fn with_query(path: &str, pairs: &[(&str, String)]) -> String {
    let pairs: Vec<_> =
        pairs.iter().map(|(key, value)| format!("{key}={}", encode_component(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_and_query_values_are_escaped() {
        assert_eq!(path(&["apps", "demo"]), "/apps/demo");
        assert_eq!(path(&["apps", "a/../b?c d"]), "/apps/a%2F..%2Fb%3Fc%20d");
        assert_eq!(path(&["apps", ".."]), "/apps/%2E%2E");
        assert_eq!(with_query("/e", &[]), "/e");
        let pairs = [("app_id", "a&b".to_owned()), ("types", "x,y".to_owned())];
        assert_eq!(with_query("/e", &pairs), "/e?app_id=a%26b&types=x%2Cy");
    }
}
