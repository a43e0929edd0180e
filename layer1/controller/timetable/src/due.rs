//! Which of the due times that have passed may still start.

use std::time::Duration;

use kit_clock::Wall;

use crate::Timetable;

/// How late a run may start, unless the next one is due earlier.
pub const START_WINDOW: Duration = Duration::from_secs(3600);
/// How many due times of a long outage are listed before the rest is summarized.
const MAX_LISTED: usize = 30;

/// What to record about a due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Start {
        at: Wall,
        start_by: Wall,
    },
    Missed {
        at: Wall,
    },
    /// This due time was missed, and so were any others up to `until`.
    MissedUntil {
        at: Wall,
        until: Wall,
    },
}

/// The due times that have passed, oldest first, and the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub due: Vec<Due>,
    pub next: Option<Wall>,
}

impl Timetable {
    /// Accounts for the due times from `from` to `now`, both included. At most the last one starts, so an outage
    /// causes no burst of runs. The work is bounded however long the outage was.
    pub fn advance(&self, from: Wall, now: Wall) -> Round {
        let earlier = |time: Wall, by| Wall::from_epoch(time.since_epoch().saturating_sub(by));
        let expired = earlier(now, START_WINDOW);
        let mut next = self.next_after(earlier(from, Duration::from_secs(1)));
        let mut due = Vec::new();
        while let Some(at) = next.filter(|at| *at <= now) {
            if due.len() >= MAX_LISTED && at < expired {
                due.push(Due::MissedUntil { at, until: expired });
                next = self.next_after(expired);
                continue;
            }
            next = self.next_after(at);
            let latest = Wall::from_epoch(at.since_epoch() + START_WINDOW);
            let start_by = next.map_or(latest, |next| next.min(latest));
            due.push(if now < start_by { Due::Start { at, start_by } } else { Due::Missed { at } });
        }
        Round { due, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expression::tests::at;

    fn advance(expression: &str, from: &str, now: &str) -> Round {
        Timetable::parse(expression, "UTC", at(from)).unwrap().advance(at(from), at(now))
    }

    #[test]
    fn only_the_last_due_time_starts_and_only_within_an_hour() {
        let round = advance("* * * * *", "2027-01-01T00:00Z", "2027-01-01T00:02:59Z");
        let want = [
            Due::Missed { at: at("2027-01-01T00:00Z") },
            Due::Missed { at: at("2027-01-01T00:01Z") },
            Due::Start { at: at("2027-01-01T00:02Z"), start_by: at("2027-01-01T00:03Z") },
        ];
        assert_eq!(round, Round { due: want.into(), next: Some(at("2027-01-01T00:03Z")) });
        let (night, start_by) = (at("2027-01-01T03:00Z"), at("2027-01-01T04:00Z"));
        let nightly = |now| advance("0 3 * * *", "2027-01-01T03:00Z", now).due;
        assert_eq!(nightly("2027-01-01T02:59:59Z"), []);
        assert_eq!(nightly("2027-01-01T03:00:00Z"), [Due::Start { at: night, start_by }]);
        assert_eq!(nightly("2027-01-01T03:59:59Z"), [Due::Start { at: night, start_by }]);
        assert_eq!(nightly("2027-01-01T04:00:00Z"), [Due::Missed { at: night }]);
    }

    #[test]
    fn a_long_outage_is_summarized() {
        let round = advance("* * * * *", "2027-01-01T00:00Z", "2037-01-01T01:00:30Z");
        let summary =
            Due::MissedUntil { at: at("2027-01-01T00:30Z"), until: at("2037-01-01T00:00:30Z") };
        assert_eq!((round.due.len(), round.due[MAX_LISTED]), (MAX_LISTED + 61, summary));
        assert_eq!(round.due[MAX_LISTED + 1], Due::Missed { at: at("2037-01-01T00:01Z") });
        assert_eq!(round.next, Some(at("2037-01-01T01:01Z")));
    }

    /// Rounds at any pace, across both changes of the clocks, list the same due times once each.
    #[test]
    fn the_pace_of_rounds_does_not_change_the_due_times() {
        for expression in ["*/20 * * * *", "30 2 * * *", "0,30 1-3 * * *", "0 */2 * * *"] {
            for start in [at("2026-10-24T22:00Z"), at("2027-03-27T22:00Z")] {
                let timetable = Timetable::parse(expression, "Europe/Berlin", start).unwrap();
                let after =
                    |seconds| Wall::from_epoch(start.since_epoch() + Duration::from_secs(seconds));
                let all = std::iter::successors(Some(start), |time| timetable.next_after(*time));
                let want: Vec<_> = all.skip(1).take_while(|it| *it <= after(21_600)).collect();
                for pace in [45, 600, 2700, 21_600] {
                    let (mut next, mut seen) = (want[0], Vec::new());
                    for now in (1..=21_600 / pace).map(|round| after(round * pace)) {
                        let round = timetable.advance(next, now);
                        seen.extend(round.due.iter().map(|due| match *due {
                            Due::Start { at, .. } | Due::Missed { at } => at,
                            Due::MissedUntil { .. } => panic!("{due:?}"),
                        }));
                        next = round.next.unwrap();
                    }
                    assert_eq!(seen, want, "{expression} every {pace} s");
                }
            }
        }
    }
}
