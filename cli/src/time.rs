//! The one grammar for points in time in options and arguments.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Utc};
use controller_api::duration;

const UNIT_NAMES: [&str; 4] = ["second", "minute", "hour", "day"];

/// A value parser for clap.
pub(crate) fn parse(text: &str) -> Result<DateTime<Utc>, &'static str> {
    parse_at(text, Utc::now())
}

pub fn parse_at(text: &str, now: DateTime<Utc>) -> Result<DateTime<Utc>, &'static str> {
    let text = text.trim();
    if text.strip_prefix('-').and_then(age).is_some() {
        return Err("write the age without a minus sign, such as 2h");
    }
    // An age reaches back to 1970 at most.
    let ago = |age| now.checked_sub_signed(age).unwrap_or_default().max(DateTime::UNIX_EPOCH);
    age(text).map(ago).or_else(|| absolute(text)).ok_or(
        r#"expected an age such as 30s, 15m, 2h, 7d or "2 hours ago", or a time such as "2026-03-01 14:30" (UTC)"#,
    )
}

/// Parses `1h30m` or `2 hours ago`.
fn age(text: &str) -> Option<TimeDelta> {
    let text = match Vec::from_iter(text.split_whitespace())[..] {
        [count, unit, "ago"] if UNIT_NAMES.contains(&unit.trim_end_matches('s')) => {
            format!("{}{unit:.1}", count.parse::<u32>().ok()?)
        }
        _ => text.to_owned(),
    };
    TimeDelta::try_seconds(duration::parse(&text, None).ok()?.try_into().ok()?)
}

/// Parses a date, or a date and a time, in UTC unless it has an offset.
fn absolute(text: &str) -> Option<DateTime<Utc>> {
    if let Ok(date) = text.parse::<NaiveDate>() {
        return Some(date.and_time(NaiveTime::MIN).and_utc());
    }
    let text = text.trim_end_matches("UTC").trim_end().replace('T', " ");
    ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"].into_iter().find_map(|form| {
        let zoned =
            DateTime::parse_from_str(&text, &format!("{form} %#z")).map(|time| time.to_utc());
        zoned
            .or_else(|_| NaiveDateTime::parse_from_str(&text, form).map(|time| time.and_utc()))
            .ok()
    })
}
