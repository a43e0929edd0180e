//! Puts the `cron` entries of `app.json` into the release's metadata. The controller applies them when the release
//! becomes current.

use std::time::SystemTime;

use controller_api::{META_CRON, NewSchedule};
use kit_clock::Wall;
use slug::{AppJson, CronEntry};
use timetable::{DEFAULT_TIMEZONE, MAX_SCHEDULES, Timetable};

use super::app_json::printable;
use super::{Order, ReceiveError};

/// Validates the entries, so that a mistake fails the push before the build. Returns lines for the push output.
pub(super) fn apply(file: &AppJson, order: &mut Order) -> Result<Vec<String>, ReceiveError> {
    let entries = entries(file).map_err(ReceiveError::Setting)?;
    if !entries.is_empty() {
        let text = serde_json::to_string(&entries);
        let text = text.map_err(|error| ReceiveError::Setting(error.to_string()))?;
        order.meta.insert(META_CRON.to_owned(), text);
    }
    let count = entries.len();
    Ok((count > 0).then(|| format!("       Schedules in app.json: {count}")).into_iter().collect())
}

fn entries(file: &AppJson) -> Result<Vec<NewSchedule>, String> {
    if file.cron.len() > MAX_SCHEDULES {
        return Err(format!("cron has more than {MAX_SCHEDULES} entries"));
    }
    let numbered = |(index, entry)| schedule(entry).map_err(|why| format!("cron[{index}]: {why}"));
    file.cron.iter().enumerate().map(numbered).collect()
}

fn schedule(entry: &CronEntry) -> Result<NewSchedule, String> {
    let CronEntry {
        command,
        schedule,
        maintenance,
        concurrency_policy,
        timezone,
        time_limit,
        retries,
    } = entry.clone();
    let now = Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
    let zone = timezone.as_deref().unwrap_or(DEFAULT_TIMEZONE);
    Timetable::parse(&schedule, zone, now).map_err(|error| error.to_string())?;
    timetable::check_command(&command)
        .and_then(|()| timetable::check_limits(time_limit, retries))
        .map_err(|error| error.to_string())?;
    let policy = concurrency_policy.map(|name| {
        let invalid = |_| {
            format!(
                "invalid concurrency_policy {:?}: expected forbid, allow or replace",
                printable(&name)
            )
        };
        name.parse().map_err(invalid)
    });
    Ok(NewSchedule {
        schedule,
        command,
        timezone,
        concurrency_policy: policy.transpose()?,
        time_limit,
        retries,
        paused: maintenance,
        ..NewSchedule::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(entry: &str) -> Result<String, String> {
        let file = AppJson::parse(&format!(r#"{{"cron": [{entry}]}}"#));
        let entries = entries(&file.map_err(|error| error.to_string())?)?;
        Ok(serde_json::to_string(&entries).unwrap())
    }

    #[test]
    fn entries_in_the_format_of_dokku_are_validated() {
        let entry = r#"{"command": "a", "schedule": "@daily", "maintenance": true, "concurrency_policy": "replace"}"#;
        let want = r#"[{"schedule":"@daily","command":"a","concurrency_policy":"replace","retries":0,"paused":true}]"#;
        assert_eq!(read(entry).unwrap(), want);
        for (rest, want) in [
            (r#""schedule": "0 25 * * *""#, "cron[0]: invalid cron expression"),
            (r#""schedule": "@daily", "timezone": "Mars""#, "cron[0]: unknown time zone"),
            (r#""schedule": "@daily", "retries": 11"#, "cron[0]: the number of retries"),
            (
                r#""schedule": "@daily", "concurrency_policy": "x""#,
                "cron[0]: invalid concurrency_policy",
            ),
            (r#""shedule": "@daily""#, "app.json, line 1: cron: missing field `schedule`"),
        ] {
            let error = read(&format!(r#"{{"command": "a", {rest}}}"#)).unwrap_err();
            assert!(error.starts_with(want), "{error}");
        }
        let file = AppJson::parse(r#"{"cron": [{"command": "a", "schedule": "@daily", "tz": 1}]}"#);
        assert_eq!(file.unwrap().ignored, ["cron[0].tz"]);
    }
}
