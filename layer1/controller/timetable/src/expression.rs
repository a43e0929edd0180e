//! Cron expressions in a time zone.

use std::time::Duration;

use croner::parser::{CronParser, FixedTimeRule};
use croner::{Cron, CronError};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kit_clock::Wall;

pub const DEFAULT_TIMEZONE: &str = "UTC";

/// Bounds the parser's work and the length of messages.
const MAX_LENGTH: usize = 200;
const NICKNAMES: [&str; 7] =
    ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];
/// The name of each field, and the values that it takes.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0-59"),
    ("hour", "0-23"),
    ("day of the month", "1-31"),
    ("month", "1-12 or JAN-DEC"),
    ("day of the week", "0-7 or SUN-SAT"),
];

/// The due times of a schedule.
///
/// When the clocks change, an expression whose minute and hour have neither `*` nor `/` names times of the day, and
/// each is due once: a skipped time at the moment of the change, and a repeated time at its first occurrence. Any
/// other expression is an interval, and is due whenever the clock shows a matching time: never in a skipped hour,
/// and in both passes of a repeated one.
#[derive(Clone, Debug)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimetableError {
    #[error("the cron expression is longer than {MAX_LENGTH} characters")]
    TooLong,
    #[error(
        "invalid cron expression {0:?}: expected five fields (minute, hour, day of the month, month, day of the \
         week), for example \"0 3 * * *\""
    )]
    Fields(String),
    #[error(
        "invalid cron expression {0:?}: expected five fields, or @hourly, @daily, @weekly, @monthly or @yearly"
    )]
    Nickname(String),
    #[error(
        "invalid cron expression {expression:?}: {value:?} is not a valid {field}; expected {values}, or a list, \
         range or step of these"
    )]
    Field { expression: String, value: String, field: &'static str, values: &'static str },
    #[error("the cron expression {0:?} is never due: no date and time matches it")]
    Never(String),
    #[error("unknown time zone {0:?}: expected an IANA name, for example Europe/Berlin or UTC")]
    Zone(String),
}

impl Timetable {
    /// # Errors
    /// If the expression or the zone is invalid, or nothing is due after `now`.
    pub fn parse(expression: &str, zone: &str, now: Wall) -> Result<Self, TimetableError> {
        let cron = parse_expression(expression)?;
        let found = TimeZone::get(zone).ok().filter(|zone| !zone.is_unknown());
        let shown = || zone.chars().take(MAX_LENGTH).collect();
        let timetable = Self { cron, zone: found.ok_or_else(|| TimetableError::Zone(shown()))? };
        match timetable.next_after(now) {
            Some(_) => Ok(timetable),
            None => Err(TimetableError::Never(expression.to_owned())),
        }
    }

    /// The zone's name in its usual spelling.
    pub fn timezone(&self) -> &str {
        self.zone.iana_name().unwrap_or(DEFAULT_TIMEZONE)
    }

    /// The first due time that is later than `time`.
    pub fn next_after(&self, time: Wall) -> Option<Wall> {
        let seconds = i64::try_from(time.since_epoch().as_secs()).ok()?;
        let local = Timestamp::from_second(seconds).ok()?.to_zoned_datetime(self.zone.clone());
        let next = self.cron.find_next_occurrence(&local, false).ok()?;
        let since_epoch = Duration::from_secs(u64::try_from(next.timestamp().as_second()).ok()?);
        Some(Wall::from_epoch(since_epoch)).filter(|next| *next > time)
    }
}

