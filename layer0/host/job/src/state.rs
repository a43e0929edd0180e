//! The states of a job: starting → running → done, crashed or failed. An ended job never changes
//! again.

use kit_clock::Wall;

/// Exit statuses above this one name the signal that ended the program.
const SIGNALLED: i32 = 128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// Accepted; its program does not run yet.
    #[default]
    Starting,
    Running,
    /// Its program ended with exit status 0, or by a signal after a stop was requested.
    Done,
    /// Its program ended with another exit status, or by a signal without a stop request.
    Crashed,
    /// Its program never ran, or its supervisor was lost.
    Failed,
}

impl Status {
    /// Whether the status is final.
    pub fn has_ended(self) -> bool {
        match self {
            Self::Starting | Self::Running => false,
            Self::Done | Self::Crashed | Self::Failed => true,
        }
    }

    /// Whether there is a program that a signal can reach.
    pub fn can_signal(self) -> bool {
        self == Self::Running
    }
}

/// An event in the life of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Started,
    /// The state of its services has changed while its program runs.
    Checked {
        /// Why they are not up, in words for people; `None` when they are.
        problem: Option<String>,
    },
    Exited {
        /// The exit status, or 128 + the signal that ended it.
        status: i32,
        /// Why it ended, in words for people, unless the program ended by itself.
        reason: Option<String>,
    },
    /// Its program never ran, or its supervisor was lost.
    Failed {
        /// Why, in words for people.
        reason: String,
    },
    StopRequested,
    /// The stop was requested before the job had a container; it gets none.
    StoppedBeforeStart,
}

/// What an event changed: callers store it and emit an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The event was a repetition or too late.
    Nothing,
    /// Only the stop request was recorded.
    StopRecorded,
    Started,
    /// Only the reason for not being up has changed.
    ReasonChanged,
    Stopped,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobState {
    pub status: Status,
    /// Whether a stop was requested.
    pub stop_requested: bool,
    /// When its program started.
    pub started_at: Option<Wall>,
    pub ended_at: Option<Wall>,
    /// How its program ended.
    pub exit_status: Option<i32>,
    /// Why it failed, is not up or ended.
    pub error: Option<String>,
}

impl JobState {
    /// Applies an event that happened at `now`.
    pub fn handle(&mut self, event: Event, now: Wall) -> Change {
        if self.status.has_ended() {
            return Change::Nothing;
        }
        match event {
            Event::Started if self.status == Status::Running => Change::Nothing,
            Event::Started => {
                self.status = Status::Running;
                self.started_at = Some(now);
                Change::Started
            }
            // Too early, too late or repeated.
            Event::Checked { problem }
                if self.status != Status::Running || self.error == problem =>
            {
                Change::Nothing
            }
            Event::Checked { problem } => {
                self.error = problem;
                Change::ReasonChanged
            }
            Event::Exited { status, reason } => self.exit(status, reason, now),
            Event::Failed { reason } => {
                self.error = Some(reason);
                self.end(Status::Failed, now);
                Change::Failed
            }
            Event::StopRequested if self.stop_requested => Change::Nothing,
            Event::StopRequested => {
                self.stop_requested = true;
                Change::StopRecorded
            }
            Event::StoppedBeforeStart => {
                self.stop_requested = true;
                self.exit(0, None, now)
            }
        }
    }

    /// Checks that times, exit status and error fit the status.
    pub fn check_invariants(&self) {
        assert_eq!(self.ended_at.is_some(), self.status.has_ended(), "{self:?}");
        match self.status {
            Status::Starting => {
                assert_eq!((self.started_at, self.exit_status, &self.error), (None, None, &None));
            }
            Status::Running => assert!(self.started_at.is_some() && self.exit_status.is_none()),
            Status::Done => assert!(self.exit_status.is_some_and(|status| self.is_success(status))),
            Status::Crashed => assert!(self.exit_status.is_some_and(|status| status != 0)),
            Status::Failed => assert!(self.exit_status.is_none() && self.error.is_some()),
        }
    }

