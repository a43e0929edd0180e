//! Times and durations as `flynn` prints them.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use controller_api::Timestamp;

/// `3 minutes ago`; nothing for a time that was never set.
pub fn ago(at: Option<DateTime<Utc>>, now: DateTime<Utc>) -> String {
    match at {
        Some(at) if at.timestamp() > UNSET_BEFORE => format!("{} ago", rough_duration(now - at)),
        Some(_) | None => String::new(),
    }
}

/// How long [`ago`] a time is now.
pub(crate) fn age(at: impl Into<Option<Timestamp>>) -> String {
    ago(at.into().map(|at| at.0), Utc::now())
}

pub(crate) fn time(at: Timestamp) -> String {
    at.0.format("%Y-%m-%d %H:%M UTC").to_string()
}

pub(crate) fn precise_time(at: Timestamp) -> String {
    at.0.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Times before the year 2 mean "never" in the API.
const UNSET_BEFORE: i64 = -62_104_000_000;

fn rough_duration(span: chrono::TimeDelta) -> String {
    let (seconds, minutes) = (span.num_seconds(), span.num_minutes());
    let (hours, days) = (span.num_hours(), span.num_days());
    match () {
        () if seconds < 1 => "Less than a second".to_owned(),
        () if seconds == 1 => "1 second".to_owned(),
        () if seconds < 60 => format!("{seconds} seconds"),
        () if minutes == 1 => "About a minute".to_owned(),
        () if minutes < 60 => format!("{minutes} minutes"),
        () if hours == 1 => "About an hour".to_owned(),
        () if hours < 48 => format!("{hours} hours"),
        () if days < 14 => format!("{days} days"),
        () if days < 90 => format!("{} weeks", days / 7),
        () if days < 730 => format!("{} months", days / 30),
        () => format!("{} years", days / 365),
    }
}

/// A duration as Go prints it: `69.621597ms`, `1m30.5s`, `2h0m0s`.
pub fn go_duration(span: Duration) -> String {
    let nanos = span.as_nanos();
    match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", decimal(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", decimal(nanos, 1_000_000)),
        _ => {
            let minutes = nanos / 60_000_000_000;
            let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// `value / unit` without trailing zeros; `unit` is a power of ten.
fn decimal(value: u128, unit: u128) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", value / unit, value % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A time as Go's default format prints it: `2026-11-21 04:27:14.074354 +0000 UTC`.
pub fn go_time(at: DateTime<Utc>) -> String {
    let nanos = at.to_rfc3339_opts(SecondsFormat::Nanos, true);
    let plain = nanos.trim_end_matches('Z').replace('T', " ");
    format!("{} +0000 UTC", plain.trim_end_matches('0').trim_end_matches('.'))
}
