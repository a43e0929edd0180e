//! The points of one series at one resolution.

use std::ops::RangeInclusive;

use crate::bytes::{DecodeError, Reader};
use crate::point::{LatencyBounds, Point, Sample, Sums};

/// Interval `n` starts at `n * step`, and its point is in slot `n % length`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ring {
    pub(crate) step: u64,
    /// The number of the open interval.
    newest: u64,
    open: Sums,
    points: Box<[Point]>,
}

impl Ring {
    pub(crate) fn new((step, length): (u64, usize)) -> Self {
        let points = vec![Point::missing(); length].into();
        Self { step, newest: 0, open: Sums::default(), points }
    }

    /// The start of the newest interval with a sample.
    pub(crate) fn last_time(&self) -> u64 {
        self.newest.saturating_mul(self.step)
    }

    /// A sample from the previous interval counts toward the open one, since the clocks of aggregators differ
    /// slightly. If the clock was set back further, the points that are now in the future are discarded.
    pub(crate) fn record(&mut self, now: u64, sample: &Sample, bounds: &LatencyBounds) {
        let interval = now / self.step;
        if interval > self.newest || interval + 1 < self.newest {
            self.clear(interval.min(self.newest + 1)..=interval.max(self.newest));
            (self.newest, self.open) = (interval, Sums::default());
        }
        self.open.add(sample);
        self.points[self.slot(self.newest)] = self.open.point(bounds);
    }

    /// The points from the interval that contains `since`, with their start times.
    pub(crate) fn read(&self, since: u64) -> Vec<(u64, Point)> {
        let oldest = self.newest.saturating_sub(self.points.len() as u64 - 1);
        let intervals = oldest.max(since / self.step)..=self.newest;
        let points = intervals.map(|number| (number * self.step, self.points[self.slot(number)]));
        points.filter(|(_, point)| !point.is_missing()).collect()
    }

    fn clear(&mut self, intervals: RangeInclusive<u64>) {
        for interval in intervals.take(self.points.len()) {
            self.points[self.slot(interval)] = Point::missing();
        }
    }

    fn slot(&self, interval: u64) -> usize {
        (interval % self.points.len() as u64) as usize
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut open = self.open;
        out.extend(self.last_time().to_le_bytes());
        open.values().for_each(|value| out.extend(value.to_le_bytes()));
        self.points.iter().for_each(|point| point.encode(out));
    }

    pub(crate) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.newest = u64::from_le_bytes(reader.array()?) / self.step;
        for value in self.open.values() {
            *value = f64::from_le_bytes(reader.array()?);
        }
        for point in &mut self.points {
            *point = Point::decode(reader)?;
        }
        Ok(())
    }
}
