//! Decisions about scheduled jobs. A [`Timetable`] yields due times, [`admit`] applies the concurrency policy, and
//! [`retry_delay`] spaces attempts.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod due;
mod expression;
mod limits;
mod overlap;

pub use due::{Due, Round, START_WINDOW};
pub use expression::{DEFAULT_TIMEZONE, Timetable, TimetableError};
pub use limits::{
    DEFAULT_TIME_LIMIT, LimitError, MAX_SCHEDULES, check_command, check_limits, is_lost,
    poll_delay, retry_delay,
};
pub use overlap::{Admission, MAX_ACTIVE, Policy, admit};
