//! Plans of whole compose files.

mod changes;
mod keys;
mod managed;
mod routes;
mod services;
mod storage;

use compose_file::Snapshot;

use crate::{Desired, Facts, Finding, Options, Plan, plan};

/// The project `shop` in a cluster with the domain `flynn.example`.
struct Case {
    files: Snapshot,
    options: Options,
    facts: Facts,
    stored: Desired,
}

impl Case {
    fn new() -> Self {
        Self {
            files: Snapshot::default(),
            options: Options { group: "shop".to_owned(), ..Options::default() },
            facts: Facts { domain: "flynn.example".to_owned(), ..Facts::default() },
            stored: Desired::default(),
        }
    }

    fn file(mut self, path: &str, content: &str) -> Self {
        self.files.files.insert(path.to_owned(), content.into());
        self
    }

    /// `services` follows the line `services:`. Its lines are indented if they do not start with `^`.
    fn plan(&self, services: &str) -> Plan {
        let indent = |line: &str| match line.trim().strip_prefix('^') {
            Some(top) => format!("{top}\n"),
            None => format!("  {}\n", line.trim()),
        };
        let text = format!("services:\n{}", String::from_iter(services.trim().lines().map(indent)));
        let mut files = self.files.clone();
        files.files.insert("compose.yaml".to_owned(), text.as_str().into());
        let options = compose_file::Options { name: Some("shop".to_owned()), ..Default::default() };
        let project =
            compose_file::load(&files, &options).unwrap_or_else(|it| panic!("{text}{it}"));
        plan(&project, &files, &self.options, &self.facts, &self.stored)
    }

    #[track_caller]
    fn accept(&self, services: &str) -> Plan {
        let plan = self.plan(services);
        assert_eq!(text(&plan.refusals), "");
        plan
    }

    #[track_caller]
    fn refuse(&self, services: &str, expected: &str) {
        assert_has(&self.plan(services).refusals, expected);
    }

    /// Plans, and changes the cluster as the operation would.
    #[track_caller]
    fn deploy(&mut self, services: &str) -> Plan {
        let (plan, facts) = (self.accept(services), &mut self.facts);
        self.stored = plan.desired.clone();
        let Desired { services, databases, volumes, .. } = plan.desired.clone();
        facts.apps.extend(services.into_iter().map(|(name, it)| (name, it.app)));
        facts.volumes.extend(volumes.into_iter().map(|(name, it)| (name, it.owner)));
        facts.databases.extend(databases.into_iter().map(|(name, it)| (name, it.provider)));
        plan
    }
}

fn text(findings: &[Finding]) -> String {
    findings.iter().map(|finding| format!("{finding}\n")).collect()
}

#[track_caller]
fn assert_has(findings: &[Finding], expected: &str) {
    assert!(text(findings).contains(expected), "{expected:?} is not in:\n{}", text(findings));
}
