//! The bounds of a schedule's settings, and the delays of a run.

use std::time::Duration;

/// For each app, counted separately for `app.json` and for commands, so that a deployment cannot exceed it.
pub const MAX_SCHEDULES: usize = 20;
/// In seconds. Every run has a limit, so that a hung job or a lost host blocks no schedule forever.
pub const DEFAULT_TIME_LIMIT: u32 = 24 * 3600;
const MAX_TIME_LIMIT: u32 = 30 * 24 * 3600;
const MAX_RETRIES: u32 = 10;
const MAX_COMMAND: usize = 4096;

const FIRST_RETRY: Duration = Duration::from_secs(10);
const LAST_RETRY: Duration = Duration::from_secs(600);
/// Covers fetching the job's layers and its stop timeout, which the time limit does not count.
const LOST_MARGIN: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("the command is empty")]
    EmptyCommand,
    #[error("the command is longer than {MAX_COMMAND} bytes: move it into a script")]
    LongCommand,
    #[error(
        "the command contains a line break or another control character: move it into a script"
    )]
    ControlCharacter,
    #[error("the time limit must be from 1 second to 30 days")]
    TimeLimit,
    #[error("the number of retries must be from 0 to {MAX_RETRIES}")]
    Retries,
}

/// # Errors
/// If the command is not one line of limited length.
pub fn check_command(command: &str) -> Result<(), LimitError> {
    if command.trim().is_empty() {
        Err(LimitError::EmptyCommand)
    } else if command.len() > MAX_COMMAND {
        Err(LimitError::LongCommand)
    } else if command.contains(char::is_control) {
        Err(LimitError::ControlCharacter)
    } else {
        Ok(())
    }
}

/// # Errors
/// If the time limit, in seconds, or the number of retries is out of range.
pub fn check_limits(time_limit: Option<u32>, retries: u32) -> Result<(), LimitError> {
    if time_limit.is_some_and(|limit| !(1..=MAX_TIME_LIMIT).contains(&limit)) {
        return Err(LimitError::TimeLimit);
    }
    if retries > MAX_RETRIES { Err(LimitError::Retries) } else { Ok(()) }
}

/// The time between the failure of `attempt`, counted from 1, and the next one. `None` after the last.
pub fn retry_delay(attempt: u32, retries: u32) -> Option<Duration> {
    let factor = 2_u32.saturating_pow(attempt.saturating_sub(1));
    (attempt <= retries).then(|| FIRST_RETRY.saturating_mul(factor).min(LAST_RETRY))
}

/// The time until the next check of a run that has been in its state for `age`.
pub fn poll_delay(age: Duration) -> Duration {
    (age / 10).clamp(Duration::from_millis(500), Duration::from_secs(10))
}

/// Whether a job that was sent to an unreachable host `age` ago cannot be running any more.
pub fn is_lost(age: Duration, time_limit: Duration) -> bool {
    age > time_limit + LOST_MARGIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_and_end() {
        let delays: Vec<_> = (1..).map_while(|attempt| retry_delay(attempt, 8)).collect();
        assert_eq!(delays, [10, 20, 40, 80, 160, 320, 600, 600].map(Duration::from_secs));
        assert_eq!(retry_delay(1, 0), None);
    }
}
