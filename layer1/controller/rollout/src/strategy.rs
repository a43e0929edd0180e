//! The deployment strategies and their steps.

use std::collections::BTreeSet;
use std::str::FromStr;

use crate::ProcessCounts;

/// How the old release is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Start all new jobs, then stop all old ones.
    AllAtOnce,
    /// For each process type: start one new job, then stop one old job.
    OneByOne,
    /// As one by one, with this many jobs at a time.
    InBatches {
        /// The number of jobs in a step; 0 counts as 1.
        size: u32,
    },
    /// For each process type: stop one old job, then start one new job. For apps that must never have more
    /// jobs than wanted.
    OneDownOneUp,
}

/// The name of a strategy that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deployment: unknown strategy {0:?}")]
pub struct UnknownStrategy(pub String);

impl FromStr for Strategy {
    type Err = UnknownStrategy;

    /// Parses the names of the API. `in-batches` gets a size of 1, which the caller replaces.
    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "all-at-once" => Ok(Self::AllAtOnce),
            "one-by-one" => Ok(Self::OneByOne),
            "in-batches" => Ok(Self::InBatches { size: 1 }),
            "one-down-one-up" => Ok(Self::OneDownOneUp),
            other => Err(UnknownStrategy(other.to_owned())),
        }
    }
}

/// The counts that both formations ask for now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The counts of the release that is replaced.
    pub old: ProcessCounts,
    /// The counts of the new release.
    pub new: ProcessCounts,
}

/// The counts that users want. They may change during the deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredState {
    /// The counts of the old release if it stayed.
    pub old: ProcessCounts,
    /// The counts with which the new release ends. Process types that it does not have are left out.
    pub new: ProcessCounts,
    /// Process types whose data both releases use: an old job ends before a new one starts, whatever the
    /// strategy.
    pub with_data: BTreeSet<String>,
    /// Those of them that have a shared volume: all old jobs end before the first new one starts.
    pub with_shared_data: BTreeSet<String>,
}

/// One change of one formation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sets the counts of the new release.
    ScaleNew(ProcessCounts),
    /// Sets the counts of the old release.
    ScaleOld(ProcessCounts),
    /// The deployment has reached its end.
    Done,
}

/// The next step, once the last one has succeeded: new jobs are up, and old ones that are no longer wanted
/// have ended.
pub fn next_step(strategy: Strategy, desired: &DesiredState, now: &Counts) -> Step {
    match strategy {
        Strategy::AllAtOnce => all_at_once(desired, now),
        Strategy::OneByOne => gradually(desired, now, 1, Order::UpFirst),
        Strategy::InBatches { size } => gradually(desired, now, size.max(1), Order::UpFirst),
        Strategy::OneDownOneUp => gradually(desired, now, 1, Order::DownFirst),
    }
}

/// The step to take at once, without waiting for the last one, because users have changed the counts: neither
/// release has more jobs than wanted, and a release that still serves alone has as many.
pub fn rescale(strategy: Strategy, desired: &DesiredState, now: &Counts) -> Option<Step> {
    if let Some(fewer) = at_most(&now.old, &desired.old) {
        return Some(Step::ScaleOld(fewer));
    }
    if let Some(fewer) = at_most(&now.new, &desired.new) {
        return Some(Step::ScaleNew(fewer));
    }
    if strategy != Strategy::AllAtOnce {
        return None;
    }
    let mut more = now.old.clone();
    for (name, count) in &mut more {
        let is_replaced = count_of(&now.new, name) == count_of(&desired.new, name);
        if *count > 0 && !is_replaced && !desired.with_data.contains(name) {
            *count = (*count).max(count_of(&desired.old, name));
        }
    }
    (more != now.old).then_some(Step::ScaleOld(more))
}

