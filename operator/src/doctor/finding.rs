//! A finding: what is wrong, why it matters, and which command helps.

use controller_api::Remedy;
pub(crate) use controller_api::Severity;

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The machine-readable kind of finding.
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    /// The affected host, if any.
    pub(crate) host: Option<String>,
    pub(crate) seen: String,
    pub(crate) why: &'static str,
    /// What to do, the most likely remedy first.
    pub(crate) next: Vec<Remedy>,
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
        self.next.push(Remedy { when: when.map(str::to_owned), on, command });
        self
    }

    pub(crate) fn to_wire(&self) -> controller_api::Finding {
        let Self { code, severity, host, seen, why, next } = self.clone();
        controller_api::Finding { code: code.into(), severity, host, seen, why: why.into(), next }
    }
}

pub(crate) fn text(findings: &[Finding]) -> String {
    findings.iter().map(|finding| finding.to_wire().to_string()).collect()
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
        let json = serde_json::to_value(finding.to_wire()).unwrap();
        assert_eq!(json["severity"], "warning");
        assert_eq!(json["next"][1]["when"], "gone for good");
        assert!(json["next"][1].get("on").is_none());
    }
}
