//! Notes and refusals, with their places in the project.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use compose_file::{Location, Service};

/// A note or refusal. It contains no values of variables, commands or contents of files.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Empty if it concerns an option or the cluster.
    pub file: String,
    pub line: u32,
    /// Empty if it concerns the whole project.
    pub service: String,
    pub key: String,
    pub message: String,
    /// The next step. Every refusal has one.
    pub hint: String,
}

impl Finding {
    /// The key, the message and the hint.
    pub fn text(&self) -> String {
        let Self { key, message, hint, .. } = self;
        let key = if key.is_empty() { String::new() } else { format!("{key}: ") };
        let hint = if hint.is_empty() { String::new() } else { format!(" (hint: {hint})") };
        format!("{key}{message}{hint}")
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}:{}: ", self.file, self.line)?;
        }
        if !self.service.is_empty() {
            write!(f, "service {}: ", self.service)?;
        }
        f.write_str(&self.text())
    }
}

/// Collects findings in the order of files and lines, without duplicates.
#[derive(Default)]
pub(crate) struct Findings {
    refusals: RefCell<BTreeSet<Finding>>,
    notes: RefCell<BTreeSet<Finding>>,
}

impl Findings {
    pub(crate) fn at(&self, service: &str, location: &Location, key: &str) -> Place<'_> {
        let (file, line) = (location.file.to_string(), location.line);
        let (service, key) = (service.to_owned(), key.to_owned());
        Place { findings: self, place: Finding { file, line, service, key, ..Finding::default() } }
    }

    pub(crate) fn key(&self, service: &Service, key: &str) -> Place<'_> {
        self.at(&service.name, service.locate(key), key)
    }

    pub(crate) fn option(&self, service: &str, key: &str) -> Place<'_> {
        self.at(service, &Location::default(), key)
    }

    /// Forgets the notes about a container that will not run.
    pub(crate) fn discard_notes(&self, service: &str) {
        self.notes.borrow_mut().retain(|note| note.service != service);
    }

    /// Returns the refusals and the notes.
    pub(crate) fn finish(self) -> (Vec<Finding>, Vec<Finding>) {
        (Vec::from_iter(self.refusals.into_inner()), Vec::from_iter(self.notes.into_inner()))
    }
}

/// A key of the project that findings refer to.
pub(crate) struct Place<'a> {
    findings: &'a Findings,
    place: Finding,
}

impl Place<'_> {
    pub(crate) fn note(&self, message: impl Into<String>) {
        let note = Finding { message: message.into(), ..self.place.clone() };
        self.findings.notes.borrow_mut().insert(note);
    }

    pub(crate) fn refuse(&self, message: impl Into<String>, hint: impl Into<String>) {
        let refusal = Finding { message: message.into(), hint: hint.into(), ..self.place.clone() };
        self.findings.refusals.borrow_mut().insert(refusal);
    }
}
