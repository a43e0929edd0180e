//! The jobs of groups that have stopped recently. Their short names still resolve, because a replacement usually follows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use discoverd_registry::{Event, Instance};
use host_api::GROUPS_SERVICE;
use kit_clock::Mono;

/// Afterwards, the clients of a stopped app get an error from DNS, as in Docker, instead of waiting for a connection.
const RETENTION: Duration = Duration::from_secs(120);
const MAX_DEPARTURES: usize = 4096;

/// Each server keeps its own, in memory. The newest is first.
#[derive(Debug, Default)]
pub(crate) struct Departures(VecDeque<(Mono, Arc<Instance>)>);

impl Departures {
    pub(crate) fn record(&mut self, events: &[Event], now: Mono) {
        for event in events {
            if let Event::Down(service, instance) = event
                && service.as_str() == GROUPS_SERVICE
            {
                self.0.push_front((now, Arc::clone(instance)));
            }
        }
        let recent = self.0.partition_point(|(at, _)| now.since(*at) < RETENTION);
        self.0.truncate(recent.min(MAX_DEPARTURES));
    }

    pub(crate) fn recent(&self, now: Mono) -> impl Iterator<Item = &Instance> {
        self.0.iter().take_while(move |(at, _)| now.since(*at) < RETENTION).map(|(_, it)| &**it)
    }
}
