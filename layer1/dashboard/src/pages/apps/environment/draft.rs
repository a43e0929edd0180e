//! Edits of variables that are not deployed yet. The dashboard stores nothing, so they travel in a hidden field.

use std::collections::BTreeMap;

use controller_api::Release;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) name: String,
    /// A process type, or empty for all of them.
    #[serde(default)]
    pub(super) process: String,
}

impl Key {
    pub(super) fn value_in<'a>(&self, release: &'a Release) -> Option<&'a str> {
        let env = if self.process.is_empty() {
            &release.env
        } else {
            &release.processes.get(&self.process)?.env
        };
        env.get(&self.name).map(String::as_str)
    }
}

pub(super) fn variables(release: &Release) -> BTreeMap<Key, &str> {
    let of_processes =
        release.processes.iter().map(|(name, process)| (name.as_str(), &process.env));
    let mut all = BTreeMap::new();
    for (process, env) in of_processes.chain([("", &release.env)]) {
        for (name, value) in env {
            all.insert(Key { name: name.clone(), process: process.to_owned() }, value.as_str());
        }
    }
    all
}

/// The edits that lead from one release's variables to the other's. `None` removes a variable.
pub(super) fn difference(old: &Release, new: &Release) -> BTreeMap<Key, Option<String>> {
    let keys = variables(old).into_keys().chain(variables(new).into_keys());
    let changed = keys.filter(|key| key.value_in(old) != key.value_in(new));
    changed.map(|key| (key.clone(), key.value_in(new).map(str::to_owned))).collect()
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Draft {
    /// The ID of the release that the visitor saw while editing. Empty if there was none.
    pub(super) base: String,
    pub(super) edits: Vec<(Key, Option<String>)>,
}

impl Draft {
    /// JSON has no raw line breaks, which browsers would change to CRLF.
    pub(super) fn encode(&self) -> String {
        serde_json::json!(self).to_string()
    }

    pub(super) fn decode(text: &str) -> Result<Self> {
        serde_json::from_str(text).map_err(|_| Error::invalid("The form's data is invalid."))
    }

    pub(super) fn get(&self, key: &Key) -> Option<Option<&str>> {
        self.edits.iter().find(|(it, _)| it == key).map(|(_, value)| value.as_deref())
    }

    pub(super) fn undo(&mut self, key: &Key) {
        self.edits.retain(|(it, _)| it != key);
    }

    /// Drops an edit that changes nothing. Text areas do not preserve line endings, so those do not count.
    pub(super) fn edit(&mut self, current: &Release, key: Key, value: Option<String>) {
        self.undo(&key);
        if key.value_in(current).map(unix_lines) != value.as_deref().map(unix_lines) {
            self.edits.push((key, value));
        }
    }

    /// The edited variables that somebody else has changed to another value since `base`, which is `None` if it
    /// has been deleted.
    pub(super) fn conflicts(&self, base: Option<&Release>, current: &Release) -> Vec<Key> {
        let conflicts = self.edits.iter().filter(|(key, value)| {
            let now = key.value_in(current);
            now != value.as_deref() && base.is_none_or(|base| key.value_in(base) != now)
        });
        conflicts.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn apply(self, release: &mut Release) -> Result<()> {
        for (Key { name, process }, value) in self.edits {
            let env = match release.processes.get_mut(&process) {
                _ if process.is_empty() => &mut release.env,
                Some(process) => &mut process.env,
                None => {
                    let message = format!(
                        "The app no longer has the process type {process}. Undo the change of {name}."
                    );
                    return Err(Error::invalid(message));
                }
            };
            match value {
                Some(value) => env.insert(name, value),
                None => env.remove(&name),
            };
        }
        Ok(())
    }
}

/// Browsers send every line break as CRLF.
pub(super) fn unix_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(env: &[(&str, &str)]) -> Release {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Release { env: env.collect(), ..Release::default() }
    }

    fn key(name: &str) -> Key {
        Key { name: name.to_owned(), process: String::new() }
    }

    #[test]
    fn only_variables_that_both_sides_changed_conflict() {
        let base = release(&[("A", "1"), ("B", "1"), ("C", "1"), ("D", "1"), ("PEM", "a\r\nb")]);
        let mut draft = Draft::default();
        for (name, value) in [
            ("A", Some("2")),
            ("B", None),
            ("C", Some("2")),
            ("NEW", Some("a\nb")),
            ("PEM", Some("a\nb")),
        ] {
            draft.edit(&base, key(name), value.map(str::to_owned));
        }
        let draft = Draft::decode(&unix_lines(&draft.encode())).unwrap();
        assert_eq!(draft.get(&key("PEM")), None);
        assert_eq!(draft.conflicts(Some(&base), &base), []);

        let mut current = release(&[("A", "1"), ("B", "3"), ("C", "2"), ("D", "3"), ("NEW", "3")]);
        assert_eq!(draft.conflicts(Some(&base), &current), [key("B"), key("NEW")]);
        assert_eq!(draft.conflicts(None, &current), [key("A"), key("B"), key("NEW")]);
        draft.apply(&mut current).unwrap();
        assert_eq!(current, release(&[("A", "2"), ("C", "2"), ("D", "3"), ("NEW", "a\nb")]));
    }
}
