//! Which paths a server may take a request's path for.
//!
//! Servers disagree: Tomcat drops `;` parameters before it decodes, Node.js reads `//a/b` as a host and a path and `\`
//! as a slash, PHP serves `/index.php/b` as `/b`, some frameworks ignore case, and a proxy in the job may decode once
//! more. No single normal form covers them all. But each of them only drops some of the *names* in the path, which are
//! the texts between all characters that any of them treats as a separator. A path can therefore reach a prefix only
//! if the prefix's names occur in it in order. Leading segments that all servers read alike cannot be dropped, unless
//! `..` or a script's name follows them.

use percent_encoding::percent_decode;

/// Paths with more names are refused, which bounds the time for comparing them.
const MAX_NAMES: usize = 512;
/// How often a path may be decoded on its way through a job.
const DECODINGS: usize = 3;
const SEPARATORS: [char; 6] = ['/', '\\', ';', '?', '#', '\0'];

/// A request's path, reduced to what all its spellings have in common.
#[derive(Debug)]
pub(crate) struct Spelling {
    names: Vec<String>,
    /// The number of leading names that every server keeps.
    fixed: usize,
    /// Whether a server may drop any of the names, because of `..` or a missing first slash.
    is_relative: bool,
}

impl Spelling {
    /// Parses a raw path. None if it has too many names.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut is_relative = !path.starts_with('/');
        let (mut names, mut fixed, mut is_plain) = (Vec::new(), 0, true);
        for segment in path.strip_prefix('/').unwrap_or(path).split('/') {
            let text = decode(segment.as_bytes());
            let before = names.len();
            for part in text.split(SEPARATORS) {
                let name = fold(part);
                is_relative |= name.is_empty() && part.matches('.').count() > 1;
                names.extend(Some(name).filter(|name| !name.is_empty()));
                if names.len() > MAX_NAMES {
                    return None;
                }
            }
            is_plain &= names.len() == before + 1 && !text.contains(SEPARATORS);
            fixed += usize::from(is_plain);
        }
        Some(Self { names, fixed, is_relative })
    }

    /// Whether a server may drop the path's beginning, although its first `depth` segments name a route.
    pub(crate) fn may_leave(&self, depth: usize) -> bool {
        let mut followed = self.names.iter().skip(depth).rev().skip(1);
        self.is_relative || followed.any(|name| name.ends_with(".php"))
    }

    /// Whether a server may take the path for one below the prefix with these [`names`].
    pub(crate) fn may_reach(&self, prefix: &[String], may_leave: bool) -> bool {
        let fixed = if may_leave { 0 } else { self.fixed };
        let mut wanted = prefix;
        for (index, name) in self.names.iter().enumerate() {
            let Some((first, rest)) = wanted.split_first() else { break };
            // Rails serves `/admin.json` like `/admin`, and static servers `/admin` from `admin.html`.
            let may_have_extension = rest.is_empty() && index + 1 >= fixed;
            match name.strip_prefix(first.as_str()) {
                Some("") => wanted = rest,
                Some(extension) if may_have_extension && extension.starts_with('.') => return true,
                Some(_) | None if index < fixed => return false,
                Some(_) | None => {}
            }
        }
        wanted.is_empty()
    }
}

/// The names of a route's path.
pub(crate) fn names(segments: &[Box<[u8]>]) -> Vec<String> {
    let of_segment = |text: String| text.split(SEPARATORS).map(fold).collect::<Vec<_>>();
    let all = segments.iter().map(|segment| decode(segment)).flat_map(of_segment);
    all.filter(|name| !name.is_empty()).collect()
}

/// The leading segments of a raw path that are written as browsers write them, decoded. Only these match a route in
/// every server: Express, for one, does not take `/%61` or `//a` for `/a`.
pub(crate) fn literal_segments(path: &str) -> impl Iterator<Item = Box<[u8]>> {
    path.split('/').skip(1).map_while(|segment| {
        let mut escapes = segment.split('%').skip(1).filter_map(|rest| rest.get(..2));
        let is_needless = |digits: &str| {
            u8::from_str_radix(digits, 16)
                .is_ok_and(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        (!escapes.any(is_needless)).then(|| percent_decode(segment.as_bytes()).collect())
    })
}

fn decode(segment: &[u8]) -> String {
    let mut bytes = segment.to_vec();
    for _ in 0..DECODINGS {
        if bytes.contains(&b'%') {
            bytes = percent_decode(&bytes).collect();
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A name without case, control characters, surrounding spaces and final dots.
fn fold(part: &str) -> String {
    let is_blank = |it: char| it.is_whitespace() || ['\u{feff}', '\u{fffd}'].contains(&it);
    // Upper case comes first, and the combining dot is dropped, because Java equates `ı`, `İ` and `i`.
    let folded: String = (part.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase))
        .filter(|it| !it.is_control() && *it != '\u{307}')
        .collect();
    folded.trim_start_matches(is_blank).trim_end_matches(|it| is_blank(it) || it == '.').to_owned()
}
