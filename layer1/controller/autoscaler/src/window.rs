//! Moving averages of a load.

use std::collections::VecDeque;
use std::time::Duration;

use kit_clock::Mono;

/// The longest span of an average.
pub(crate) const STABLE_WINDOW: Duration = Duration::from_secs(60);

/// Samples with the time at which each ends, and how long it lasted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Window(VecDeque<(Mono, Duration, f64)>);

impl Window {
    pub(crate) fn add(&mut self, now: Mono, length: Duration, value: f64) {
        while self.0.front().is_some_and(|(end, ..)| now.since(*end) >= STABLE_WINDOW) {
            self.0.pop_front();
        }
        if value.is_finite() && value > 0.0 {
            self.0.push_back((now, length, value));
        }
    }

    /// Time without a sample counts as idle, so that a few samples cannot stand for the whole span.
    pub(crate) fn mean(&self, now: Mono, span: Duration) -> f64 {
        let area = |(end, length, value): &(Mono, Duration, f64)| {
            value * span.saturating_sub(now.since(*end)).min(*length).as_secs_f64()
        };
        self.0.iter().map(area).sum::<f64>() / span.as_secs_f64()
    }
}
