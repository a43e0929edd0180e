//! The progress of one drain, shared by its sender, the API and the task that stores cursors.

use std::fmt::Display;
use std::sync::Arc;

use host_api::{Drain, DrainStatus, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Context;
use super::cursor::{Backlog, Cursor, Receipt, first_after};

#[derive(Debug)]
pub(super) struct State {
    pub(super) context: Arc<Context>,
    pub(super) drain: Drain,
    woken: Notify,
    progress: Mutex<Progress>,
}

/// What a drain keeps across restarts of the daemon.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    #[serde(flatten)]
    pub(super) cursor: Cursor,
    is_failing: bool,
    last_error: Option<(String, Timestamp)>,
}

impl From<Cursor> for Saved {
    fn from(cursor: Cursor) -> Self {
        Self { cursor, ..Self::default() }
    }
}

#[derive(Debug, Default)]
struct Progress {
    /// Where the next batch starts.
    sent: Cursor,
    /// Where sending resumes after a failure. For syslog, it trails `sent`.
    confirmed: Cursor,
    /// What this daemon stored last.
    saved: Option<Saved>,
    is_failing: bool,
    last_error: Option<(String, Timestamp)>,
    last_sent_at: Option<Timestamp>,
}

impl State {
    pub(super) fn new(context: Arc<Context>, drain: Drain, saved: Saved) -> Self {
        let Saved { cursor: confirmed, is_failing, last_error } = saved;
        let sent = confirmed.clone();
        let progress = Progress { sent, confirmed, is_failing, last_error, ..Progress::default() };
        Self { context, drain, woken: Notify::new(), progress: Mutex::new(progress) }
    }

    pub(super) fn sent(&self) -> Cursor {
        self.progress.lock().sent.clone()
    }

    pub(super) fn confirmed(&self) -> Cursor {
        self.progress.lock().confirmed.clone()
    }

    /// The confirmed cursor and the last error, if they may differ from the stored ones.
    pub(super) fn unsaved(&self) -> Option<Saved> {
        let Progress { confirmed, saved, is_failing, last_error, .. } = &*self.progress.lock();
        if confirmed.sent + confirmed.dropped == 0 && last_error.is_none() {
            return None;
        }
        let (cursor, last_error) = (confirmed.clone(), last_error.clone());
        let current = Saved { cursor, is_failing: *is_failing, last_error };
        (saved.as_ref() != Some(&current)).then_some(current)
    }

    pub(super) fn set_saved(&self, saved: Saved) {
        self.progress.lock().saved = Some(saved);
    }

    pub(super) fn has_lines(&self) -> bool {
        let progress = self.progress.lock();
        !progress.sent.backlogs(&self.context.logs, self.drain.app.as_ref()).is_empty()
    }

    pub(super) fn wake(&self) {
        self.woken.notify_one();
    }

    /// Returns when there are lines to send.
    pub(super) async fn wait_for_lines(&self) {
        while !self.has_lines() {
            self.woken.notified().await;
        }
    }

    /// Records a batch that was written to the receiver, who refused `rejected` of its lines.
    pub(super) fn record_sent(&self, receipt: &Receipt, rejected: u64) {
        let mut progress = self.progress.lock();
        progress.sent.accept(receipt, rejected);
        progress.last_sent_at = Some(self.context.now());
        progress.is_failing = false;
    }

    /// Records a batch that the receiver will never accept.
    pub(super) fn record_rejected(&self, receipt: &Receipt) {
        self.progress.lock().sent.reject(receipt);
    }

    /// Confirms the oldest batch that is sent but not confirmed.
    pub(super) fn confirm(&self, receipt: &Receipt) {
        self.progress.lock().confirmed.accept(receipt, 0);
        self.context.unsaved.notify_one();
    }

    pub(super) fn confirm_all(&self) {
        let Progress { sent, confirmed, .. } = &mut *self.progress.lock();
        confirmed.clone_from(sent);
        self.context.unsaved.notify_one();
    }

    /// Records a failure, and goes back to the last confirmed batch. Only the first of a series is logged.
    pub(super) fn record_failure(&self, error: &dyn Display) {
        let progress = &mut *self.progress.lock();
        progress.sent.clone_from(&progress.confirmed);
        progress.last_error = Some((error.to_string(), self.context.now()));
        self.context.unsaved.notify_one();
        if !std::mem::replace(&mut progress.is_failing, true) {
            tracing::info!(drain = %self.drain.id, %error, "cannot send lines to a drain");
        }
    }

    /// Blocks while it reads the time of the oldest waiting line.
    pub(super) fn status(&self) -> DrainStatus {
        let logs = &self.context.logs;
        let progress = self.progress.lock();
        let backlogs = progress.sent.backlogs(logs, self.drain.app.as_ref());
        let (last_error, last_error_at) = progress.last_error.clone().unzip();
        let status = DrainStatus {
            id: self.drain.id.clone(),
            sent_lines: progress.sent.sent,
            dropped_lines: progress.sent.dropped,
            lag_lines: backlogs.iter().map(Backlog::lines).sum(),
            lag_seconds: 0,
            failing: progress.is_failing,
            last_error,
            last_error_at,
            last_sent_at: progress.last_sent_at,
        };
        drop(progress);
        let first = |it: &Backlog| first_after(logs, &it.app, it.done.position).ok().flatten();
        let oldest = backlogs.iter().filter_map(first).map(|mark| mark.position.time).min();
        let age = oldest.and_then(|time| (self.context.now().0 - time).to_std().ok());
        DrainStatus { lag_seconds: age.unwrap_or_default().as_secs(), ..status }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_and_newer_daemons_read_each_others_records() {
        let mut cursor = Cursor::default();
        cursor.sent = 7;
        let old = serde_json::to_string(&cursor).unwrap();
        assert_eq!(serde_json::from_str::<Saved>(&old).unwrap(), cursor.clone().into());
        let last_error = Some(("cannot connect".to_owned(), Timestamp::default()));
        let new = Saved { cursor: cursor.clone(), is_failing: true, last_error };
        let new = serde_json::to_string(&new).unwrap();
        assert_eq!(serde_json::from_str::<Cursor>(&new).unwrap(), cursor);
    }
}
