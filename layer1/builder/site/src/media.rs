//! Content types by file extension.

use std::path::Path;

/// Extensions for which `mime_guess` has a different or obsolete type.
const OVERRIDES: [(&str, &str); 5] = [
    ("map", "application/json"),
    ("mjs", "text/javascript"),
    ("otf", "font/otf"),
    ("woff", "font/woff"),
    ("xml", "application/xml"),
];

/// Text types are declared as UTF-8.
pub(crate) fn content_type(path: &Path) -> String {
    let extension = path.extension().and_then(|text| text.to_str()).unwrap_or_default();
    let own = OVERRIDES.iter().find(|(known, _)| known.eq_ignore_ascii_case(extension));
    let kind = own.map(|(_, kind)| *kind).or_else(|| mime_guess::from_ext(extension).first_raw());
    let kind = kind.unwrap_or("application/octet-stream");
    let charset = if kind.starts_with("text/") { "; charset=utf-8" } else { "" };
    format!("{kind}{charset}")
}

/// Whether the extension is that of a known type other than HTML.
pub(crate) fn is_asset(path: &Path) -> bool {
    mime_guess::from_path(path).first_raw().is_some_and(|kind| kind != "text/html")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_types_have_a_charset() {
        for (name, want) in [
            ("a.JS", "text/javascript; charset=utf-8"),
            ("a.mjs", "text/javascript; charset=utf-8"),
            ("a.xml", "application/xml"),
            ("a.wasm", "application/wasm"),
            ("a", "application/octet-stream"),
        ] {
            assert_eq!(content_type(Path::new(name)), want, "{name}");
        }
    }
}