fn parse_expression(expression: &str) -> Result<Cron, TimetableError> {
    if expression.len() > MAX_LENGTH {
        return Err(TimetableError::TooLong);
    }
    let fields: Vec<&str> = expression.split_whitespace().collect();
    if fields.first().is_some_and(|first| first.starts_with('@')) {
        let name = NICKNAMES.iter().find(|name| name.eq_ignore_ascii_case(expression.trim()));
        let cron = name.and_then(|name| parse_with_croner(name).ok());
        return cron.ok_or_else(|| TimetableError::Nickname(expression.to_owned()));
    }
    let invalid = || TimetableError::Fields(expression.to_owned());
    if fields.len() != FIELDS.len() {
        return Err(invalid());
    }
    // The library's errors do not name the field, so each is tried alone.
    parse_with_croner(expression).map_err(|_| {
        let faulty = (0..FIELDS.len()).find(|index| {
            let mut alone = ["*"; FIELDS.len()];
            alone[*index] = fields[*index];
            parse_with_croner(&alone.join(" ")).is_err()
        });
        faulty.map_or_else(invalid, |index| TimetableError::Field {
            expression: expression.to_owned(),
            value: fields[index].to_owned(),
            field: FIELDS[index].0,
            values: FIELDS[index].1,
        })
    })
}

