//! Which responses the router compresses, with which content coding (RFC 9110, 12.5.3), and under which entity tag.
//!
//! A compressed response is another representation, so it needs another strong entity tag. Weakening the app's tag, as
//! nginx does, breaks `If-Match` and apps that compare `If-None-Match` literally. The router appends a suffix instead,
//! as Caddy does, and removes it from conditional requests, so that the app sees only its own tags.

/// A smaller body fits into one packet anyway.
const MIN_LENGTH: u64 = 1024;

/// Media types of text besides `text/…`, `…+json` and `…+xml`, and binary formats that compress as well.
const COMPRESSIBLE: [&str; 17] = [
    "application/ecmascript",
    "application/javascript",
    "application/json",
    "application/jsonl",
    "application/toml",
    "application/vnd.ms-fontobject",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/x-yaml",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/bmp",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];

/// Prefixes of the media types of streams with a framing of their own.
const STREAMS: [&str; 3] = ["text/event-stream", "application/grpc", "application/connect+"];

/// A content coding that the router can apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Zstd,
    Brotli,
    Gzip,
}

impl Coding {
    /// In the order of preference.
    pub const ALL: [Self; 3] = [Self::Zstd, Self::Brotli, Self::Gzip];

    /// The value of `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Brotli => "br",
            Self::Gzip => "gzip",
        }
    }

    /// The coding with the highest weight in the lines of `Accept-Encoding`; `None` if that is `identity`. The wildcard
    /// selects only gzip, because clients that send it rarely decode more.
    pub fn negotiate<'a>(lines: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        const NAMES: [&str; 6] = ["zstd", "br", "gzip", "x-gzip", "identity", "*"];
        let mut weights = [None; NAMES.len()];
        for item in lines.into_iter().flat_map(|line| line.split(',')) {
            let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
            if let Some(index) = NAMES.iter().position(|it| it.eq_ignore_ascii_case(name.trim())) {
                weights[index].get_or_insert(weight(parameter).unwrap_or(0));
            }
        }
        let [zstd, brotli, gzip, x_gzip, identity, any] = weights;
        let weights = [zstd, brotli, gzip.or(x_gzip).or(any)].map(Option::unwrap_or_default);
        // Of equal weights, `max_by_key` returns the last.
        let (coding, best) = Self::ALL.into_iter().zip(weights).rev().max_by_key(|it| it.1)?;
        (best > 0 && best >= identity.or(any).unwrap_or(0)).then_some(coding)
    }

    /// The entity tag of the compressed representation; `None` if the app's tag is not strong, and so holds for both.
    pub fn add_suffix(self, etag: &str) -> Option<String> {
        let opaque = etag.strip_prefix('"')?.strip_suffix('"')?;
        Some(format!("\"{opaque}{}", self.suffix()))
    }

    /// A list of entity tags as the app knows them; `None` if no tag has this coding's suffix.
    pub fn remove_suffix(self, etags: &str) -> Option<String> {
        etags.contains(self.suffix()).then(|| etags.replace(self.suffix(), "\""))
    }

    /// With the closing quote. A plain `-gzip` would be confused with the suffix of an Apache or Caddy in the app.
    fn suffix(self) -> &'static str {
        match self {
            Self::Zstd => "-flynn-zstd\"",
            Self::Brotli => "-flynn-br\"",
            Self::Gzip => "-flynn-gzip\"",
        }
    }
}

/// `q=0.5` in thousandths.
fn weight(parameter: &str) -> Option<u16> {
    let value = parameter.trim().strip_prefix(['q', 'Q'])?.strip_prefix('=')?;
    let value = value.parse::<f32>().ok().filter(|value| (0.0..=1.0).contains(value))?;
    Some((value * 1000.0).round() as u16)
}

/// What the router does with a response on a route that compresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// It is the same for every client.
    Unchanged,
    /// It describes a representation that may be compressed, or is a part of one, so it needs the same `Vary`.
    Vary,
    /// It gets `Vary`, and is compressed if the request allows it.
    Compress,
}

