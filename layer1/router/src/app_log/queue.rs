//! The lines of the next batch. Each app has its own limit, so that a busy app does not displace the lines of others.

use std::collections::BTreeMap;

use host_api::{PlatformLine, PlatformSource};
use kit_ids::AppId;

/// JSON can make text six times as long, and hosts accept 4 MiB.
const MAX_BYTES: usize = 512 << 10;
const MAX_APP_BYTES: usize = 128 << 10;
/// The size of an encoded line without its text.
const LINE_OVERHEAD: usize = 80;

#[derive(Debug, Default)]
pub(super) struct Queue {
    apps: BTreeMap<AppId, AppQueue>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct AppQueue {
    lines: Vec<PlatformLine>,
    bytes: usize,
    dropped: usize,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }

    pub(super) fn push(&mut self, line: PlatformLine) {
        let size = LINE_OVERHEAD + line.text.len();
        let app = self.apps.entry(line.app.clone()).or_default();
        if app.bytes + size > MAX_APP_BYTES || self.bytes + size > MAX_BYTES {
            app.dropped += 1;
        } else {
            app.lines.push(line);
            app.bytes += size;
            self.bytes += size;
        }
    }

    /// Counts the lines of a batch that could not be sent, and those that it would have reported.
    pub(super) fn count_as_dropped(&mut self, batch: Self) {
        for (id, app) in batch.apps {
            self.apps.entry(id).or_default().dropped += app.lines.len() + app.dropped;
        }
    }

    /// Each app's lines, followed by one about those that were dropped.
    pub(super) fn lines(&self) -> Vec<PlatformLine> {
        let mut lines = Vec::new();
        for (id, app) in &self.apps {
            lines.extend_from_slice(&app.lines);
            if app.dropped > 0 {
                let text = format!(
                    "at=warning desc=\"router lines were dropped\" dropped={}",
                    app.dropped
                );
                lines.push(PlatformLine {
                    app: id.clone(),
                    source: PlatformSource::RouterError,
                    text,
                });
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_app_drops_only_its_own_lines() {
        let line = |app: &str| PlatformLine {
            app: format!("0f0e0d0c-1111-4222-8333-abcdefabcde{app}").parse().unwrap(),
            source: PlatformSource::Router,
            text: "x".repeat(1024 - LINE_OVERHEAD),
        };
        let mut queue = Queue::default();
        (0..1000).for_each(|_| queue.push(line("a")));
        queue.push(line("b"));
        let lines = queue.lines();
        assert_eq!((lines.len(), &lines[129]), (130, &line("b")));
        assert!(lines[128].text.ends_with(" dropped=872"), "{}", lines[128].text);

        let mut next = Queue::default();
        next.count_as_dropped(queue);
        let counts =
            next.lines().into_iter().map(|it| it.text.rsplit(' ').next().unwrap().to_owned());
        assert_eq!(counts.collect::<Vec<_>>(), ["dropped=1000", "dropped=1"]);
    }
}
