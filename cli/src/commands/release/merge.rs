//! Merges the file of `flynn release update` into a release: maps are merged by key, lists are
//! replaced, and booleans can only be turned on. It works on JSON, so unknown members are kept.

use controller_api::Release;
use serde_json::Value;

use crate::lossless::Lossless;

pub fn merged(
    base: &Lossless<Release>,
    changes: &Lossless<Release>,
) -> serde_json::Result<Lossless<Release>> {
    let mut release = serde_json::to_value(base)?;
    merge(&mut release, &serde_json::to_value(changes)?);
    serde_json::from_value(release)
}

/// Merges two releases or two process types.
fn merge(old: &mut Value, new: &Value) {
    for (key, new) in members(new).filter(|(_, new)| !is_blank(new)) {
        match key.as_str() {
            "processes" => members(new).for_each(|(name, process)| {
                let old = &mut old[key][name];
                if old.is_null() {
                    *old = Value::Object(serde_json::Map::new());
                }
                merge(old, process);
            }),
            "env" | "meta" | "resources" => {
                members(new).for_each(|(name, value)| old[key][name] = value.clone());
            }
            _ => old[key] = new.clone(),
        }
    }
}

/// The paths of the members that `json` has and `known`, the same object after parsing, has lost.
pub(super) fn unknown_members(json: &Value, known: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    for (key, value) in members(json).filter(|(_, value)| !is_blank(value)) {
        match known.get(key) {
            Some(known) => {
                let below = unknown_members(value, known).into_iter();
                paths.extend(below.map(|path| format!("{key}.{path}")));
            }
            None => paths.push(key.clone()),
        }
    }
    paths
}

/// The path of a removed member that `json` has without its replacement, and that replacement. After the merge, the
/// base release has the replacement, so the controller would ignore the member.
pub(super) fn removed_member(json: &Value) -> Option<(String, &'static str)> {
    const OF_PROCESS: [(&str, &str); 3] =
        [("cmd", "args"), ("entrypoint", "args"), ("data", "volumes")];
    let has_only = |object: &Value, removed: &str, replacement: &str| {
        !is_blank(&object[removed]) && is_blank(&object[replacement])
    };

    if has_only(json, "artifact", "artifacts") {
        return Some(("artifact".to_owned(), "artifacts"));
    }
    for (name, process) in members(&json["processes"]) {
        for (removed, replacement) in OF_PROCESS {
            if has_only(process, removed, replacement) {
                return Some((format!("processes.{name}.{removed}"), replacement));
            }
        }
    }
    None
}

fn members(json: &Value) -> impl Iterator<Item = (&String, &Value)> {
    json.as_object().into_iter().flatten()
}

/// Whether the value means the same as an omitted member.
fn is_blank(json: &Value) -> bool {
    match json {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}
