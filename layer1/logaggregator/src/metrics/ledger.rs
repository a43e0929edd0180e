//! Totals that only grow, made of counters that start at zero with each job and each router process.
//!
//! For every *source* (a job, or a route on one router process) the ledger keeps the highest reading, and adds each
//! increase to the total. A reading can therefore arrive twice, late, or through another aggregator without being
//! counted twice. A source is forgotten two hours after its last reading. An unknown source may thus be one that was
//! counted already, unless it is younger than one hour; the first reading of an older one is only a baseline.
//!
//! Times are seconds since the Unix epoch, and are arguments.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const FORGET_AFTER: u64 = 2 * 3600;
/// Shorter than [`FORGET_AFTER`] by the tolerated difference between the clocks of aggregators.
const NEW_FOR: u64 = 3600;
/// The limit for one process type or route. Further sources are not counted.
const MAX_SOURCES: usize = 10_000;

/// Several counters. Missing trailing elements are zero.
pub(super) type Counts = Vec<u64>;

/// Counters by app ID, then by process type or route ID.
type Table = BTreeMap<String, BTreeMap<String, Counter>>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub(super) processes: Table,
    pub(super) routes: Table,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) total: Counts,
    sources: BTreeMap<String, Reading>,
    /// The increase that is not in the history yet.
    #[serde(skip)]
    pub(super) unrecorded: Counts,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reading {
    started: u64,
    seen: u64,
    counts: Counts,
}

impl Reading {
    pub(super) fn new(now: u64, age: u64, mut counts: Counts) -> Self {
        counts.truncate(counts.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1));
        Self { started: now.saturating_sub(age), seen: now, counts }
    }
}

/// Combines `other` into `counts`, element by element.
fn combine(counts: &mut Counts, other: &[u64], with: fn(u64, u64) -> u64) {
    counts.resize(counts.len().max(other.len()), 0);
    for (count, other) in counts.iter_mut().zip(other) {
        *count = with(*count, *other);
    }
}

impl Counter {
    pub(super) fn observe(&mut self, source: &str, reading: &Reading, now: u64) {
        let mut increase = reading.counts.clone();
        if let Some(known) = self.sources.get_mut(source) {
            combine(&mut increase, &known.counts, u64::saturating_sub);
            combine(&mut known.counts, &reading.counts, u64::max);
            known.seen = known.seen.max(reading.seen);
        } else {
            if self.sources.len() >= MAX_SOURCES {
                return;
            }
            self.sources.insert(source.to_owned(), reading.clone());
            if now.saturating_sub(reading.started) > NEW_FOR {
                return;
            }
        }
        combine(&mut self.total, &increase, u64::saturating_add);
        combine(&mut self.unrecorded, &increase, u64::saturating_add);
    }

    /// Brings both sides to the same readings. Their totals then differ only by what one of them has missed.
    fn merge(&mut self, mut other: Self, now: u64) {
        for (source, reading) in &self.sources {
            other.observe(source, reading, now);
        }
        for (source, reading) in &other.sources {
            self.observe(source, reading, now);
        }
        combine(&mut self.total, &other.total, u64::max);
    }
}

pub(super) fn counter<'a>(table: &'a mut Table, app: &str, name: &str) -> &'a mut Counter {
    table.entry(app.to_owned()).or_default().entry(name.to_owned()).or_default()
}

/// All counters with their app and name.
pub(super) fn counters(table: &mut Table) -> impl Iterator<Item = (&str, &str, &mut Counter)> {
    table.iter_mut().flat_map(|(app, named)| {
        named.iter_mut().map(move |(name, counter)| (app.as_str(), name.as_str(), counter))
    })
}

impl Ledger {
    /// Adds what another aggregator knows.
    pub(super) fn merge(&mut self, other: Self, now: u64) {
        let tables = [(&mut self.processes, other.processes), (&mut self.routes, other.routes)];
        for (own, other) in tables {
            for (app, named) in other {
                for (name, other) in named {
                    counter(own, &app, &name).merge(other, now);
                }
            }
        }
    }

