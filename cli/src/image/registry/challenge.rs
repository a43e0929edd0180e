//! Parses a registry's `WWW-Authenticate` header.

/// An authentication scheme and its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    Basic,
    /// A token issued by `realm`.
    Bearer {
        realm: String,
        service: String,
    },
}

impl Challenge {
    /// Reads `Basic …` or `Bearer realm="…",service="…",scope="…"`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        if scheme.eq_ignore_ascii_case("basic") {
            return Some(Self::Basic);
        }
        if !scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let realm = parameter(rest, "realm")?;
        Some(Self::Bearer { realm, service: parameter(rest, "service").unwrap_or_default() })
    }
}

/// The value of `NAME="VALUE"` or `NAME=VALUE` in a comma list; values in quotes may hold commas.
fn parameter(list: &str, name: &str) -> Option<String> {
    let mut rest = list;
    while let Some((key, after)) = rest.split_once('=') {
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        if key.trim_matches([',', ' ']).eq_ignore_ascii_case(name) {
            return Some(value.to_owned());
        }
        rest = after;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_read() {
        let bearer = |realm: &str, service: &str| {
            Some(Challenge::Bearer { realm: realm.to_owned(), service: service.to_owned() })
        };
        for (text, want) in [
            ("Basic realm=\"Registry\"", Some(Challenge::Basic)),
            ("basic", Some(Challenge::Basic)),
            (
                r#"Bearer realm="https://a/token",scope="repository:x:pull,push", service="reg""#,
                bearer("https://a/token", "reg"),
            ),
            ("Bearer realm=https://a/token,service=reg", bearer("https://a/token", "reg")),
            (r#"Bearer realm="https://a/token""#, bearer("https://a/token", "")),
            (r#"Bearer realm="https://a"#, None),
            ("Bearer service=\"reg\"", None),
            ("Negotiate", None),
        ] {
            assert_eq!(Challenge::parse(text), want, "{text}");
        }
    }
}