/// The next step of a rollback. Old jobs get their data back only after the new ones have ended.
pub fn rollback_step(desired: &DesiredState, now: &Counts) -> Step {
    let mut without_data = now.new.clone();
    without_data.retain(|name, _| desired.with_data.contains(name));
    if without_data.values().any(|count| *count > 0) {
        without_data.values_mut().for_each(|count| *count = 0);
        return Step::ScaleNew(merged(&now.new, &without_data));
    }
    if has_all(&now.old, &desired.old) {
        Step::Done
    } else {
        Step::ScaleOld(merged(&now.old, &desired.old))
    }
}

/// The next step of a rollback that replaces one job after the other, as the deployment did.
pub fn gradual_rollback_step(desired: &DesiredState, now: &Counts) -> Step {
    let desired =
        DesiredState { old: desired.new.clone(), new: desired.old.clone(), ..desired.clone() };
    let now = Counts { old: now.new.clone(), new: now.old.clone() };
    match next_step(Strategy::OneByOne, &desired, &now) {
        Step::ScaleNew(counts) => Step::ScaleOld(counts),
        Step::ScaleOld(counts) => Step::ScaleNew(counts),
        Step::Done => Step::Done,
    }
}

/// First the types that can run beside the old jobs, then the types with data, one job after the other.
fn all_at_once(desired: &DesiredState, now: &Counts) -> Step {
    let mut beside = desired.new.clone();
    for (name, count) in &mut beside {
        if desired.with_data.contains(name) && count_of(&now.old, name) > 0 {
            *count = count_of(&now.new, name);
        }
    }
    if !has_all(&now.new, &beside) {
        return Step::ScaleNew(merged(&now.new, &beside));
    }
    for name in &desired.with_data {
        if let Some(step) = one_type(name, desired, now, 1, Order::DownFirst) {
            return step;
        }
    }
    if now.old.values().any(|count| *count > 0) {
        return Step::ScaleOld(now.old.keys().map(|name| (name.clone(), 0)).collect());
    }
    Step::Done
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    UpFirst,
    DownFirst,
}

/// The first process type, in the order of names, that has not reached its counts takes one step.
fn gradually(desired: &DesiredState, now: &Counts, size: u32, order: Order) -> Step {
    let names: BTreeSet<&String> = desired.new.keys().chain(now.old.keys()).collect();
    let step = names.into_iter().find_map(|name| {
        if desired.with_data.contains(name) {
            one_type(name, desired, now, 1, Order::DownFirst)
        } else {
            one_type(name, desired, now, size, order)
        }
    });
    step.unwrap_or(Step::Done)
}

fn one_type(
    name: &str,
    desired: &DesiredState,
    now: &Counts,
    size: u32,
    order: Order,
) -> Option<Step> {
    let target = count_of(&desired.new, name);
    let (old, new) = (count_of(&now.old, name), count_of(&now.new, name));
    let missing = target.saturating_sub(new);
    let up = || Some(Step::ScaleNew(with(&now.new, name, new + missing.min(size))));
    let down = |by: u32| Some(Step::ScaleOld(with(&now.old, name, old.saturating_sub(by))));
    let total = old.saturating_add(new);
    match (missing, old) {
        (0, 0) => None,
        (_, 1..) if desired.with_shared_data.contains(name) => down(old),
        (0, _) => down(size),
        (_, 0) => up(),
        (..) => {
            let surplus = total.saturating_sub(target);
            match order {
                Order::UpFirst if surplus > 0 => down(surplus.min(size)),
                Order::UpFirst => up(),
                Order::DownFirst if total >= target => down(1),
                Order::DownFirst => up(),
            }
        }
    }
}

/// The counts without the surplus over `wanted`; `None` if there is no surplus.
fn at_most(now: &ProcessCounts, wanted: &ProcessCounts) -> Option<ProcessCounts> {
    let mut fewer = now.clone();
    for (name, count) in &mut fewer {
        *count = (*count).min(wanted.get(name).copied().unwrap_or(*count));
    }
    (fewer != *now).then_some(fewer)
}

fn has_all(now: &ProcessCounts, wanted: &ProcessCounts) -> bool {
    wanted.iter().all(|(name, count)| count_of(now, name) == *count)
}

