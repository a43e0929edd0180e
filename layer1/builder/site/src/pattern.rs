//! Path patterns of static.json: `*` matches within one path segment, `**` across segments. Unlike in a glob, `**` may
//! be part of a segment, as in `/**.js`.

pub(crate) fn matches(pattern: &str, path: &str) -> bool {
    matches_bytes(pattern.as_bytes(), path.as_bytes())
}

/// The positions in the pattern and the path to backtrack to.
type Wildcard = Option<(usize, usize)>;

/// Backtracks only to the last wildcard of each kind, which avoids exponential running time.
fn matches_bytes(pattern: &[u8], path: &[u8]) -> bool {
    let (mut at, mut here) = (0, 0);
    let (mut part, mut any): (Wildcard, Wildcard) = (None, None);
    loop {
        if pattern[at..].starts_with(b"**") {
            at += 2;
            (any, part) = (Some((at, here)), None);
        } else if pattern.get(at) == Some(&b'*') {
            at += 1;
            part = Some((at, here));
        } else if here < path.len() && pattern.get(at) == path.get(here) {
            (at, here) = (at + 1, here + 1);
        } else if here == path.len() && at == pattern.len() {
            return true;
        } else if let Some((after, from)) =
            part.filter(|(_, from)| path.get(*from).is_some_and(|byte| *byte != b'/'))
        {
            part = Some((after, from + 1));
            (at, here) = (after, from + 1);
        } else if let Some((after, from)) = any.filter(|(_, from)| *from < path.len()) {
            (any, part) = (Some((after, from + 1)), None);
            (at, here) = (after, from + 1);
        } else {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_star_stays_in_its_segment() {
        for (pattern, path, want) in [
            ("/**", "/any/where", true),
            ("/", "/", true),
            ("/", "/a", false),
            ("/*.html", "/a.html", true),
            ("/*.html", "/a/b.html", false),
            ("/**/*.html", "/a/b/c.html", true),
            ("/**.js", "/a/b.js", true),
            ("/**.js", "/a/b.jsx", false),
            ("/route/*", "/route/", true),
            ("/route/*", "/route/a/b", false),
            ("/a*b*c", "/aXbYbZc", true),
        ] {
            assert_eq!(matches(pattern, path), want, "{pattern} {path}");
        }
    }
}
