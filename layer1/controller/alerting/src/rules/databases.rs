//! The rules for the space of database servers, and for the problems that databases report.

use kit_units::Bytes;

use super::problem;
use crate::facts::{Database, ServerSpace};
use crate::state::Reading::{self, Bad, Good, Marginal, Unknown};

/// The percentages of the space that a server can reach, at which its alert fires and is resolved.
const FULL_PERCENT: u64 = 80;
const FREED_PERCENT: u64 = 75;
/// The same for the space that it has now. A server grows long before, unless its growth fails.
const STUCK_PERCENT: u64 = 95;
const UNSTUCK_PERCENT: u64 = 90;

/// Whether a server's alert fires. It has `usable` bytes now, and `used` can reach `max_used`.
pub fn is_nearly_full(used: u64, usable: u64, max_used: u64) -> bool {
    percent(used, max_used) >= FULL_PERCENT
        || percent(used, used.saturating_add(usable)) >= STUCK_PERCENT
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

pub(super) fn space(name: &str, space: &ServerSpace) -> Reading {
    let ServerSpace { used, usable, max_used, .. } = *space;
    let of_reach = percent(used, max_used);
    if !is_nearly_full(used, usable, max_used) {
        let of_now = percent(used, used.saturating_add(usable));
        return if of_reach < FREED_PERCENT && of_now < UNSTUCK_PERCENT { Good } else { Marginal };
    }
    let summary = format!("the database server {name} is almost full");
    let [used, usable, max_used] = [used, usable, max_used].map(|it| Bytes(it).rounded());
    if of_reach < FULL_PERCENT {
        let cause = format!(
            "{usable} can be written before its databases become read-only, and its growth has not completed. \
             Check that all its replicas run"
        );
        return Bad(problem(&summary, &cause, "flynn resource servers"));
    }
    let cause = format!(
        "{used} of at most {max_used} are used, and then its databases become read-only; {}. Or free some space",
        space.limit
    );
    Bad(problem(&summary, &cause, &space.command))
}

pub(super) fn database(database: &Database) -> Reading {
    let Database { app, provider, command, .. } = database;
    match &database.problem {
        None => Unknown,
        Some(None) => Good,
        Some(Some(cause)) => Bad(problem(
            &format!("{}: its {provider} database has a problem", app.name),
            cause,
            &format!("flynn -a {} {command}", app.name),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_judged_by_what_a_server_can_reach_unless_its_growth_is_stuck() {
        let read = |used, usable, max_used| {
            let limit = "it is limited".to_owned();
            match space(
                "s",
                &ServerSpace { used, usable, max_used, limit, command: "raise".into() },
            ) {
                Bad(problem) => problem.command,
                other @ (Good | Marginal | Unknown) => format!("{other:?}"),
            }
        };
        assert_eq!(read(74, 26, 100), "Good");
        assert_eq!(read(79, 21, 100), "Marginal");
        assert_eq!(read(80, 20, 100), "raise");
        assert_eq!(read(89, 11, 1000), "Good");
        assert_eq!(read(94, 6, 1000), "Marginal");
        assert_eq!(read(95, 5, 1000), "flynn resource servers");
    }
}
