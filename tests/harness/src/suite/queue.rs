//! Decides which tests run at the same time.

use std::sync::mpsc::sync_channel;

use super::scenarios::Needs;
use super::selection::Test;

/// Calls `execute` for each test in a thread of its own, and returns the results in the order of completion.
///
/// Scenarios start after the last program has exited. Each connection to a program's PostgreSQL server is a session, and
/// with autogroups, Linux gives a session as much CPU time as all host daemons of a scenario together. On a slow machine,
/// those then need minutes to fetch a layer.
pub(super) fn run<T: Send>(
    tests: Vec<Test>,
    slots: usize,
    execute: impl Fn(Test) -> T + Sync,
) -> Vec<T> {
    let (scenarios, programs) = tests.into_iter().partition(|test| test.is_scenario);
    [programs, scenarios].into_iter().flat_map(|all| run_together(all, slots, &execute)).collect()
}

fn run_together<T: Send>(
    mut waiting: Vec<Test>,
    slots: usize,
    execute: impl Fn(Test) -> T + Sync,
) -> Vec<T> {
    let (sender, finished) = sync_channel(slots);
    let (mut running, mut results) = (Vec::new(), Vec::new());
    std::thread::scope(|scope| {
        while !(waiting.is_empty() && running.is_empty()) {
            let needs: Vec<_> = waiting.iter().map(|test| test.needs).collect();
            if let Some(index) = next(&needs, &running, slots) {
                let (test, sender, execute) = (waiting.remove(index), sender.clone(), &execute);
                let needs = test.needs;
                running.push(needs);
                scope.spawn(move || {
                    let execute = std::panic::AssertUnwindSafe(|| execute(test));
                    drop(sender.send((needs, std::panic::catch_unwind(execute))));
                });
            } else if let Ok((needs, result)) = finished.recv() {
                let index = running.iter().position(|other| *other == needs);
                running.swap_remove(index.expect("the test was running"));
                results.push(result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            }
        }
    });
    results
}

/// The waiting test that can start now. Tests that need the machine start first, while it is idle anyway. Clusters follow,
/// because they can use only half of the slots and so determine the length of a run.
fn next(waiting: &[Needs], running: &[Needs], slots: usize) -> Option<usize> {
    if running.len() >= slots || running.contains(&Needs::Machine) {
        return None;
    }
    let first = |needs| waiting.iter().position(|other| *other == needs);
    let clusters = running.iter().filter(|needs| **needs == Needs::Cluster).count();
    first(Needs::Machine)
        .filter(|_| running.is_empty())
        .or(first(Needs::Cluster).filter(|_| clusters < (slots / 2).max(1)))
        .or(first(Needs::Slot))
}

#[cfg(test)]
mod tests {
    use super::Needs::{Cluster, Machine, Slot};
    use super::*;
    use crate::suite::selection::Program;

    #[test]
    fn scenarios_follow_all_programs() {
        let tests = [(Cluster, true), (Slot, false), (Machine, true), (Slot, false)];
        let tests = tests.map(|(needs, is_scenario)| {
            let program =
                Program { name: String::new(), executable: "".into(), directory: "".into() };
            Test {
                name: String::new(),
                program,
                arguments: Vec::new(),
                needs,
                downloads: Vec::new(),
                is_scenario,
            }
        });
        assert_eq!(run(tests.into(), 3, |test| test.is_scenario), [false, false, true, true]);
    }

    #[test]
    fn tests_start_only_when_their_needs_are_met() {
        let waiting = [Slot, Cluster, Machine];
        assert_eq!(next(&waiting, &[], 3), Some(2));
        assert_eq!(next(&waiting, &[Machine], 3), None);
        assert_eq!(next(&waiting, &[Slot], 3), Some(1));
        assert_eq!(next(&waiting, &[Cluster], 3), Some(0));
        assert_eq!(next(&waiting, &[Cluster], 4), Some(1));
        assert_eq!(next(&waiting, &[Cluster, Slot, Slot], 3), None);
        assert_eq!(next(&[Cluster], &[], 1), Some(0));
    }
}
