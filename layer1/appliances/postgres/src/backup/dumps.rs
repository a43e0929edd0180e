//! The names of the dumps that are stored on request, and when they expire.

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};

const TIME: &str = "%Y%m%dT%H%M%S%.6fZ";
const KEEP: TimeDelta = TimeDelta::days(2);

/// The file for a dump that was requested at `now`. `None` if the database's name cannot be part of a file name.
pub(super) fn name(database: &str, now: DateTime<Utc>) -> Option<String> {
    let is_plain = database.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    (is_plain && (1..64).contains(&database.len()))
        .then(|| format!("dump-{}-{database}.sql.gz", now.format(TIME)))
}

pub(super) fn is_expired(name: &str, now: DateTime<Utc>) -> bool {
    let parts = name.strip_prefix("dump-").and_then(|rest| rest.split_once('-'));
    let requested = parts.and_then(|(time, _)| NaiveDateTime::parse_from_str(time, TIME).ok());
    requested.is_some_and(|requested| requested.and_utc() < now - KEEP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_dumps_expire() {
        let now = Utc::now();
        let file = name("shop", now).unwrap();
        assert!(!is_expired(&file, now + TimeDelta::days(1)));
        assert!(is_expired(&file, now + TimeDelta::days(3)));
        assert!(!is_expired("dump-of-mine.sql.gz", now));
        assert_eq!(name("../shop", now), None);
    }
}
