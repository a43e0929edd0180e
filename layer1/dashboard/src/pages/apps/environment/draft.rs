//! Edits of variables that are not deployed yet. The dashboard stores nothing, so they travel in a hidden field, which
//! `assets/draft.js` keeps in the browser.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{EnvChange, ProcessEnvChange, Release, Variable};
use http::StatusCode;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::{Error, Result};

/// Forms are limited to 1 MiB, and encoding can triple a draft.
const MAX_SIZE: usize = 256 << 10;
const MAX_EDITS: usize = 1000;

/// Checks the text of a draft, or of a file that becomes one.
pub(super) fn check_size(text: &str) -> Result<()> {
    check_limit(text.len() <= MAX_SIZE, &format!("{} KiB", MAX_SIZE >> 10))
}

pub(super) fn check_count(edits: usize) -> Result<()> {
    check_limit(edits <= MAX_EDITS, &format!("{MAX_EDITS} variables"))
}

fn check_limit(is_within: bool, limit: &str) -> Result<()> {
    let message = || format!("The changes exceed {limit}. Deploy them in parts.");
    is_within.then_some(()).ok_or_else(|| Error::Limit(StatusCode::PAYLOAD_TOO_LARGE, message()))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub name: String,
    /// A process type, or empty for all of them.
    #[serde(default)]
    pub process: String,
}

impl Key {
    pub(super) fn variable(&self) -> Variable {
        Variable::new(&self.process, &self.name)
    }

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

/// `None` removes a variable.
pub(super) type Edits = BTreeMap<Key, Option<String>>;

/// The edits that lead from one release's variables to the other's.
pub(super) fn difference(old: &Release, new: &Release) -> Edits {
    let keys = variables(old).into_keys().chain(variables(new).into_keys());
    let changed = keys.filter(|key| key.value_in(old) != key.value_in(new));
    changed.map(|key| (key.clone(), key.value_in(new).map(str::to_owned))).collect()
}

#[derive(Clone, Default, Deserialize)]
#[expect(missing_debug_implementations, reason = "values may be secrets")]
pub struct Draft {
    /// The ID of the release that the visitor saw while editing. Empty if there was none.
    pub(super) base: String,
    #[serde(deserialize_with = "from_pairs")]
    pub(super) edits: Edits,
    /// The edits whose values are templates.
    #[serde(default)]
    pub(super) references: BTreeSet<Key>,
}

/// The keys of a JSON object must be strings, so edits are encoded as a list.
fn from_pairs<'de, D: Deserializer<'de>>(pairs: D) -> std::result::Result<Edits, D::Error> {
    Vec::<(Key, Option<String>)>::deserialize(pairs).map(Edits::from_iter)
}

impl Draft {
    /// JSON has no raw line breaks, which browsers would change to CRLF.
    pub fn encode(&self) -> String {
        let edits = Vec::from_iter(&self.edits);
        serde_json::json!({"base": self.base, "edits": edits, "references": self.references})
            .to_string()
    }

    pub fn decode(text: &str) -> Result<Self> {
        check_size(text)?;
        let draft: Self = serde_json::from_str(text)
            .map_err(|_| Error::invalid("The form's data is invalid."))?;
        check_count(draft.edits.len())?;
        Ok(draft)
    }

    pub fn get(&self, key: &Key) -> Option<Option<&str>> {
        self.edits.get(key).map(Option::as_deref)
    }

    pub(super) fn undo(&mut self, key: &Key) {
        self.edits.remove(key);
        self.references.remove(key);
    }

    /// Drops an edit that changes nothing. Text areas do not preserve line endings, so those do not count.
    pub fn edit(&mut self, current: &Release, key: Key, value: Option<String>) {
        self.undo(&key);
        if key.value_in(current).map(unix_lines) != value.as_deref().map(unix_lines) {
            self.edits.insert(key, value);
        }
    }

    /// The edited variables that somebody else has changed to another value since `base`, which is `None` if it
    /// has been deleted.
    pub fn conflicts(&self, base: Option<&Release>, current: &Release) -> BTreeSet<Key> {
        let conflicts = self.edits.iter().filter(|(key, value)| {
            let now = key.value_in(current);
            now != value.as_deref() && base.is_none_or(|base| key.value_in(base) != now)
        });
        conflicts.map(|(key, _)| key.clone()).collect()
    }

    /// The release that deploying the draft would create, before references are resolved.
    pub(super) fn preview(&self, current: &Release) -> Release {
        let mut release = current.clone();
        self.edits.iter().for_each(|(key, value)| key.variable().set(&mut release, value.clone()));
        release
    }

    /// The request for the edits that differ from the current release.
    pub fn into_change(self, current: &Release) -> Result<EnvChange> {
        let mut scopes = BTreeMap::<String, ProcessEnvChange>::new();
        for (key, value) in
            self.edits.into_iter().filter(|(key, value)| key.value_in(current) != value.as_deref())
        {
            let is_reference = self.references.contains(&key);
            let Key { name, process } = key;
            if !process.is_empty() && !current.processes.contains_key(&process) {
                return Err(Error::invalid(format!(
                    "The app no longer has the process type {process}. Undo the change of {name}."
                )));
            }
            let scope = scopes.entry(process).or_default();
            match value {
                Some(value) if is_reference => scope.references.extend([(name, value)]),
                Some(value) => scope.set.extend([(name, value)]),
                None => scope.unset.push(name),
            }
        }
        Ok(scopes
            .into_iter()
            .fold(EnvChange::default(), |all, (name, scope)| all.with(&name, scope)))
    }
}

/// Browsers send every line break as CRLF.
pub fn unix_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}
