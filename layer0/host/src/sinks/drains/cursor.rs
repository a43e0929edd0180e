//! How far a drain has come in the log of each app.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use host_api::Drain;
use kit_ids::AppId;
use serde::{Deserialize, Serialize};

use crate::logs::{Logs, Mark, Position, Record, router_stem, scan_after};

/// A drain's stored progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Cursor {
    /// The last line that is done, by file stem. All lines of other files are still to be sent.
    marks: BTreeMap<String, Mark>,
    pub(super) sent: u64,
    pub(super) dropped: u64,
    /// Rejected lines that the receiver was not told about yet.
    pub(super) unreported: u64,
}

/// What a batch covers.
#[derive(Clone, Debug, Default)]
pub(super) struct Receipt {
    pub(super) marks: Vec<(String, Mark)>,
    /// The number of lines in the batch, without notices.
    pub(super) lines: u64,
    /// Lines that were missing from the files. The batch has notices about them.
    pub(super) missed: u64,
    /// The number in the batch's notice about rejected lines.
    pub(super) reported: u64,
}

/// An app with lines after the cursor.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The stem of its files.
    pub(super) app: String,
    pub(super) done: Mark,
    pub(super) last: Mark,
}

impl Cursor {
    /// The cursor of a new drain: before the first line since its creation.
    pub(super) fn start(logs: &Logs, drain: &Drain) -> Self {
        let mut marks = last_marks(logs, drain.app.as_ref());
        let position = Position { time: drain.created_at.0, seq: 0 };
        for (app, mark) in &mut marks {
            // If the file cannot be read, the drain starts at its end.
            if !drain.created_at.is_zero()
                && mark.position > position
                && let Ok(Some(first)) = first_after(logs, app, position)
            {
                *mark = Mark { position, number: first.number.saturating_sub(1) };
            }
        }
        Self { marks, ..Self::default() }
    }

    /// Forgets apps without files, and moves back to the end of files that a power failure has shortened.
    pub(super) fn fit_to(&mut self, logs: &Logs) {
        self.marks.retain(|app, mark| {
            let Some(last) = logs.last_mark(app) else { return false };
            if mark.position > last.position {
                *mark = last;
            }
            true
        });
    }

    /// The apps with lines to send: `only` or all.
    pub(super) fn backlogs(&self, logs: &Logs, only: Option<&AppId>) -> Vec<Backlog> {
        let backlog = |(app, last): (String, Mark)| {
            let done = self.marks.get(&app).copied().unwrap_or_default();
            (last.position > done.position).then_some(Backlog { app, done, last })
        };
        last_marks(logs, only).into_iter().filter_map(backlog).collect()
    }

    /// Moves past a batch that the receiver accepted, except for `rejected` lines.
    pub(super) fn accept(&mut self, receipt: &Receipt, rejected: u64) {
        let rejected = rejected.min(receipt.lines);
        self.marks.extend(receipt.marks.iter().cloned());
        self.sent += receipt.lines - rejected;
        self.dropped += receipt.missed + rejected;
        self.unreported = self.unreported.saturating_sub(receipt.reported) + rejected;
    }

    /// Moves past a batch that the receiver rejected, together with its notices.
    pub(super) fn reject(&mut self, receipt: &Receipt) {
        self.accept(receipt, receipt.lines);
        self.unreported += receipt.reported + receipt.missed;
    }
}

impl Backlog {
    /// At least 1, because lines of older daemons have no numbers.
    pub(super) fn lines(&self) -> u64 {
        self.last.number.saturating_sub(self.done.number).max(1)
    }
}

/// An app's first line after a position.
pub(super) fn first_after(logs: &Logs, app: &str, after: Position) -> io::Result<Option<Mark>> {
    let mut first = None;
    scan_after(logs.dir(), app, after, &mut |record: &Record<'_>| {
        first = Some(record.mark);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

fn last_marks(logs: &Logs, only: Option<&AppId>) -> BTreeMap<String, Mark> {
    let Some(app) = only else { return logs.last_marks() };
    let stems = [app.to_string(), router_stem(app.as_str())];
    stems.into_iter().filter_map(|stem| logs.last_mark(&stem).map(|mark| (stem, mark))).collect()
}
