//! Validates the settings of a schedule, and turns them into runs.

use controller_api::{Concurrency, NewJob, NewSchedule, limits_too_low};
use kit_clock::Wall;
use timetable::{DEFAULT_TIME_LIMIT, DEFAULT_TIMEZONE, START_WINDOW, Timetable};

use crate::store::runs::Order;
use crate::store::schedules::StoredSchedule;

pub(crate) fn timetable(settings: &NewSchedule, now: Wall) -> Result<Timetable, String> {
    let zone = settings.timezone.as_deref().unwrap_or(DEFAULT_TIMEZONE);
    Timetable::parse(&settings.schedule, zone, now).map_err(|error| error.to_string())
}

/// The settings with their defaults, and their first due time. The error is a sentence for the user.
pub(crate) fn complete(
    given: NewSchedule,
    now: Wall,
) -> Result<(NewSchedule, Option<Wall>), String> {
    let timetable = timetable(&given, now)?;
    timetable::check_command(&given.command)
        .and_then(|()| timetable::check_limits(given.time_limit, given.retries))
        .map_err(|error| error.to_string())?;
    if let Some(too_low) = limits_too_low(&given.resources).next() {
        return Err(too_low.to_string());
    }
    let settings = NewSchedule {
        schedule: given.schedule.split_whitespace().collect::<Vec<_>>().join(" "),
        command: given.command.trim().to_owned(),
        timezone: Some(timetable.timezone().to_owned()),
        concurrency_policy: given.concurrency_policy.or(Some(Concurrency::Forbid)),
        time_limit: given.time_limit.or(Some(DEFAULT_TIME_LIMIT)),
        ..given
    };
    Ok((settings, timetable.next_after(now)))
}

pub(super) fn has_same_times(one: &NewSchedule, other: &NewSchedule) -> bool {
    (&one.schedule, &one.timezone) == (&other.schedule, &other.timezone)
}

pub(crate) fn is_same(one: &NewSchedule, other: &NewSchedule) -> bool {
    one.command == other.command && has_same_times(one, other)
}

/// A run of the schedule that may start from `now` on.
pub(crate) fn order(schedule: &StoredSchedule, now: Wall) -> Order {
    let NewSchedule { command, concurrency_policy, time_limit, retries, resources, .. } =
        schedule.settings.clone();
    Order {
        app: schedule.app.clone(),
        schedule: Some(schedule.id.clone()),
        due_at: None,
        command,
        request: NewJob { release_env: true, resources, time_limit, ..NewJob::default() },
        policy: concurrency_policy.unwrap_or(Concurrency::Forbid),
        retries,
        start_by: start_by(now),
        missed: None,
    }
}

/// The end of the time in which an attempt may start.
pub(crate) fn start_by(not_before: Wall) -> Wall {
    Wall::from_epoch(not_before.since_epoch() + START_WINDOW)
}
