//! Tells a replica that is slow from one that is stuck, by whether its replay of the log advances.

use std::fs;
use std::time::{Duration, Instant};

use crate::data::DataDirectory;

/// The highest position that a replay has reached, and since when it has not advanced.
#[derive(Debug, Default)]
pub(crate) struct Progress(Option<(u64, Instant)>);

impl Progress {
    /// Records a position, and returns for how long the replay has not advanced.
    pub(crate) fn stalled_for(&mut self, position: u64, now: Instant) -> Duration {
        self.0.take_if(|(highest, _)| position > *highest);
        now.duration_since(self.0.get_or_insert((position, now)).1)
    }

    pub(crate) fn reset(&mut self) {
        self.0 = None;
    }
}

/// The number of the log segment that a server is replaying. Until it accepts connections, only the title of its
/// startup process shows this.
pub(crate) fn current_segment(data: &DataDirectory) -> Option<u64> {
    let lock = fs::read_to_string(data.path().join("postmaster.pid")).ok()?;
    let pid: u32 = lock.lines().next()?.parse().ok()?;
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    let title = |child: &str| fs::read_to_string(format!("/proc/{child}/cmdline")).ok();
    children.split_whitespace().find_map(|child| parse_segment(&title(child)?))
}

/// A segment's name has 24 digits, of which the first 8 are the timeline.
fn parse_segment(title: &str) -> Option<u64> {
    let (_, name) = title.split_once("startup recovering ")?;
    u64::from_str_radix(name.get(8..24)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_position_is_progress() {
        let (mut progress, start) = (Progress::default(), Instant::now());
        for (at, position, stalled) in
            [(0, 5, 0), (400, 6, 0), (410, 6, 10), (420, 0, 20), (430, 6, 30)]
        {
            let found = progress.stalled_for(position, start + Duration::from_secs(at));
            assert_eq!(found.as_secs(), stalled, "at {at}");
        }
    }

    #[test]
    fn the_segment_is_read_from_the_process_title() {
        let title = "postgres: flynn: startup recovering 0000000200000001000000A3\0\0";
        assert_eq!(parse_segment(title), Some(0x1_0000_00A3));
        assert_eq!(parse_segment("postgres: flynn: checkpointer "), None);
    }
}
