//! Addresses the variables of a release, which belong either to the app or to one of its process types.

use crate::Release;
use crate::resource_variables::Vars;

/// Identifies a variable of a release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variable {
    /// Empty for a variable of the whole app.
    pub process_type: String,
    pub name: String,
}

impl std::fmt::Display for Variable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.process_type.as_str() {
            "" => f.write_str(&self.name),
            process_type => write!(f, "{} of {process_type}", self.name),
        }
    }
}

impl Variable {
    pub fn new(process_type: &str, name: &str) -> Self {
        Self { process_type: process_type.to_owned(), name: name.to_owned() }
    }

    /// The variables of the app, then those of each process type, with their values.
    pub fn all(release: &Release) -> impl Iterator<Item = (Self, &str)> {
        environments(release).flat_map(|(process_type, env)| {
            env.iter().map(move |(name, value)| (Self::new(process_type, name), value.as_str()))
        })
    }

    pub fn get<'a>(&self, release: &'a Release) -> Option<&'a str> {
        self.environment(release)?.get(&self.name).map(String::as_str)
    }

    /// Sets or removes the value. It does nothing if the release lacks the process type.
    pub fn set(&self, release: &mut Release, value: Option<String>) {
        let env = match release.processes.get_mut(&self.process_type) {
            _ if self.process_type.is_empty() => &mut release.env,
            Some(process) => &mut process.env,
            None => return,
        };
        match value {
            Some(value) => env.insert(self.name.clone(), value),
            None => env.remove(&self.name),
        };
    }

    pub(crate) fn environment<'a>(&self, release: &'a Release) -> Option<&'a Vars> {
        match self.process_type.as_str() {
            "" => Some(&release.env),
            process_type => release.processes.get(process_type).map(|process| &process.env),
        }
    }
}

/// The variables of the app, with an empty name, and those of each process type.
pub(crate) fn environments(release: &Release) -> impl Iterator<Item = (&str, &Vars)> {
    let of_types = release.processes.iter().map(|(name, process)| (name.as_str(), &process.env));
    std::iter::once(("", &release.env)).chain(of_types.filter(|(name, _)| !name.is_empty()))
}
