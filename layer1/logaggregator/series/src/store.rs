//! All series, with a limit on their number.

use std::collections::BTreeMap;

use crate::bytes::{DecodeError, Reader, put_text};
use crate::point::{LatencyBounds, Point, Sample};
use crate::ring::Ring;

pub const MAX_SERIES: usize = 1000;

/// The step in seconds and the number of points of each ring.
const RINGS: [(u64, usize); 3] = [(60, 180), (600, 288), (3600, 720)];
const DAY: u64 = 24 * 3600;
const RETENTION: u64 = 30 * DAY;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// What the series belongs to, such as an app.
    pub owner: String,
    pub name: String,
}

type Series = [Ring; RINGS.len()];

#[derive(Clone, Debug, PartialEq)]
pub struct Store {
    bounds: LatencyBounds,
    series: BTreeMap<Key, Series>,
}

/// The step of the finest ring that covers `span` seconds.
pub fn step_for(span: u64) -> u64 {
    let [.., coarsest] = RINGS;
    RINGS.into_iter().find(|(step, length)| span <= step * *length as u64).unwrap_or(coarsest).0
}

fn idle_for(series: &Series, now: u64) -> u64 {
    now.saturating_sub(series[0].last_time())
}

impl Store {
    pub fn new(bounds: LatencyBounds) -> Self {
        Self { bounds, series: BTreeMap::new() }
    }

    /// Adds a sample. At the limit, a new series replaces the one that has had no sample for the longest time, if
    /// that is more than a day. Otherwise the sample is dropped, and the result is false.
    pub fn record(&mut self, key: Key, now: u64, sample: &Sample) -> bool {
        if self.is_full_for(&key) {
            let idlest = self.series.iter().max_by_key(|(_, series)| idle_for(series, now));
            let idlest = idlest.filter(|(_, series)| idle_for(series, now) > DAY);
            let Some(idlest) = idlest.map(|(key, _)| key.clone()) else { return false };
            self.series.remove(&idlest);
        }
        for ring in self.series.entry(key).or_insert_with(|| RINGS.map(Ring::new)) {
            ring.record(now, sample, &self.bounds);
        }
        true
    }

    fn is_full_for(&self, key: &Key) -> bool {
        self.series.len() >= MAX_SERIES && !self.series.contains_key(key)
    }

    /// The owner's series that have points in the last `span` seconds, by name. The step is [`step_for`] the span.
    pub fn read(&self, owner: &str, now: u64, span: u64) -> BTreeMap<String, Vec<(u64, Point)>> {
        let (step, since) = (step_for(span), now.saturating_sub(span.min(RETENTION)));
        let owned = self.series.iter().filter(|(key, _)| key.owner == owner);
        let read = owned.filter_map(|(key, series)| {
            let points = series.iter().find(|ring| ring.step == step)?.read(since);
            (!points.is_empty()).then(|| (key.name.clone(), points))
        });
        read.collect()
    }

    /// Drops the series of owners that no longer exist, and those without a sample in 30 days.
    pub fn retain(&mut self, now: u64, exists: impl Fn(&str) -> bool) {
        self.series.retain(|key, series| exists(&key.owner) && idle_for(series, now) <= RETENTION);
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.series.keys()
    }

