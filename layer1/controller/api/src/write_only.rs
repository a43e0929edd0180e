//! Variables whose values the API never returns.
//!
//! A release holds only a placeholder, which names a stored value that never changes and belongs to one app. Clients
//! copy it like any other text, and a reference includes it. It is replaced when a job's environment is built.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Release, Variable, references};

const START: &str = "[write-only:";
const END: &str = "]";
const ID_LENGTH: usize = 36;
/// The size of all values that replace placeholders in one release or job.
const MAX_KIB: usize = 512;

/// Stored values by ID.
pub type Values = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FillError {
    #[error(
        "{0} has the placeholder of a write-only value that this app does not have: set its value again with \
         `flynn env set --write-only`"
    )]
    Unknown(String),
    #[error(
        "cannot set {0}: write-only values can have at most {MAX_KIB} KiB together, counting each use"
    )]
    TooLarge(String),
}

pub fn placeholder(id: &str) -> String {
    format!("{START}{id}{END}")
}

/// Splits a text at its first placeholder: the text before it, its ID, and the text after it.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices(START).find_map(|(at, _)| {
        let (before, rest) = text.split_at_checked(at)?;
        let (id, rest) = rest.strip_prefix(START)?.split_at_checked(ID_LENGTH)?;
        let after = rest.strip_prefix(END).filter(|_| kit_ids::is_uuid(id))?;
        Some((before, id, after))
    })
}

pub fn is_placeholder(text: &str) -> bool {
    matches!(split(text), Some(("", _, "")))
}

pub fn has_placeholder(text: &str) -> bool {
    split(text).is_some()
}

/// The IDs in the placeholders of these texts.
pub fn ids<'a>(texts: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for text in texts {
        let mut rest = text.as_str();
        while let Some((_, id, after)) = split(rest) {
            ids.insert(id.to_owned());
            rest = after;
        }
    }
    ids
}

/// The IDs in the variables of a release and of its process types.
pub fn release_ids(release: &Release) -> BTreeSet<String> {
    let of_types = release.processes.values().flat_map(|process| process.env.values());
    ids(release.env.values().chain(of_types))
}

/// Replaces the placeholders in variables. Inserted values are not searched again.
pub fn fill<'a>(
    variables: impl IntoIterator<Item = (&'a String, &'a mut String)>,
    values: &Values,
) -> Result<(), FillError> {
    let mut bytes = 0;
    for (name, text) in variables {
        let (mut filled, mut rest) = (String::new(), text.as_str());
        while let Some((before, id, after)) = split(rest) {
            let value = values.get(id).ok_or_else(|| FillError::Unknown(name.clone()))?;
            bytes += value.len();
            if bytes > MAX_KIB << 10 {
                return Err(FillError::TooLarge(name.clone()));
            }
            filled.extend([before, value.as_str()]);
            rest = after;
        }
        filled.push_str(rest);
        *text = filled;
    }
    Ok(())
}

/// A copy of a release with the values in place of their placeholders.
pub fn filled(release: &Release, values: &Values) -> Result<Release, FillError> {
    let mut release = release.clone();
    let of_types = release.processes.values_mut().flat_map(|process| process.env.iter_mut());
    fill(release.env.iter_mut().chain(of_types), values)?;
    Ok(release)
}

/// Unsets the write-only variables and those that include one, and returns their names.
pub fn unset_all(release: &mut Release) -> Vec<String> {
    let found = Variable::all(release).filter(|(_, value)| has_placeholder(value));
    let found: Vec<Variable> = found.map(|(variable, _)| variable).collect();
    for variable in &found {
        variable.set(release, None);
        references::remove(release, variable);
    }
    found.iter().map(ToString::to_string).collect()
}
