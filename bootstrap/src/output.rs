//! The output of a bootstrap: one line per event, as text or as JSON.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// What happened to a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepState {
    Start,
    Info,
    Done,
    /// The step failed, which aborts the run.
    Error,
}

/// One line of the output. Data never holds secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepEvent {
    pub id: String,
    /// The kind of step.
    pub action: String,
    /// The step's result, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<serde_json::Value>,
    pub state: StepState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub ts: DateTime<Utc>,
}

/// The data of a step that an earlier run completed.
pub(crate) const DONE_BEFORE: &str = "done before";

/// Receives the events of a run.
pub trait Sink {
    fn event(&mut self, event: &StepEvent);
}

impl<F: FnMut(&StepEvent)> Sink for F {
    fn event(&mut self, event: &StepEvent) {
        self(event);
    }
}

impl StepEvent {
    /// Formats the event for humans.
    pub fn text_line(&self) -> String {
        let Self { id, action, .. } = self;
        let what = match (self.state, &self.error, self.data.as_ref().and_then(|d| d.as_str())) {
            (StepState::Error, error, _) => {
                format!("{action} {id} error: {}", error.as_deref().unwrap_or_default())
            }
            (StepState::Info, _, Some(text)) => format!("{action} {text}"),
            (StepState::Done | StepState::Start, _, Some(text)) => format!("{action} {id} {text}"),
            (StepState::Info | StepState::Done | StepState::Start, _, None) => {
                format!("{action} {id}")
            }
        };
        format!("{} {what}", self.ts.format("%H:%M:%S%.6f"))
    }

    /// Formats the event as JSON.
    pub fn json_line(&self) -> String {
        // Serializing strings and a JSON value cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Whether the text output shows it. Steps completed earlier, and completions without a result, are hidden.
    pub fn is_news(&self) -> bool {
        let has_text = self.data.as_ref().is_some_and(serde_json::Value::is_string);
        !self.was_done_before() && (self.state != StepState::Done || has_text)
    }

    /// Whether an earlier run completed the step.
    pub fn was_done_before(&self) -> bool {
        self.data.as_ref().and_then(|data| data.as_str()) == Some(DONE_BEFORE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(state: StepState, data: Option<&str>, error: Option<&str>) -> StepEvent {
        StepEvent {
            id: "controller-cert".to_owned(),
            action: "gen-tls-cert".to_owned(),
            data: data.map(Into::into),
            state,
            error: error.map(str::to_owned),
            ts: DateTime::from_timestamp(1_600_000_000, 123_456_000).unwrap(),
        }
    }

    #[test]
    fn lines_have_the_documented_forms() {
        for (event, text, json) in [
            (
                event(StepState::Start, None, None),
                "12:26:40.123456 gen-tls-cert controller-cert",
                r#"{"id":"controller-cert","action":"gen-tls-cert","state":"start","ts":"2020-09-13T12:26:40.123456Z"}"#,
            ),
            (
                event(StepState::Done, Some("pin: abc="), None),
                "12:26:40.123456 gen-tls-cert controller-cert pin: abc=",
                r#"{"id":"controller-cert","action":"gen-tls-cert","data":"pin: abc=","state":"done","ts":"2020-09-13T12:26:40.123456Z"}"#,
            ),
            (
                event(StepState::Error, None, Some("no")),
                "12:26:40.123456 gen-tls-cert controller-cert error: no",
                r#"{"id":"controller-cert","action":"gen-tls-cert","state":"error","error":"no","ts":"2020-09-13T12:26:40.123456Z"}"#,
            ),
            (
                event(StepState::Info, Some("one host is missing"), None),
                "12:26:40.123456 gen-tls-cert one host is missing",
                r#"{"id":"controller-cert","action":"gen-tls-cert","data":"one host is missing","state":"info","ts":"2020-09-13T12:26:40.123456Z"}"#,
            ),
        ] {
            assert_eq!(event.text_line(), text);
            assert_eq!(event.json_line(), json);
            assert_eq!(serde_json::from_str::<StepEvent>(json).unwrap(), event);
        }
    }
}