fn merged(now: &ProcessCounts, changes: &ProcessCounts) -> ProcessCounts {
    let mut merged = now.clone();
    merged.extend(changes.clone());
    merged
}

fn count_of(counts: &ProcessCounts, name: &str) -> u32 {
    counts.get(name).copied().unwrap_or(0)
}

fn with(counts: &ProcessCounts, name: &str, count: u32) -> ProcessCounts {
    let mut changed = counts.clone();
    changed.insert(name.to_owned(), count);
    changed
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Just, any, prop, prop_assert, prop_assert_eq, prop_oneof, proptest};
    use proptest::strategy::Strategy as Values;

    use super::*;

    fn counts(pairs: &[(&str, u32)]) -> ProcessCounts {
        pairs.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    /// The same counts for both releases.
    fn desired(wanted: &ProcessCounts) -> DesiredState {
        DesiredState { old: wanted.clone(), new: wanted.clone(), ..DesiredState::default() }
    }

    fn taken(step: Step, now: &Counts) -> Option<Counts> {
        match step {
            Step::ScaleNew(new) => Some(Counts { new, ..now.clone() }),
            Step::ScaleOld(old) => Some(Counts { old, ..now.clone() }),
            Step::Done => None,
        }
    }

    /// Takes steps until the deployment is done, and returns the counts after each.
    fn run(strategy: Strategy, desired: &DesiredState, start: Counts) -> Vec<Counts> {
        let (mut now, mut seen) = (start, Vec::new());
        for _ in 0..10_000 {
            let step = rescale(strategy, desired, &now);
            match taken(step.unwrap_or_else(|| next_step(strategy, desired, &now)), &now) {
                Some(next) => now = next,
                None => return seen,
            }
            seen.push(now.clone());
        }
        panic!("no end: {now:?}");
    }

    fn web_of(seen: &[Counts]) -> Vec<(u32, u32)> {
        seen.iter().map(|now| (count_of(&now.old, "web"), count_of(&now.new, "web"))).collect()
    }

    fn web(strategy: Strategy, count: u32) -> Vec<(u32, u32)> {
        let wanted = counts(&[("web", count)]);
        let start = Counts { old: wanted.clone(), new: ProcessCounts::new() };
        web_of(&run(strategy, &desired(&wanted), start))
    }

    #[test]
    fn each_strategy_has_its_own_steps() {
        assert_eq!(web(Strategy::AllAtOnce, 3), [(3, 3), (0, 3)]);
        assert_eq!(web(Strategy::OneByOne, 2), [(2, 1), (1, 1), (1, 2), (0, 2)]);
        assert_eq!(web(Strategy::OneDownOneUp, 2), [(1, 0), (1, 1), (0, 1), (0, 2)]);
        assert_eq!(web(Strategy::InBatches { size: 2 }, 3), [(3, 2), (1, 2), (1, 3), (0, 3)]);
    }

    #[test]
    fn releases_never_use_a_shared_volume_together() {
        let (wanted, web) = (counts(&[("web", 3)]), BTreeSet::from(["web".to_owned()]));
        let desired =
            DesiredState { with_data: web.clone(), with_shared_data: web, ..desired(&wanted) };
        for strategy in [Strategy::AllAtOnce, Strategy::OneByOne, Strategy::InBatches { size: 2 }] {
            let start = Counts { old: wanted.clone(), new: ProcessCounts::new() };
            let seen = web_of(&run(strategy, &desired, start));
            assert_eq!((seen[0], seen[seen.len() - 1]), ((0, 0), (0, 3)), "{strategy:?}");
        }
    }

    #[test]
    fn a_removed_process_type_is_only_scaled_down() {
        let old = counts(&[("gone", 2)]);
        let desired = DesiredState { old: old.clone(), ..DesiredState::default() };
        let seen = run(Strategy::OneByOne, &desired, Counts { old, new: ProcessCounts::new() });
        let left: Vec<_> = seen.iter().map(|now| count_of(&now.old, "gone")).collect();
        assert_eq!(left, [1, 0]);
        assert!(seen.iter().all(|now| now.new.is_empty()));
    }

    #[test]
    fn scaling_during_a_deployment_takes_effect_at_once() {
        let middle = Counts { old: counts(&[("web", 2)]), new: counts(&[("web", 2)]) };
        for (strategy, wanted, way) in [
            (Strategy::AllAtOnce, 0, vec![(0, 2), (0, 0)]),
            (Strategy::AllAtOnce, 5, vec![(5, 2), (5, 5), (0, 5)]),
            (Strategy::OneByOne, 1, vec![(1, 2), (1, 1), (0, 1)]),
            (Strategy::OneByOne, 5, vec![(2, 3), (2, 4), (1, 4), (1, 5), (0, 5)]),
        ] {
            let seen = run(strategy, &desired(&counts(&[("web", wanted)])), middle.clone());
            assert_eq!(web_of(&seen), way, "{strategy:?} to {wanted}");
        }
    }

    #[test]
    fn volumes_are_handed_over_after_other_types_are_up() {
        let wanted = counts(&[("db", 1), ("web", 2)]);
        let desired = DesiredState { with_data: ["db".to_owned()].into(), ..desired(&wanted) };
        let seen =
            run(Strategy::AllAtOnce, &desired, Counts { old: wanted, new: ProcessCounts::new() });
        let db = seen.iter().map(|now| (count_of(&now.old, "db"), count_of(&now.new, "db")));
        assert_eq!(web_of(&seen), [(2, 2), (2, 2), (2, 2), (0, 2)]);
        assert_eq!(db.collect::<Vec<_>>(), [(1, 0), (0, 0), (0, 1), (0, 1)]);
    }

    #[test]
    fn a_rollback_takes_the_volumes_from_the_new_release_first() {
        let wanted = counts(&[("db", 1), ("web", 2)]);
        let desired = DesiredState { with_data: ["db".to_owned()].into(), ..desired(&wanted) };
        let now = Counts { old: counts(&[("db", 0), ("web", 2)]), new: wanted.clone() };
        let first = rollback_step(&desired, &now);
        assert_eq!(first, Step::ScaleNew(counts(&[("db", 0), ("web", 2)])));
        let now = taken(first, &now).unwrap();
        assert_eq!(rollback_step(&desired, &now), Step::ScaleOld(wanted.clone()));
        assert_eq!(rollback_step(&desired, &Counts { old: wanted, ..now }), Step::Done);
    }

    #[test]
    fn a_gradual_rollback_never_stops_two_jobs_at_once() {
        let wanted = counts(&[("db", 3)]);
        let desired = DesiredState { with_data: ["db".to_owned()].into(), ..desired(&wanted) };
        let mut now = Counts { old: counts(&[("db", 1)]), new: counts(&[("db", 2)]) };
        let mut seen = Vec::new();
        while let Some(next) = taken(gradual_rollback_step(&desired, &now), &now) {
            now = next;
            seen.push((count_of(&now.old, "db"), count_of(&now.new, "db")));
        }
        assert_eq!(seen, [(1, 1), (2, 1), (2, 0), (3, 0)]);
    }

    #[test]
    fn an_unknown_strategy_is_named() {
        let error = "sideways".parse::<Strategy>().unwrap_err();
        assert_eq!(error.to_string(), "deployment: unknown strategy \"sideways\"");
    }

    fn strategies() -> impl Values<Value = Strategy> {
        prop_oneof![
            Just(Strategy::AllAtOnce),
            Just(Strategy::OneByOne),
            Just(Strategy::OneDownOneUp),
            (0_u32..5).prop_map(|size| Strategy::InBatches { size }),
        ]
    }

    fn formations() -> impl Values<Value = ProcessCounts> {
        prop::collection::btree_map("[a-c]", 0_u32..6, 0..4)
    }

    fn names() -> impl Values<Value = BTreeSet<String>> {
        prop::collection::btree_set("[a-c]", 0..3)
    }

    proptest! {
        #[test]
        fn every_deployment_ends_with_the_requested_counts(
            strategy in strategies(), wanted in formations(), old in formations(), new in formations(),
            with_data in names(),
        ) {
            // A worker may take over at any point, and the wanted counts may have changed.
            let desired = DesiredState { with_data, ..desired(&wanted) };
            let new: ProcessCounts =
                new.into_iter().filter(|(name, _)| wanted.contains_key(name)).collect();
            let seen = run(strategy, &desired, Counts { old: old.clone(), new: new.clone() });
            let last = seen.last().cloned().unwrap_or(Counts { old, new });
            prop_assert!(last.old.values().all(|count| *count == 0), "{last:?}");
            for (name, count) in &wanted {
                prop_assert_eq!(count_of(&last.new, name), *count);
            }
        }

        #[test]
        fn a_rollback_ends_with_the_requested_counts_of_the_old_release(
            wanted in formations(), old in formations(), new in formations(), with_data in names(),
        ) {
            let desired = DesiredState { with_data, ..desired(&wanted) };
            let mut now = Counts { old, new };
            while let Some(next) = taken(rollback_step(&desired, &now), &now) {
                for name in &desired.with_data {
                    let takes_data = count_of(&next.old, name) > count_of(&now.old, name);
                    prop_assert!(!takes_data || count_of(&now.new, name) == 0, "{name} in {now:?}");
                }
                now = next;
            }
            prop_assert!(has_all(&now.old, &wanted));
        }

        #[test]
        fn strategies_that_start_first_never_reduce_the_number_of_jobs(
            old in formations(), size in 0_u32..9, drops in prop::collection::btree_set("[a-c]", 0..2),
        ) {
            // Process types that the new release lacks are meant to be stopped.
            let wanted: ProcessCounts =
                old.clone().into_iter().filter(|(name, _)| !drops.contains(name)).collect();
            let desired = DesiredState { old: old.clone(), new: wanted.clone(), ..DesiredState::default() };
            let most = [(Strategy::AllAtOnce, u32::MAX), (Strategy::OneByOne, 1)];
            let batches = (Strategy::InBatches { size }, size.max(1));
            for (strategy, surplus) in most.into_iter().chain([batches]) {
                let start = Counts { old: old.clone(), new: ProcessCounts::new() };
                for now in run(strategy, &desired, start) {
                    for (name, count) in &wanted {
                        let serving = count_of(&now.old, name) + count_of(&now.new, name);
                        prop_assert!(serving >= *count, "{strategy:?}: {name} in {now:?}");
                        let most = count.saturating_add(surplus.min(*count));
                        prop_assert!(serving <= most, "{strategy:?}: {name} in {now:?}");
                    }
                }
            }
        }

        #[test]
        fn a_new_worker_continues_with_the_same_steps(
            strategy in strategies(), old in formations(), with_data in names(), at in any::<usize>(),
        ) {
            let desired = DesiredState { with_data, ..desired(&old) };
            let start = Counts { old, new: ProcessCounts::new() };
            let seen = run(strategy, &desired, start.clone());
            let states: Vec<&Counts> = std::iter::once(&start).chain(&seen).collect();
            let taken_over = states[at % states.len()].clone();
            let rest = run(strategy, &desired, taken_over);
            prop_assert_eq!(&seen[seen.len() - rest.len()..], &rest[..]);
        }

        #[test]
        fn jobs_with_volumes_never_exceed_the_wanted_count(
            strategy in strategies(), count in 1_u32..8,
        ) {
            let wanted = counts(&[("web", count)]);
            let desired = DesiredState { with_data: ["web".to_owned()].into(), ..desired(&wanted) };
            let start = Counts { old: wanted, new: ProcessCounts::new() };
            for (old, new) in web_of(&run(strategy, &desired, start)) {
                prop_assert!(old + new <= count);
            }
        }

        #[test]
        fn one_down_one_up_never_runs_more_than_wanted(count in 1_u32..8) {
            for (old, new) in web(Strategy::OneDownOneUp, count) {
                prop_assert!(old + new <= count);
            }
        }
    }
}
