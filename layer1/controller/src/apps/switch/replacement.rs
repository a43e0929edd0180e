//! Replaces credentials and host names in a text.

/// The providers generate names and passwords of this many hexadecimal digits.
const GENERATED_LENGTH: usize = 32;
pub(super) const DOMAIN: &str = ".discoverd";

/// The parts of `SCHEME://USER:PASSWORD@HOST:PORT/NAME`.
pub(super) struct Url<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) host: &'a str,
    pub(super) name: &'a str,
}

impl<'a> Url<'a> {
    /// The URLs with a password in any text.
    pub(super) fn all(text: &'a str) -> impl Iterator<Item = Self> {
        let start = |text: &'a str| {
            text.split(|it: char| !it.is_ascii_alphanumeric() && !"-_.".contains(it)).next()
        };
        text.split("://").skip(1).filter_map(move |rest| {
            let (login, address) = rest.split_once('@')?;
            let (user, password) = login.split_once(':')?;
            let name = address.split_once('/').and_then(|(_, path)| start(path));
            Some(Self { user, password, host: start(address)?, name: name.unwrap_or_default() })
        })
    }

    /// False for a user such as `$PGUSER`, which a shell or a template fills in.
    pub(super) fn has_literal_user(&self) -> bool {
        self.user.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
    }

    /// The service in a host name such as `leader.SERVICE.discoverd`.
    pub(super) fn service(&self) -> Option<&'a str> {
        self.host.strip_suffix(DOMAIN)?.rsplit('.').next()
    }
}

/// It has no `Debug`, because it contains secrets.
#[derive(Clone, Default)]
pub(crate) struct Replacement {
    /// Old and new texts, in the order in which they are replaced.
    pub(super) pairs: Vec<(String, String)>,
    /// Old and new services in host names.
    pub(super) services: Vec<(String, String)>,
    /// If other databases have the same host name, it changes only where the nearest generated value is one of these.
    pub(super) beside: Option<Vec<String>>,
}

impl Replacement {
    /// From the host names of services to those of others.
    pub(crate) fn of_services(pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        let services = pairs.into_iter().filter(|(old, new)| old != new).collect();
        Self { services, ..Self::default() }
    }

    /// Returns whether the text has changed.
    pub(crate) fn in_text(&self, text: &mut String) -> bool {
        let mut is_changed = false;
        for (old, new) in &self.pairs {
            is_changed |= replace(text, old, new, |_, _| true);
        }
        for (old, new) in &self.services {
            let host = format!("{old}{DOMAIN}");
            let values = self.beside.as_ref().map(|own| generated_values(text, own));
            is_changed |= replace(text, &host, &format!("{new}{DOMAIN}"), |text, at| {
                !ends_in_label(&text[..at])
                    && values.as_ref().is_none_or(|it| is_nearest_own(it, at, host.len()))
            });
        }
        is_changed
    }
}

/// Replaces the occurrences that `accepts` selects by the text and their position. Returns whether there was one.
pub(super) fn replace(
    text: &mut String,
    old: &str,
    new: &str,
    accepts: impl Fn(&str, usize) -> bool,
) -> bool {
    let mut replaced = String::new();
    let mut end = 0;
    for (at, _) in text.match_indices(old).filter(|(at, _)| accepts(text, *at)) {
        replaced.extend([&text[end..at], new]);
        end = at + old.len();
    }
    if end > 0 {
        *text = replaced + &text[end..];
    }
    end > 0
}

/// Whether a text ends with a part of a host name. An option such as `-h` and an escape such as `\n` are none.
fn ends_in_label(text: &str) -> bool {
    let before = text.trim_end_matches(|it: char| it.is_ascii_alphanumeric() || it == '-');
    match &text.as_bytes()[before.len()..] {
        [] | [b'-', _] => false,
        [b'n' | b'r' | b't'] => !before.ends_with('\\'),
        _ => true,
    }
}

/// The position of each generated value in a text, and whether it is one of `own`.
fn generated_values(text: &str, own: &[String]) -> Vec<(usize, bool)> {
    let mut values = Vec::new();
    let mut at = 0;
    for word in text.as_bytes().split(|byte| !byte.is_ascii_hexdigit()) {
        if word.len() >= GENERATED_LENGTH {
            values.push((at, own.iter().any(|it| word.ends_with(it.as_bytes()))));
        }
        at += word.len() + 1;
    }
    values
}

fn is_nearest_own(values: &[(usize, bool)], at: usize, length: usize) -> bool {
    let (before, after) = values.split_at(values.partition_point(|(start, _)| *start < at));
    let before =
        before.last().map(|(start, is_own)| (at.abs_diff(start + GENERATED_LENGTH), *is_own));
    let after = after.first().map(|(start, is_own)| (start.abs_diff(at + length), *is_own));
    before.into_iter().chain(after).min().is_some_and(|(_, is_own)| is_own)
}
