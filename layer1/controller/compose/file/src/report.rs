//! Collects the errors and warnings of one load, and bounds its work.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Diagnostic, Errors, Location, Node, Value};

/// The most values in a project, after aliases, `extends` and port ranges are expanded.
const MAX_VALUES: usize = 100_000;
/// The most text in a project, after the same and interpolation.
const MAX_TEXT: usize = 16 << 20;
const MAX_DIAGNOSTICS: usize = 100;

#[derive(Default)]
pub(crate) struct Report {
    /// The service that new diagnostics belong to.
    pub(crate) service: Option<String>,
    errors: BTreeSet<Diagnostic>,
    warnings: BTreeSet<Diagnostic>,
    unset: BTreeSet<String>,
    /// The first unset variable of each line, which is the likely cause of an error there.
    unset_at: BTreeMap<Location, String>,
    values: usize,
    text: usize,
}

impl Report {
    pub(crate) fn error(&mut self, location: &Location, message: impl Into<String>) {
        let mut message = message.into();
        if let Some(name) = self.unset_at.get(location) {
            message = format!("{message} (variable {name} is not set)");
        }
        add(&mut self.errors, location, self.service.as_ref(), message);
    }

    pub(crate) fn warn(&mut self, location: &Location, message: impl Into<String>) {
        add(&mut self.warnings, location, self.service.as_ref(), message.into());
    }

    pub(crate) fn warn_unset(&mut self, location: &Location, name: &str) {
        self.unset_at.entry(location.clone()).or_insert_with(|| name.into());
        if self.unset.insert(name.into()) {
            self.warn(location, format!("variable {name} is not set: using an empty string"));
        }
    }

    pub(crate) fn invalid(&mut self, key: &str, node: &Node, expected: &str) {
        let message = format!("invalid {key}: expected {expected}, got {}", node.describe());
        self.error(&node.location, message);
    }

    /// Accounts for memory that is about to be used. Returns `None` once the limits are exceeded.
    pub(crate) fn charge(&mut self, location: &Location, values: usize, text: usize) -> Option<()> {
        let was_exhausted = self.is_exhausted();
        self.values = self.values.saturating_add(values);
        self.text = self.text.saturating_add(text);
        if self.is_exhausted() && !was_exhausted {
            let message = format!(
                "the project is too large: the limit is {MAX_VALUES} values and {} MiB, after \
                 aliases, extends, port ranges and variables are expanded",
                MAX_TEXT >> 20
            );
            self.error(location, message);
        }
        (!self.is_exhausted()).then_some(())
    }

    pub(crate) fn copy(&mut self, node: &Node, location: &Location) -> Option<Node> {
        self.charge(location, 0, 0)?;
        let (values, text) = measure(node);
        self.charge(location, values, text)?;
        Some(node.clone())
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.values > MAX_VALUES || self.text > MAX_TEXT
    }

    /// Returns the warnings, unless there are errors.
    pub(crate) fn finish(self) -> Result<Vec<Diagnostic>, Errors> {
        if self.errors.is_empty() {
            return Ok(self.warnings.into_iter().collect());
        }
        Err(Errors(self.errors.into_iter().collect()))
    }
}

fn add(
    all: &mut BTreeSet<Diagnostic>,
    location: &Location,
    service: Option<&String>,
    text: String,
) {
    all.insert(if all.len() < MAX_DIAGNOSTICS {
        Diagnostic { location: location.clone(), service: service.cloned(), message: text }
    } else {
        let message = format!("only the first {MAX_DIAGNOSTICS} problems are shown");
        Diagnostic { location: Location::default(), service: None, message }
    });
}

/// The number of values and the bytes of text in a tree.
fn measure(node: &Node) -> (usize, usize) {
    let sum = |a: (usize, usize), b: (usize, usize)| (a.0 + b.0, a.1 + b.1);
    match &node.value {
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) => (1, 0),
        Value::String(text) => (1, text.len()),
        Value::List(items) => items.iter().map(measure).fold((1, 0), sum),
        Value::Map(entries) => {
            entries.iter().map(|(key, node)| sum((0, key.len()), measure(node))).fold((1, 0), sum)
        }
    }
}
