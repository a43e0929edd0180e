//! Times, counts and users' text as pages show them.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use chrono::{SecondsFormat, Utc};
use controller_api::Timestamp;

/// A time that may be missing, however a template borrows it.
pub(crate) trait MaybeTime {
    fn get(&self) -> Option<Timestamp>;
}

impl MaybeTime for Timestamp {
    fn get(&self) -> Option<Timestamp> {
        Some(*self).filter(|time| !time.is_zero())
    }
}

impl<T: MaybeTime> MaybeTime for Option<T> {
    fn get(&self) -> Option<Timestamp> {
        self.as_ref()?.get()
    }
}

impl<T: MaybeTime> MaybeTime for &T {
    fn get(&self) -> Option<Timestamp> {
        T::get(self)
    }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some((exact, relative)) = texts %}<time datetime="{{ exact }}">{{ relative }}</time>{% else %}–{% endif %}"#
)]
pub(crate) struct Time {
    texts: Option<(String, String)>,
}

impl HtmlSafe for Time {}

/// `5 min ago` or `in 2 days`, to which `assets/main.js` adds the local time as a tooltip.
pub(crate) fn time(time: impl MaybeTime) -> Time {
    let texts = time.get().map(|Timestamp(time)| {
        let relative = match (Utc::now() - time).num_seconds() {
            -4..5 => "just now".to_owned(),
            seconds @ 5.. => format!("{} ago", duration(seconds.unsigned_abs())),
            // A lifetime of 7 days that has just begun is not "in 6 days".
            seconds @ ..-172_800 => format!("in {}", duration(seconds.unsigned_abs() + 43_200)),
            seconds => format!("in {}", duration(seconds.unsigned_abs())),
        };
        (time.to_rfc3339_opts(SecondsFormat::Secs, true), relative)
    });
    Time { texts }
}

/// A number of seconds in its largest unit, rounded down.
pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", seconds / 60),
        3600..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// `1 job` or `2 jobs`.
pub(crate) fn plural(count: impl Display, noun: impl Display) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Encodes a name or ID as one segment of a path, or one value of a query.
pub(crate) fn segment(text: impl Display) -> String {
    kit_http::encode_component(&text.to_string())
}

/// Removes terminal colours, and replaces other control characters and those that reorder text with U+FFFD. Nothing is
/// overwritten, so a command or an audit entry cannot hide a part of itself.
pub fn plain(text: impl Display) -> String {
    let text = text.to_string();
    let (mut rest, mut plain) = (text.as_str(), String::with_capacity(text.len()));
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';' || c == ':';
        let after_parameters = rest.strip_prefix('[').map(|r| r.trim_start_matches(is_parameter));
        match (character, after_parameters.and_then(|r| r.strip_prefix(['m', 'K', 'G']))) {
            ('\x1b', Some(after)) => rest = after,
            ('\r', _) if rest.is_empty() || rest.starts_with('\n') => {}
            ('\n' | '\t', _) => plain.push(character),
            ('\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}', _) => plain.push('\u{fffd}'),
            _ if character.is_control() => plain.push('\u{fffd}'),
            _ => plain.push(character),
        }
    }
    plain
}

/// A process's output as a terminal would show it, without colours.
pub fn terminal_text(text: impl Display) -> String {
    super::styled(&text.to_string()).into_iter().map(|span| span.text).collect()
}

/// A process type, with the type of builds under a name that users know.
pub(crate) fn process_type(name: &str) -> &str {
    if name == "slugbuilder" { "build" } else { name }
}

/// A job's name such as `web.1`, with its type as [`process_type`] shows it.
pub(crate) fn job_name(name: &str) -> String {
    let (kind, number) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    plain(format_args!("{}{number}", process_type(kind)))
}
