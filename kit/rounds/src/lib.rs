//! Reports background work that keeps failing in the status of its component, as the detail `failing`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kit_http::{Health, Status};
use parking_lot::Mutex;
use serde_json::{Map, Value};

/// How long all rounds of a task must fail. A failover or a restart of another component takes less.
pub const FAILING_AFTER: Duration = Duration::from_secs(60);
/// A failure is forgotten after this long without another, because a task's rounds can move to another instance.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(180);
const MAX_ERROR: usize = 500;
const FIELD: &str = "failing";

/// The components that report their rounds: the name in messages, and the service in discoverd.
pub const COMPONENTS: [(&str, &str); 3] = [
    ("scheduler", "controller-scheduler"),
    ("worker", "controller-worker"),
    ("router", "router-api"),
];

/// The tasks of one component whose last round failed. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Rounds(Arc<Mutex<BTreeMap<&'static str, Failures>>>);

#[derive(Debug)]
struct Failures {
    first: Instant,
    last: Instant,
    error: String,
}

impl Failures {
    fn is_current(&self, now: Instant) -> bool {
        now.duration_since(self.last) < FORGOTTEN_AFTER
    }
}

impl Rounds {
    /// Records that a round of `task` succeeded, or that the task is not needed any more.
    pub fn succeeded(&self, task: &'static str) {
        self.0.lock().remove(task);
    }

    /// Records that a round of `task` failed. The task's name continues "cannot", as in "read the routes".
    pub fn failed(&self, task: &'static str, error: &str, now: Instant) {
        let mut tasks = self.0.lock();
        let first = tasks.get(task).filter(|it| it.is_current(now)).map_or(now, |it| it.first);
        tasks.insert(
            task,
            Failures { first, last: now, error: error.chars().take(MAX_ERROR).collect() },
        );
    }

    /// Makes the status unhealthy if a task keeps failing, and says which and why.
    pub fn apply(&self, status: Status, now: Instant) -> Status {
        let tasks = self.0.lock();
        let is_failing = |it: &Failures| it.is_current(now) && it.last - it.first >= FAILING_AFTER;
        let Some((task, failures)) = tasks.iter().find(|(_, it)| is_failing(it)) else {
            return status;
        };
        let mut detail = match status.detail {
            Some(Value::Object(detail)) => detail,
            other => {
                other.map(|error| ("error".to_owned(), error)).into_iter().collect::<Map<_, _>>()
            }
        };
        detail.insert(FIELD.to_owned(), format!("cannot {task}: {}", failures.error).into());
        Status { status: Health::Unhealthy, detail: Some(detail.into()), ..status }
    }
}

/// What keeps failing in the component that returned this status.
pub fn failure(status: &Status) -> Option<&str> {
    status.detail.as_ref()?.get(FIELD)?.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uninterrupted_and_recent_failures_count() {
        let (rounds, start) = (Rounds::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let fail = |seconds| rounds.failed("plan", "too large", at(seconds));
        let status = |seconds| rounds.apply(Status::healthy(), at(seconds));
        fail(0);
        assert_eq!(status(60), Status::healthy(), "one failure is not enough");
        rounds.succeeded("other");
        fail(60);
        assert_eq!(failure(&status(60)), Some("cannot plan: too large"));
        assert_eq!(status(60).status, Health::Unhealthy);
        assert_eq!(rounds.apply(Status::unhealthy("why"), at(60)).detail.unwrap()["error"], "why");
        assert_eq!(status(240), Status::healthy());
        fail(240);
        assert_eq!(status(240), Status::healthy());
        rounds.succeeded("plan");
        fail(300);
        assert_eq!(status(300), Status::healthy());
    }
}
