//! Paths and queries of requests. Every name and value in them is percent-encoded.

use kit_http::encode_component;

/// `/a/b/c` of the elements.
pub fn path(elements: &[&str]) -> String {
    elements.iter().flat_map(|element| ["/".to_owned(), encode_component(element)]).collect()
}

/// `path?k=v&…`, or the path alone without pairs.
pub fn with_query(path: &str, pairs: &[(&str, String)]) -> String {
    let pairs: Vec<_> =
        pairs.iter().map(|(key, value)| format!("{key}={}", encode_component(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}
