//! What a pull request's preview should run, and how webhooks and people change that. Pure.

use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{BuildState, PreviewState};

use crate::integrations::forges::PullRequest;
use crate::store::previews::{Request, Stored, Watch};

/// The time without a new commit or an approval after which a preview is removed.
const IDLE: TimeDelta = TimeDelta::days(7);
/// Earlier heads that are remembered, because a forge's times have whole seconds.
const MAX_REPLACED: usize = 20;

impl Request {
    /// The request after an event, or why the event changes nothing.
    pub fn after(
        stored: Option<Self>,
        event: &PullRequest,
        branch: &str,
        now: DateTime<Utc>,
    ) -> Result<Self, &'static str> {
        let is_open = event.is_open && event.base_branch == branch;
        let mut event = event.clone();
        if let Some(stored) = stored.as_ref().filter(|_| event.commit.is_empty()) {
            event.commit.clone_from(&stored.commit);
        }
        if is_open && event.commit.is_empty() {
            return Err("it has no commit");
        }
        let mut request = match stored {
            Some(stored) if stored.is_newer_than(&event) => {
                return Err("a later event has arrived before it");
            }
            Some(stored) => stored,
            None if event.base_branch != branch => return Err("it targets another branch"),
            // Its preview would have expired by now, and the record of its closing may be gone.
            None if event.updated_at + IDLE < now => return Err("the event is too old"),
            None => Self {
                title: String::new(),
                author: event.author.clone(),
                commit: event.commit.clone(),
                own_branch: event.own_branch.clone(),
                is_open: false,
                wanted: None,
                is_removed: false,
                watch: Watch::Applies,
                replaced: Vec::new(),
                updated_at: event.updated_at,
                active_at: now,
            },
        };
        let is_new = !request.is_open || request.commit != event.commit;
        if request.commit != event.commit {
            request.replaced.truncate(MAX_REPLACED - 1);
            request
                .replaced
                .insert(0, std::mem::replace(&mut request.commit, event.commit.clone()));
        }
        request.title.clone_from(&event.title);
        (request.is_open, request.updated_at) = (is_open, event.updated_at);
        if !is_open {
            request.wanted = None;
        } else if is_new {
            if request.is_fork() != event.own_branch.is_none() {
                request.wanted = None;
            }
            request.own_branch.clone_from(&event.own_branch);
            (request.is_removed, request.watch, request.active_at) = (false, Watch::Applies, now);
            if !request.is_fork() {
                request.wanted = Some(event.commit.clone());
            }
        }
        Ok(request)
    }

    fn is_newer_than(&self, event: &PullRequest) -> bool {
        let was_closed = !self.is_open && event.is_open && !event.is_reopening;
        let was_replaced =
            event.is_open && self.commit != event.commit && self.replaced.contains(&event.commit);
        self.updated_at > event.updated_at
            || (self.updated_at == event.updated_at && (was_closed || was_replaced))
    }

    pub(crate) fn is_fork(&self) -> bool {
        self.own_branch.is_none()
    }

    /// Lets the head be built.
    pub fn approve(&mut self, now: DateTime<Utc>) {
        (self.wanted, self.is_removed, self.active_at) = (Some(self.commit.clone()), false, now);
        self.watch = Watch::Overridden;
    }

    pub fn remove(&mut self) {
        (self.wanted, self.is_removed) = (None, true);
    }

    /// Records that the head changes no watched file.
    pub(super) fn skip(&mut self) {
        self.remove();
        self.watch = Watch::Skipped;
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_open && !self.is_removed
    }

    pub(super) fn expires_at(&self) -> DateTime<Utc> {
        self.active_at + IDLE
    }

    /// `None` if it is closed. `build` is the state of the build of the wanted commit.
    pub fn state(&self, build: Option<BuildState>, is_app_deleted: bool) -> Option<PreviewState> {
        self.is_open.then_some(match build {
            _ if self.is_removed => PreviewState::Removed,
            _ if self.wanted.as_ref() != Some(&self.commit) => PreviewState::AwaitingApproval,
            _ if is_app_deleted => PreviewState::Removed,
            None => PreviewState::Waiting,
            Some(BuildState::Queued | BuildState::Running) => PreviewState::Building,
            Some(BuildState::Succeeded) => PreviewState::Deployed,
            Some(BuildState::Failed | BuildState::Canceled | BuildState::Superseded) => {
                PreviewState::Failed
            }
        })
    }
}

impl Stored {
    /// `None` for a closed request.
    pub(crate) fn state(&self) -> Option<PreviewState> {
        let is_queued = self.built_commit.is_some() && self.built_commit == self.request.wanted;
        let is_deleted = self.app.as_ref().is_some_and(|app| app.is_deleted);
        let build = self.build.as_ref().map(|(_, state, _)| *state).filter(|_| is_queued);
        self.request.state(build, is_deleted && is_queued)
    }
}
