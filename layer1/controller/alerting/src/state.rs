//! The state of each alert, and how readings change it.

use std::collections::{BTreeMap, BTreeSet};

use kit_clock::Wall;

use crate::Kind;

/// What an alert is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: Kind,
    /// The app's ID; `None` for an alert about the cluster.
    pub app: Option<String>,
    /// A process type, domain, host, database or kind of backup. Empty for a whole app.
    pub subject: String,
}

/// The texts of an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    pub summary: String,
    pub cause: String,
    /// The command to run next.
    pub command: String,
    /// Identifies an event such as a deployment. Another event is announced even if the alert is still firing.
    pub occurrence: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    Bad(Problem),
    /// Between the thresholds for firing and for resolving.
    Marginal,
    Good,
    Unknown,
}

/// The result of all rules at one time.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// The kinds whose source was available.
    pub(crate) known: BTreeSet<Kind>,
    pub(crate) by_key: BTreeMap<Key, Reading>,
}

/// An alert that is pending or firing; a subject without a problem has no state.
///
/// A bad reading makes an alert pending, and it fires when no better reading has come for its kind's delay. It is
/// resolved when all readings have been good for the second delay. Thus a value that moves around a threshold causes
/// one notice. An unknown reading neither fires nor resolves an alert, and restarts the second delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    pub problem: Problem,
    /// When the problem was first seen.
    pub since: Wall,
    pub is_firing: bool,
    pub good_since: Option<Wall>,
}

pub type States = BTreeMap<Key, State>;

/// What channels are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    Firing,
    Resolved,
}

/// Returns the next states and the notices to send. The caller stores both atomically.
pub fn advance(states: &States, readings: &Readings, now: Wall) -> (States, Vec<(Key, Notice)>) {
    let (mut next, mut notices) = (States::new(), Vec::new());
    let keys: BTreeSet<&Key> = states.keys().chain(readings.by_key.keys()).collect();
    for key in keys {
        let unlisted =
            if readings.known.contains(&key.kind) { &Reading::Good } else { &Reading::Unknown };
        let reading = readings.by_key.get(key).unwrap_or(unlisted);
        let (state, notice) = step(key.kind, states.get(key).cloned(), reading, now);
        next.extend(state.map(|state| (key.clone(), state)));
        notices.extend(notice.map(|notice| (key.clone(), notice)));
    }
    (next, notices)
}

fn step(
    kind: Kind,
    state: Option<State>,
    reading: &Reading,
    now: Wall,
) -> (Option<State>, Option<Notice>) {
    let (fire_delay, resolve_delay) = kind.delays();
    let age = |time: Wall| now.since_epoch().saturating_sub(time.since_epoch());
    let unresolved = |state| State { good_since: None, ..state };
    match reading {
        Reading::Bad(problem) => {
            let state = state.filter(|state| state.problem.occurrence == problem.occurrence);
            let (since, was_firing) = state.map_or((now, false), |it| (it.since, it.is_firing));
            let is_firing = was_firing || age(since) >= fire_delay;
            let state = State { problem: problem.clone(), since, is_firing, good_since: None };
            (Some(state), (is_firing && !was_firing).then_some(Notice::Firing))
        }
        Reading::Unknown => (state.map(unresolved), None),
        Reading::Marginal => (state.filter(|state| state.is_firing).map(unresolved), None),
        Reading::Good => {
            let Some(state) = state.filter(|state| state.is_firing) else { return (None, None) };
            let good_since = state.good_since.unwrap_or(now);
            if age(good_since) >= resolve_delay {
                return (None, Some(Notice::Resolved));
            }
            (Some(State { good_since: Some(good_since), ..state }), None)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// One reading every 30 s: a digit is a bad one with that occurrence, `m` marginal, `?` unknown, `.` good.
    fn notices(kind: Kind, readings: &str) -> String {
        let mut state = None;
        let notice = |(round, letter): (u64, char)| {
            let reading = match letter {
                'm' => Reading::Marginal,
                '?' => Reading::Unknown,
                '.' => Reading::Good,
                _ => Reading::Bad(Problem { occurrence: letter.into(), ..Problem::default() }),
            };
            let now = Wall::from_epoch(Duration::from_secs(30 * round));
            let (next, notice) = step(kind, state.take(), &reading, now);
            state = next;
            notice.map_or('-', |notice| if notice == Notice::Firing { 'F' } else { 'R' })
        };
        (0..).zip(readings.chars()).map(notice).collect()
    }

    #[test]
    fn delays_and_unknown_readings_suppress_flapping() {
        for (readings, want) in [
            ("11.11m11.", "---------"),
            ("1111...1", "--F---R-"),
            ("111..1..m..?...", "--F-----------R"),
            ("1???1?????", "----F-----"),
        ] {
            assert_eq!(notices(Kind::HostLost, readings), want, "{readings}");
        }
    }

    #[test]
    fn each_occurrence_is_announced_once() {
        assert_eq!(notices(Kind::DeploymentFailed, "11m22m.."), "F--F--R-");
    }
}
