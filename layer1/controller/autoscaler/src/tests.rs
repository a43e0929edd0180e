//! Examples of the rules, and properties that hold for a grid of policies and loads.

use std::time::Duration;

use kit_clock::Mono;

use crate::*;

const RANGE: Autoscale = Autoscale { min: 1, max: 20, requests: Some(10), cpu: None };

fn known(total: f64) -> Load {
    Load { total, is_complete: true }
}

/// Carries out the decisions of so many seconds, and returns the time and count of each. `load` gives both metrics.
fn run(
    settings: Autoscale,
    count: u32,
    seconds: u64,
    load: impl Fn(u64) -> Load,
) -> Vec<(u64, u32)> {
    let policy = Policy { sleep_after: None, autoscale: Some(settings) };
    let (mut scaler, mut changes) = (Scaler::default(), Vec::new());
    let mut process = Process { count, ..Process::default() };
    for second in 0..seconds {
        let now = Mono::from_origin(Duration::from_secs(second));
        let traffic = Traffic { concurrency: load(second), ..Traffic::default() };
        if let Some(Decision::Scale { to, .. }) =
            scaler.decide(now, &policy, &process, &traffic, load(second))
        {
            process.count = to;
            changes.push((second, to));
        }
    }
    changes
}

#[test]
fn a_burst_adds_jobs_in_seconds_and_they_stay_for_five_minutes() {
    let changes = run(RANGE, 1, 900, |second| known(if second < 100 { 60.0 } else { 0.0 }));
    assert_eq!(changes[0], (3, 3));
    assert_eq!(changes.iter().map(|(_, count)| *count).max(), Some(6));
    assert!(changes.iter().all(|(second, _)| !(100..400).contains(second)), "{changes:?}");
    assert_eq!(changes.last().unwrap().1, 1);
}

#[test]
fn cpu_adds_jobs_at_most_once_a_minute() {
    let settings = Autoscale { requests: None, cpu: Some(50), ..RANGE };
    assert_eq!(run(settings, 1, 600, |_| known(2.0)), [(17, 2), (78, 4)]);
}

#[test]
fn a_periodic_load_settles_within_the_range() {
    for target in [1, 7, 50] {
        for (period, busy) in [(10, 3), (45, 40), (120, 8), (280, 100)] {
            for (peak, start) in [(4.0, 9), (37.0, 1), (300.0, 30)] {
                let settings = Autoscale { min: 2, requests: Some(target), ..RANGE };
                let load =
                    |second: u64| known(if second % period < busy { peak } else { peak / 20.0 });
                let changes = run(settings, start, 1800, load);
                let is_fine =
                    |(second, count): &(u64, u32)| *second < 1200 && (2..=20).contains(count);
                assert!(changes.iter().all(is_fine), "{target} {period} {peak}: {changes:?}");
            }
        }
    }
}

#[test]
fn missing_data_adds_jobs_but_removes_none() {
    for period in [1, 30, 290] {
        let load = |second: u64| Load { total: 0.0, is_complete: !second.is_multiple_of(period) };
        assert_eq!(run(RANGE, 5, 1000, load), []);
    }
    assert_eq!(run(RANGE, 5, 1000, |_| known(0.0)), [(300, 1)]);
    assert_eq!(run(RANGE, 1, 3, |_| Load { total: 180.0, is_complete: false })[0], (1, 3));
}

#[test]
fn it_sleeps_only_if_every_condition_holds() {
    let after = Duration::from_secs(60);
    let policy = Policy { sleep_after: Some(after), autoscale: Some(RANGE) };
    let idle = Report { holds: true, idle: after, ..Report::default() };
    let awake = Process { count: 3, awake_for: after, ..Process::default() };
    let decide = |process: Process, other: Option<Report>| {
        let traffic = Traffic::sum([Some(idle), other]);
        Scaler::default().decide(Mono::ZERO, &policy, &process, &traffic, Load::default())
    };
    assert_eq!(decide(awake, Some(idle)), Some(Decision::Sleep { after, count: 1 }));
    let (old, recent) = (Report { holds: false, ..idle }, Report { idle: after / 2, ..idle });
    let waiting = Report { waiting: 2, ..idle };
    for other in [None, Some(old), Some(recent), Some(waiting)] {
        assert_eq!(decide(awake, other), None, "{other:?}");
    }
    for process in [
        Process { count: 0, ..awake },
        Process { is_deploying: true, ..awake },
        Process { is_scaling: true, ..awake },
        Process { awake_for: after / 2, ..awake },
    ] {
        assert_eq!(decide(process, Some(idle)), None, "{process:?}");
    }
    let asleep = Process { is_sleeping: true, ..awake };
    assert_eq!(decide(asleep, None), None);
    assert_eq!(
        decide(asleep, Some(waiting)),
        Some(Decision::Wake(WakeReason::Requests { waiting: 2 }))
    );
    assert_eq!(Traffic::sum([]).idle, None);
}

#[test]
fn an_increase_without_effect_is_repeated_after_a_pause() {
    let policy = Policy { sleep_after: None, autoscale: Some(Autoscale { min: 2, ..RANGE }) };
    let (mut scaler, process) = (Scaler::default(), Process { count: 1, ..Process::default() });
    let attempts = (0..40).filter(|second| {
        let now = Mono::from_origin(Duration::from_secs(*second));
        scaler.decide(now, &policy, &process, &Traffic::default(), Load::default()).is_some()
    });
    assert_eq!(Vec::from_iter(attempts), [0, 15, 30]);
}