    /// One series with its key. Series are encoded separately so that saving needs little extra memory.
    pub fn encode(&self, key: &Key) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        put_text(&mut out, &key.owner);
        put_text(&mut out, &key.name);
        self.series.get(key)?.iter().for_each(|ring| ring.encode(&mut out));
        Some(out)
    }

    /// Adds an encoded series, or replaces the one with its key. At the limit, a new one is ignored.
    pub fn restore(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader(encoded);
        let key = Key { owner: reader.text()?, name: reader.text()? };
        let mut series = RINGS.map(Ring::new);
        series.iter_mut().try_for_each(|ring| ring.decode(&mut reader))?;
        if !reader.0.is_empty() {
            return Err(DecodeError);
        }
        if !self.is_full_for(&key) {
            self.series.insert(key, series);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Midnight, so that all intervals start here.
    const START: u64 = 20_000 * DAY;

    fn store() -> Store {
        Store::new(std::array::from_fn(|bucket| (bucket as u64 + 1) * 1_000_000))
    }

    fn key(owner: &str, name: impl std::fmt::Display) -> Key {
        Key { owner: owner.to_owned(), name: name.to_string() }
    }

    fn sample(seconds: f64, memory_bytes: u64, bucket: usize, requests: u64) -> Sample {
        let mut sample =
            Sample { seconds, cpu_seconds: 15.0, memory_bytes, jobs: 2, ..Sample::default() };
        sample.requests_by_latency[bucket] = requests;
        sample
    }

    fn times(store: &Store, now: u64, span: u64) -> Vec<u64> {
        let points = store.read("a", now, span).remove("web").unwrap_or_default();
        points.into_iter().map(|(time, _)| time - START).collect()
    }

    #[test]
    fn samples_of_an_interval_become_one_point_in_each_ring() {
        let mut store = store();
        store.record(key("a", "web"), START + 15, &sample(15.0, 100, 0, 90));
        let crash = Sample { restarts: 1, requests_5xx: 3, ..sample(45.0, 200, 2, 10) };
        store.record(key("a", "web"), START + 59, &crash);
        store.record(key("a", "web"), START + 60, &sample(60.0, 25, 13, 100));
        store.record(key("b", "web"), START, &Sample::default());
        let minutes = &store.read("a", START + 60, 3600)["web"];
        let first = Point {
            cpu_cores: 0.5,
            memory_bytes: 175.0,
            memory_max_bytes: 200.0,
            jobs: 2.0,
            restarts: 1.0,
            requests: 100.0,
            requests_5xx: 3.0,
            latency_seconds: [5.0 / 9.0, 2.5, 2.9],
            ..Point::default()
        };
        assert_eq!((minutes.len(), minutes[0]), (2, (START, first)));
        for span in [DAY, RETENTION] {
            let [(_, point)] = store.read("a", START + 60, span)["web"][..] else { panic!() };
            assert_eq!((point.requests, point.memory_bytes), (200.0, 100.0));
            assert_eq!(point.latency_seconds, [3.0, 13.0, 13.0]);
        }
        assert_eq!(store.read("b", START, 60)["web"], [(START, Point::default())]);
    }

    #[test]
    fn rings_keep_their_span_and_show_gaps() {
        let mut store = store();
        let end = START + 31 * DAY;
        for now in (START..=end).step_by(60) {
            store.record(key("a", "web"), now, &sample(60.0, 1, 0, 1));
        }
        for (span, step, points) in
            [(3 * 3600, 60, 180), (2 * DAY, 600, 288), (u64::MAX, 3600, 720)]
        {
            assert_eq!((step_for(span), times(&store, end, span).len()), (step, points));
        }
        // The skipped slots still hold the points of three hours ago.
        store.record(key("a", "web"), end + 300, &Sample::default());
        assert_eq!(times(&store, end + 300, 360), [31 * DAY - 60, 31 * DAY, 31 * DAY + 300]);
        assert!(times(&store, end + DAY, 3600).is_empty());
    }

    #[test]
    fn recording_continues_after_the_clock_is_set_back() {
        let mut store = store();
        for offset in [0, 60, 600, 599, 120] {
            store.record(key("a", "web"), START + offset, &Sample::default());
        }
        assert_eq!(times(&store, START + 600, 3600), [0, 60, 120]);
    }

    #[test]
    fn at_the_limit_only_idle_series_are_replaced() {
        let mut store = store();
        for name in 0..MAX_SERIES {
            let now = if name == 7 { START } else { START + DAY };
            assert!(store.record(key("a", name), now, &Sample::default()));
        }
        assert!(!store.record(key("b", 1), START + DAY, &Sample::default()));
        assert!(store.record(key("b", 1), START + DAY + 60, &Sample::default()));
        assert!(!store.record(key("b", 2), START + DAY + 60, &Sample::default()));
        assert!(store.keys().all(|kept| *kept != key("a", 7)));
        store.retain(START + DAY, |owner| owner == "b");
        assert_eq!(store.keys().collect::<Vec<_>>(), [&key("b", 1)]);
        store.retain(START + 32 * DAY, |_| true);
        assert_eq!(store.keys().len(), 0);
    }

    #[test]
    fn an_encoded_series_is_restored_with_its_open_intervals() {
        let (mut original, mut copy) = (store(), store());
        for minute in 0..200 {
            original.record(key("a", "wéb"), START + minute * 60, &sample(60.0, minute, 3, 5));
        }
        let encoded = original.encode(&key("a", "wéb")).unwrap();
        for length in [0, 9, 40, encoded.len() - 1] {
            assert_eq!(copy.restore(&encoded[..length]), Err(DecodeError));
        }
        assert_eq!(copy.restore(&[&encoded[..], &[0]].concat()), Err(DecodeError));
        copy.restore(&encoded).unwrap();
        assert!(copy == original);
    }
}