impl Treatment {
    /// `is_protected` tells whether a header forbids changing the content. It is called last, since most responses are
    /// decided without it.
    pub fn for_response(
        status: u16,
        length: Option<u64>,
        content_type: Option<&str>,
        is_protected: impl FnOnce() -> bool,
    ) -> Self {
        let treatment = match status {
            ..200 | 204 | 205 => return Self::Unchanged,
            206 | 304 => Self::Vary,
            _ if length.is_some_and(|length| length < MIN_LENGTH) => return Self::Unchanged,
            _ => Self::Compress,
        };
        // A 304 usually omits the type.
        let is_compressible = content_type.map_or(status == 304, is_compressible);
        if is_compressible && !is_protected() { treatment } else { Self::Unchanged }
    }
}

fn is_compressible(content_type: &str) -> bool {
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let is = |part: Option<&str>, text: &str| part.is_some_and(|it| it.eq_ignore_ascii_case(text));
    let starts_with = |prefix: &str| is(name.get(..prefix.len()), prefix);
    let ends_with = |suffix: &str| is(name.get(name.len().saturating_sub(suffix.len())..), suffix);
    let is_text = starts_with("text/") || ends_with("+json") || ends_with("+xml");
    (is_text || COMPRESSIBLE.iter().any(|it| it.eq_ignore_ascii_case(name)))
        && !STREAMS.into_iter().any(starts_with)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_coding_with_the_highest_weight_is_chosen() {
        for (header, want) in [
            ("gzip, deflate, br, zstd", "zstd"),
            ("gzip, deflate, br", "br"),
            ("deflate\nGZIP", "gzip"),
            ("x-gzip", "gzip"),
            ("zstd;q=0.5, br ; Q=0.8, gzip;q=0.801", "gzip"),
            ("zstd;q=0, br;q=0.001", "br"),
            ("*", "gzip"),
            ("br, *;q=0", "br"),
            ("gzip;q=0, *", "identity"),
            ("gzip;q=0.5, identity", "identity"),
            ("gzip, identity", "gzip"),
            ("zstd;q=2, br;q=NaN, gzip;q", "identity"),
            ("gzipped, brotli", "identity"),
            ("", "identity"),
        ] {
            let chosen = Coding::negotiate(header.lines());
            assert_eq!(chosen.map_or("identity", Coding::name), want, "{header}");
        }
    }

    #[test]
    fn only_strong_tags_get_a_suffix_and_only_that_is_removed() {
        assert_eq!(Coding::Brotli.add_suffix(r#""a""#).as_deref(), Some(r#""a-flynn-br""#));
        for etag in [r#"W/"a""#, "a", "\""] {
            assert_eq!(Coding::Brotli.add_suffix(etag), None, "{etag}");
        }
        let list = r#""a-flynn-gzip", W/"b,c-flynn-gzip", "d-gzip", "e-flynn-br""#;
        let want = r#""a", W/"b,c", "d-gzip", "e-flynn-br""#;
        assert_eq!(Coding::Gzip.remove_suffix(list).as_deref(), Some(want));
        assert_eq!(Coding::Zstd.remove_suffix(list), None);
    }

    #[test]
    fn status_length_and_type_decide_the_treatment() {
        use Treatment::{Compress, Unchanged, Vary};
        for (status, length, content_type, want) in [
            (200, Some(1024), Some("Text/HTML; charset=utf-8"), Compress),
            (200, Some(1023), Some("text/html"), Unchanged),
            (404, None, Some("application/problem+json"), Compress),
            (200, None, Some("image/svg+xml"), Compress),
            (200, None, Some("application/json ;charset=utf-8"), Compress),
            (200, None, Some("text/event-stream; charset=utf-8"), Unchanged),
            (200, None, Some("application/grpc-web+json"), Unchanged),
            (200, None, Some("image/png"), Unchanged),
            (200, None, None, Unchanged),
            (204, None, Some("text/html"), Unchanged),
            (206, Some(10), Some("text/html"), Vary),
            (206, None, Some("video/mp4"), Unchanged),
            (304, Some(0), None, Vary),
        ] {
            let treat = |is_protected| {
                Treatment::for_response(status, length, content_type, || is_protected)
            };
            assert_eq!((treat(false), treat(true)), (want, Unchanged), "{status} {content_type:?}");
        }
    }
}
