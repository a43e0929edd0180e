//! A finding: what is wrong, why it matters, and which command helps.

use serde::Serialize;

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The machine-readable kind of finding.
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    /// The affected host, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    pub(crate) seen: String,
    pub(crate) why: &'static str,
    /// What to do, the most likely remedy first.
    pub(crate) next: Vec<Step>,
}

/// The severity of a finding; the worst one is the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Something is not working.
    Critical,
    /// Redundancy or capacity is reduced, or about to be.
    Warning,
    /// No immediate action is needed.
    Note,
}

/// A command that may fix the problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Step {
    /// The condition under which it applies, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) when: Option<&'static str>,
    /// The host to run it on, if that matters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) on: Option<String>,
    pub(crate) command: String,
}

impl Severity {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Critical => "CRITICAL",
            Self::Warning => "WARNING",
            Self::Note => "NOTE",
        }
    }
}

impl Finding {
    pub(crate) fn critical(code: &'static str, seen: impl Into<String>) -> Self {
        Self::new(code, Severity::Critical, seen.into())
    }

    pub(crate) fn warning(code: &'static str, seen: impl Into<String>) -> Self {
        Self::new(code, Severity::Warning, seen.into())
    }

    pub(crate) fn note(code: &'static str, seen: impl Into<String>) -> Self {
        Self::new(code, Severity::Note, seen.into())
    }

    fn new(code: &'static str, severity: Severity, seen: String) -> Self {
        Self { code, severity, host: None, seen, why: "", next: Vec::new() }
    }

    pub(crate) fn on(self, host: impl Into<String>) -> Self {
        Self { host: Some(host.into()), ..self }
    }

    pub(crate) fn why(self, why: &'static str) -> Self {
        Self { why, ..self }
    }

    /// Adds a command that can run on any host.
    pub(crate) fn next(self, command: impl Into<String>) -> Self {
        self.step(None, None, command.into())
    }

    /// Adds a command to run on a specific host.
    pub(crate) fn next_on(self, host: impl Into<String>, command: impl Into<String>) -> Self {
        self.step(None, Some(host.into()), command.into())
    }

    /// Adds an alternative for a condition that only the operator can judge.
    pub(crate) fn or_if(self, when: &'static str, command: impl Into<String>) -> Self {
        self.step(Some(when), None, command.into())
    }

    fn step(mut self, when: Option<&'static str>, on: Option<String>, command: String) -> Self {
        self.next.push(Step { when, on, command });
        self
    }
}

pub(crate) fn text(findings: &[Finding]) -> String {
    findings.iter().map(paragraph).collect()
}

fn paragraph(finding: &Finding) -> String {
    let host = finding.host.as_ref().map(|host| format!("{host}: ")).unwrap_or_default();
    let mut text = format!("{:<8}  {host}{}\n", finding.severity.word(), finding.seen);
    text.push_str(&format!("{:8}  why   {}\n", "", finding.why));
    for (index, step) in finding.next.iter().enumerate() {
        let word = if index == 0 { "next" } else { "or" };
        let when = step.when.map(|when| format!("{when}: ")).unwrap_or_default();
        let on = step.on.as_ref().map(|host| format!("on {host}: ")).unwrap_or_default();
        text.push_str(&format!("{:8}  {word:<5} {when}{on}{}\n", "", step.command));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_renders_as_text_and_json() {
        let finding = Finding::warning("host-silent", "is not responding")
            .on("host2")
            .why("its jobs run elsewhere")
            .next_on("host2", "flynn-host start")
            .or_if("gone for good", "flynn-host forget 192.0.2.2");
        assert_eq!(
            text(std::slice::from_ref(&finding)),
            "WARNING   host2: is not responding\n          why   its jobs run elsewhere\n          \
             next  on host2: flynn-host start\n          or    gone for good: flynn-host forget \
             192.0.2.2\n"
        );
        let json = serde_json::to_value(&finding).unwrap();
        assert_eq!(json["severity"], "warning");
        assert_eq!(json["next"][1]["when"], "gone for good");
        assert!(json["next"][1].get("on").is_none());
    }
}
