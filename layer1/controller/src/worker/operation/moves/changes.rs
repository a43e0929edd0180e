//! Summarizes the contents of a database at a switch, and lists what has changed since.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use crate::store::database_moves::{Object, Summary};

/// How many objects a summary has. The digest of the whole covers the others.
const MAX_OBJECTS: usize = 1000;
/// How many characters of an object's name are kept.
const MAX_NAME: usize = 150;
/// How many changes are named.
const MAX_LISTED: usize = 20;

/// Each object with its state, as a provider reports them.
type Contents = BTreeMap<String, String>;

pub(super) fn summarize(contents: &Contents) -> Summary {
    let kept = objects(contents).into_iter().take(MAX_OBJECTS);
    let all = contents.iter().flat_map(|(name, state)| [name.as_str(), state.as_str()]);
    Summary {
        objects: kept.collect(),
        is_partial: contents.len() > MAX_OBJECTS,
        digest: digest(all),
    }
}

/// One line for each object that has changed, the tables first.
pub(super) fn since(then: &Summary, contents: &Contents) -> Vec<String> {
    if summarize(contents).digest == then.digest {
        return Vec::new();
    }
    let mut dropped = then.objects.clone();
    let mut changes = Vec::new();
    for (name, now) in objects(contents) {
        let before = dropped.remove(&name);
        let text = match (&before, now.rows) {
            (Some(before), _) if *before == now => continue,
            (None, _) if then.is_partial => continue,
            (None, Some(rows)) => format!("{name} is new, with {}", count(rows)),
            (None, None) => format!("{name} is new"),
            (Some(Object { rows: Some(before), .. }), Some(rows)) if rows != *before => {
                format!("{name} has {} instead of {before}", count(rows))
            }
            (Some(_), Some(rows)) => format!("{name} has changed, and still has {}", count(rows)),
            (Some(_), None) => format!("{name} has changed"),
        };
        changes.push((now.rows.is_none(), text));
    }
    changes.extend(dropped.into_iter().map(|(name, object)| match object.rows {
        Some(rows) => (false, format!("{name} was dropped, with {}", count(rows))),
        None => (true, format!("{name} was dropped")),
    }));
    changes.sort();
    let omitted = changes.len().saturating_sub(MAX_LISTED);
    let mut lines = Vec::from_iter(changes.into_iter().take(MAX_LISTED).map(|(_, text)| text));
    if omitted > 0 {
        lines.push(format!("{omitted} more objects differ"));
    }
    if then.is_partial || lines.is_empty() {
        lines.push(format!(
            "further objects may differ: at most {MAX_OBJECTS} are compared by name"
        ));
    }
    lines
}

/// The collections whose documents have no checksum. MongoDB's provider reports them and its views without a state.
pub(super) fn not_compared(contents: &Contents) -> Option<String> {
    let stateless = contents.iter().filter(|(_, state)| state.is_empty());
    let mut names = stateless.filter_map(|(name, _)| name.strip_prefix("the collection "));
    let mut listed = Vec::from_iter(names.by_ref().take(MAX_LISTED).map(clean));
    let omitted = names.count();
    if omitted > 0 {
        listed.push(format!("and {omitted} more"));
    }
    (!listed.is_empty()).then(|| listed.join(", "))
}

fn clean(name: &str) -> String {
    name.chars().filter(|it| !it.is_control()).take(MAX_NAME).collect()
}

/// Those with rows come first. A team may control its provider, so names are cleaned and states only hashed.
fn objects(contents: &Contents) -> Vec<(String, Object)> {
    let mut objects = Vec::from_iter(contents.iter().map(|(name, state)| {
        let rows = state.split_once(" rows").and_then(|(count, _)| count.parse().ok());
        (clean(name), Object { rows, digest: digest([state.as_str()]) })
    }));
    objects.sort_by_key(|(_, object)| object.rows.is_none());
    objects
}

fn digest<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update(text.len().to_be_bytes());
        hash.update(text);
    }
    hex::encode(&hash.finalize()[..8])
}

fn count(rows: u64) -> String {
    if rows == 1 { "1 row".to_owned() } else { format!("{rows} rows") }
}