    /// Counts all sources as just seen, so that totals survive a long outage of all aggregators.
    pub(super) fn renew(&mut self, now: u64) {
        for (_, _, counter) in counters(&mut self.processes).chain(counters(&mut self.routes)) {
            counter.sources.values_mut().for_each(|reading| reading.seen = now);
        }
    }

    /// Forgets apps that do not exist and have no reading after `recent`. Routes without an app are kept.
    pub(super) fn retain(&mut self, recent: u64, exists: impl Fn(&str) -> bool) {
        for table in [&mut self.processes, &mut self.routes] {
            table.retain(|app, named| {
                let mut readings = named.values().flat_map(|counter| counter.sources.values());
                app.is_empty() || exists(app) || readings.any(|reading| reading.seen > recent)
            });
        }
    }

    /// Forgets silent sources, and the counters that have no other.
    pub(super) fn expire(&mut self, now: u64) {
        for table in [&mut self.processes, &mut self.routes] {
            table.retain(|_, named| {
                named.retain(|_, counter| {
                    counter.sources.retain(|_, it| now.saturating_sub(it.seen) < FORGET_AFTER);
                    !counter.sources.is_empty()
                });
                !named.is_empty()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn observe(ledger: &mut Ledger, source: &str, (now, age): (u64, u64), count: u64) {
        let reading = Reading::new(now, age, vec![count]);
        counter(&mut ledger.routes, "app", "route").observe(source, &reading, now);
    }

    fn total(ledger: &Ledger) -> u64 {
        ledger.routes.get("app").and_then(|it| it["route"].total.first().copied()).unwrap_or(0)
    }

    #[test]
    fn a_source_that_returns_after_it_was_forgotten_is_not_counted_again() {
        let (mut ledger, later) = (Ledger::default(), NOW + FORGET_AFTER);
        observe(&mut ledger, "lost", (NOW, 0), 100);
        observe(&mut ledger, "other", (later, 0), 1);
        let stale_peer = ledger.clone();
        ledger.expire(later);
        ledger.merge(stale_peer, later);
        ledger.expire(later);
        observe(&mut ledger, "lost", (later, FORGET_AFTER), 150);
        assert_eq!(total(&ledger), 101);
        observe(&mut ledger, "lost", (later, FORGET_AFTER), 155);
        assert_eq!(total(&ledger), 106);
        ledger.expire(later + FORGET_AFTER);
        assert!(ledger.routes.is_empty());
    }

    #[test]
    fn a_saved_ledger_that_is_loaded_late_includes_the_requests_in_between() {
        let (mut saved, mut fresh, later) = (Ledger::default(), Ledger::default(), NOW + 86_400);
        observe(&mut saved, "exited", (NOW, 0), 1000);
        observe(&mut saved, "running", (NOW, 0), 10);
        observe(&mut fresh, "running", (later, 86_400), 30);
        saved.renew(later);
        fresh.merge(saved, later);
        fresh.expire(later);
        assert_eq!(total(&fresh), 1030);
    }

    proptest! {
        /// Two aggregators get arbitrary readings of three sources, in any order, and sometimes share their ledgers.
        #[test]
        fn totals_never_decrease_and_equal_the_sum_of_the_highest_readings(
            steps in prop::collection::vec((0..2_usize, 0..3_usize, 0..1000_u64, any::<bool>()), 0..40),
        ) {
            let (mut ledgers, mut highest) = ([Ledger::default(), Ledger::default()], [0; 3]);
            for (aggregator, source, count, shares) in steps {
                let before = ledgers.each_ref().map(total);
                highest[source] = count.max(highest[source]);
                observe(&mut ledgers[aggregator], &source.to_string(), (NOW, 0), count);
                if shares {
                    let shared = ledgers[aggregator].clone();
                    ledgers[1 - aggregator].merge(shared, NOW);
                    prop_assert_eq!(total(&ledgers[1 - aggregator]), highest.iter().sum::<u64>());
                }
                prop_assert!(total(&ledgers[0]) >= before[0] && total(&ledgers[1]) >= before[1]);
            }
        }
    }
}