    fn exit(&mut self, status: i32, reason: Option<String>, now: Wall) -> Change {
        (self.exit_status, self.error) = (Some(status), reason);
        self.end(if self.is_success(status) { Status::Done } else { Status::Crashed }, now);
        Change::Stopped
    }

    /// Whether this exit status counts as success. After a stop request that includes statuses that
    /// report the signal: most programs do not handle it, and shells and Java exit with such a
    /// status.
    fn is_success(&self, status: i32) -> bool {
        status == 0 || (self.stop_requested && status > SIGNALLED)
    }

    fn end(&mut self, status: Status, now: Wall) {
        self.status = status;
        self.ended_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    fn any_event() -> impl Strategy<Value = Event> {
        prop_oneof![
            Just(Event::Started),
            prop_oneof![-3_i32..4, Just(137), Just(143)]
                .prop_map(|status| Event::Exited { status, reason: None }),
            any::<bool>().prop_map(|is_up| Event::Checked {
                problem: (!is_up).then(|| "nothing listens on port 80".to_owned()),
            }),
            Just(Event::Failed { reason: "no layer".to_owned() }),
            Just(Event::StopRequested),
            Just(Event::StoppedBeforeStart),
        ]
    }

    proptest! {
        #[test]
        fn a_state_is_consistent_and_its_end_is_final(events in prop::collection::vec(any_event(), 0..12)) {
            let mut state = JobState::default();
            for (at, event) in events.into_iter().enumerate() {
                let before = state.clone();
                let change = state.handle(event, Wall::from_epoch(Duration::from_secs(at as u64)));
                state.check_invariants();
                prop_assert!(state.status >= before.status);
                prop_assert!(state.stop_requested >= before.stop_requested);
                prop_assert_eq!(change == Change::Nothing, state == before);
                if before.status.has_ended() {
                    prop_assert_eq!(&state, &before);
                }
            }
        }
    }

    #[test]
    fn exit_status_decides_between_done_and_crashed() {
        for (status, want) in [(0, Status::Done), (42, Status::Crashed), (-1, Status::Crashed)] {
            let mut state = JobState::default();
            assert_eq!(state.handle(Event::Started, Wall::EPOCH), Change::Started);
            let exited = Event::Exited { status, reason: None };
            assert_eq!(state.handle(exited, Wall::EPOCH), Change::Stopped);
            assert_eq!((state.status, state.exit_status), (want, Some(status)));
        }
    }

    #[test]
    fn a_signal_is_a_crash_unless_somebody_asked_for_the_end() {
        for (asked, status, want) in
            [(false, 143, Status::Crashed), (true, 143, Status::Done), (true, 1, Status::Crashed)]
        {
            let mut state = JobState::default();
            state.handle(Event::Started, Wall::EPOCH);
            if asked {
                state.handle(Event::StopRequested, Wall::EPOCH);
            }
            state.handle(Event::Exited { status, reason: None }, Wall::EPOCH);
            assert_eq!((state.status, state.exit_status), (want, Some(status)), "asked: {asked}");
        }
    }

    #[test]
    fn why_a_job_is_not_up_is_known_until_it_is_up_or_ends() {
        let mut state = JobState::default();
        let problem = |text: &str| Event::Checked { problem: Some(text.to_owned()) };
        assert_eq!(state.handle(problem("too early"), Wall::EPOCH), Change::Nothing);
        state.handle(Event::Started, Wall::EPOCH);
        assert_eq!(state.handle(problem("closed"), Wall::EPOCH), Change::ReasonChanged);
        assert_eq!(state.handle(problem("closed"), Wall::EPOCH), Change::Nothing);
        assert_eq!(state.error.as_deref(), Some("closed"));
        state.handle(Event::Exited { status: 1, reason: None }, Wall::EPOCH);
        assert_eq!(state.error, None);
    }

    #[test]
    fn a_job_stopped_before_its_container_is_done() {
        let mut state = JobState::default();
        state.handle(Event::StopRequested, Wall::EPOCH);
        assert_eq!(state.status, Status::Starting);
        assert_eq!(state.handle(Event::StoppedBeforeStart, Wall::EPOCH), Change::Stopped);
        assert_eq!((state.status, state.exit_status), (Status::Done, Some(0)));
    }
}
