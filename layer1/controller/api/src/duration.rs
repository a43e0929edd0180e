//! The one grammar for durations in options and forms: whole numbers with units, such as `90s`, `1h30m` or `7d`.
//!
//! The functions differ only in the unit of a bare number, and in the values that their API fields can hold.

use std::time::Duration;

pub const SECOND: u64 = 1;
pub const MINUTE: u64 = 60;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;

const UNITS: [(char, u64); 5] =
    [('y', 365 * DAY), ('d', DAY), ('h', HOUR), ('m', MINUTE), ('s', SECOND)];

/// Why a duration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("expected a duration such as 90s, 1h30m or 7d")]
    Syntax,
    #[error("expected a duration with its unit, such as 30m, 12h or 90d")]
    MissingUnit,
    #[error("expected a duration above zero")]
    Zero,
    #[error("the duration is too long")]
    TooLong,
    #[error("expected whole days, such as 7d")]
    PartialDay,
}

/// The seconds in a duration. A number without a unit has `default_unit`, and is an error if there is none.
pub fn parse(text: &str, default_unit: Option<u64>) -> Result<u64, DurationError> {
    if text.is_empty() {
        return Err(DurationError::Syntax);
    }
    let mut total = 0_u64;
    for part in text.split_inclusive(UNITS.map(|(suffix, _)| suffix)) {
        let with_unit =
            |(suffix, unit): (char, u64)| Some((part.strip_suffix(suffix)?, Some(unit)));
        let (digits, unit) = UNITS.into_iter().find_map(with_unit).unwrap_or((part, default_unit));
        let count: u64 = digits.parse().map_err(|_| DurationError::Syntax)?;
        let seconds = count.checked_mul(unit.ok_or(DurationError::MissingUnit)?);
        total = seconds.and_then(|it| total.checked_add(it)).ok_or(DurationError::TooLong)?;
    }
    Ok(total)
}

/// Zero or more seconds. A bare number is in seconds.
pub fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, DurationError> {
    narrow(parse(text, Some(SECOND))?)
}

/// One or more seconds. A bare number is in seconds.
pub fn positive_seconds(text: &str) -> Result<u32, DurationError> {
    narrow(nonzero(seconds(text)?)?)
}

/// [`positive_seconds`] as a [`Duration`].
pub fn positive(text: &str) -> Result<Duration, DurationError> {
    positive_seconds(text).map(|seconds| Duration::from_secs(seconds.into()))
}

/// One or more seconds. The unit is required, for values that a reader would not expect in seconds.
pub fn with_unit(text: &str) -> Result<u64, DurationError> {
    nonzero(parse(text, None)?)
}

/// One or more whole days. A bare number is in days.
pub fn days(text: &str) -> Result<u16, DurationError> {
    let seconds = nonzero(parse(text, Some(DAY))?)?;
    if seconds.is_multiple_of(DAY) { narrow(seconds / DAY) } else { Err(DurationError::PartialDay) }
}

fn nonzero(seconds: u64) -> Result<u64, DurationError> {
    if seconds == 0 { Err(DurationError::Zero) } else { Ok(seconds) }
}

fn narrow<T: TryFrom<u64>>(value: u64) -> Result<T, DurationError> {
    T::try_from(value).map_err(|_| DurationError::TooLong)
}