/// Also accepts steps such as `5/15`, as Dokku does. As in Vixie cron, both kinds of day must match if one of them starts
/// with `*`.
fn parse_with_croner(expression: &str) -> Result<Cron, CronError> {
    let mut days = expression.split_whitespace().skip(2).step_by(2);
    let needs_both_days = days.any(|field| field.starts_with('*'));
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.sloppy_ranges(true).dom_and_dow(needs_both_days).build().parse(expression)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn at(time: &str) -> Wall {
        let seconds = time.parse::<Timestamp>().unwrap().as_second();
        Wall::from_epoch(Duration::from_secs(seconds.unsigned_abs()))
    }

    /// The next due times, as local day, time and offset.
    fn due(expression: &str, zone: &str, after: &str, count: usize) -> String {
        let timetable = Timetable::parse(expression, zone, at(after)).unwrap();
        let times = std::iter::successors(Some(at(after)), |time| timetable.next_after(*time));
        let show = |time: Wall| {
            let time = Timestamp::from_second(time.since_epoch().as_secs().cast_signed()).unwrap();
            time.in_tz(zone).unwrap().strftime("%d %H:%M%z").to_string()
        };
        times.skip(1).take(count).map(show).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_skipped_time_of_day_is_due_once_at_the_change() {
        let berlin =
            |expression, count| due(expression, "Europe/Berlin", "2027-03-27T23:30Z", count);
        assert_eq!(berlin("30 2 * * *", 2), "28 03:00+0200, 29 02:30+0200");
        assert_eq!(berlin("0,30 2,3 * * *", 3), "28 03:00+0200, 28 03:30+0200, 29 02:00+0200");
        assert_eq!(berlin("30 2,14 * * *", 2), "28 03:00+0200, 28 14:30+0200");
        // Chile skips midnight, and Lord Howe Island half an hour.
        let chile = due("@daily", "America/Santiago", "2025-09-06T12:00Z", 2);
        assert_eq!(chile, "07 01:00-0300, 08 00:00-0300");
        let island = due("15 2 * * *", "Australia/Lord_Howe", "2025-10-04T00:00Z", 2);
        assert_eq!(island, "05 02:30+1100, 06 02:15+1100");
    }

    #[test]
    fn a_repeated_time_of_day_is_due_at_its_first_occurrence() {
        let berlin = |expression, after| due(expression, "Europe/Berlin", after, 2);
        assert_eq!(berlin("30 2 * * *", "2026-10-24T12:00Z"), "25 02:30+0200, 26 02:30+0100");
        assert_eq!(berlin("30 2,14 * * *", "2026-10-24T22:00Z"), "25 02:30+0200, 25 14:30+0100");
        // A worker that starts during the second pass does not repeat it.
        assert_eq!(berlin("30 2 * * *", "2026-10-25T01:10Z"), "26 02:30+0100, 27 02:30+0100");
    }

    #[test]
    fn days_combine_as_in_vixie_cron() {
        // 4 January 2027 is a Monday.
        let days = |expression| due(expression, "UTC", "2027-01-01T12:00Z", 2);
        assert_eq!(days("0 0 */2 * MON"), "11 00:00+0000, 25 00:00+0000");
        assert_eq!(days("0 0 1-31/2 * MON"), "03 00:00+0000, 04 00:00+0000");
    }

    #[test]
    fn intervals_follow_the_clock() {
        let berlin = |expression, after| due(expression, "Europe/Berlin", after, 3);
        let spring = berlin("30 * * * *", "2027-03-28T00:00Z");
        assert_eq!(spring, "28 01:30+0100, 28 03:30+0200, 28 04:30+0200");
        let autumn = berlin("30 * * * *", "2026-10-25T00:00Z");
        assert_eq!(autumn, "25 02:30+0200, 25 02:30+0100, 25 03:30+0100");
        let skipped = berlin("0 */2 * * *", "2027-03-27T22:30Z");
        assert_eq!(skipped, "28 00:00+0100, 28 04:00+0200, 28 06:00+0200");
        for start in ["2027-03-27T23:00Z", "2026-10-24T23:00Z"] {
            let minutely = Timetable::parse("* * * * *", "Europe/Berlin", at(start)).unwrap();
            let minute =
                |n: u64| Wall::from_epoch(at(start).since_epoch() + Duration::from_secs(60 * n));
            assert!((0..240).all(|n| minutely.next_after(minute(n)) == Some(minute(n + 1))));
        }
    }

    #[test]
    fn the_usual_forms_are_accepted() {
        for (expression, want) in [
            ("@WEEKLY", "03 00:00+0000, 10 00:00+0000"),
            ("5/20 * * * *", "01 00:05+0000, 01 00:25+0000"),
            (" 0  9 * jan mon-fri ", "01 09:00+0000, 04 09:00+0000"),
            // Either kind of day suffices.
            ("0 0 2 * 7", "02 00:00+0000, 03 00:00+0000"),
            ("0 0 L * *", "31 00:00+0000, 28 00:00+0000"),
            ("0 0 29 2 *", "29 00:00+0000, 29 00:00+0000"),
        ] {
            assert_eq!(due(expression, "UTC", "2027-01-01T00:00Z", 2), want, "{expression}");
        }
        let timetable = Timetable::parse("@daily", "europe/berlin", Wall::EPOCH).unwrap();
        assert_eq!(timetable.timezone(), "Europe/Berlin");
    }

    #[test]
    fn mistakes_get_one_sentence() {
        let long = "1,".repeat(200);
        for (expression, zone, want) in [
            ("", "UTC", "expected five fields (minute,"),
            ("0 3 * *", "UTC", "expected five fields (minute,"),
            ("0 0 3 * * *", "UTC", "expected five fields (minute,"),
            ("@reboot", "UTC", "or @hourly,"),
            ("@every 5m", "UTC", "or @hourly,"),
            ("60 3 * * *", "UTC", "\"60\" is not a valid minute; expected 0-59"),
            ("0 24 * * *", "UTC", "\"24\" is not a valid hour"),
            ("0 0 0 * *", "UTC", "\"0\" is not a valid day of the month"),
            ("0 0 * mär *", "UTC", "\"mär\" is not a valid month"),
            ("0 0 * * 8", "UTC", "\"8\" is not a valid day of the week"),
            ("*/0 * * * *", "UTC", "\"*/0\" is not a valid minute"),
            ("0\n\u{1b} * * *", "UTC", "\"\\u{1b}\" is not a valid hour"),
            ("0 0 30 2 *", "Europe/Berlin", "is never due"),
            ("0 0 31 4,6 *", "UTC", "is never due"),
            (&long, "UTC", "longer than 200 characters"),
            ("@daily", "Berlin", "unknown time zone \"Berlin\""),
            ("@daily", "", "unknown time zone"),
            ("@daily", "+01:00", "unknown time zone"),
            ("@daily", "../../etc/passwd", "unknown time zone"),
            ("@daily", "Etc/Unknown", "unknown time zone"),
        ] {
            let error = Timetable::parse(expression, zone, at("2027-01-01T00:00Z")).unwrap_err();
            let text = error.to_string();
            assert!(text.contains(want) && !text.contains(char::is_control), "{text}");
        }
    }
}
