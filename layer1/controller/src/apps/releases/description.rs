//! Describes a release by its difference to another one. A description names variables and settings, never their
//! values.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{ProcessType, Release, ResourceKind, files};
use registry_api::build::META_STACK;
use registry_api::{META_DIGEST, META_IMAGE};
use serde_json::Value;

use crate::request::check::single_line;

/// Counted in characters, not bytes.
pub(super) const MAX_LENGTH: usize = 200;
/// How many names a list shows.
const MAX_NAMES: usize = 3;
/// The process type that has the limits of builds.
const BUILDER: &str = "slugbuilder";
const META_COMMIT: &str = "git.commit";
/// The length of an abbreviated commit, digest or ID.
const SHORT: usize = 7;

pub fn describe(old: &Release, new: &Release) -> String {
    let mut parts = Vec::new();
    // A build brings its own commands and ports, which are not listed.
    let is_deploy = old.artifacts != new.artifacts && !new.artifacts.is_empty();
    if is_deploy {
        parts.push(format!("Deploy {}", build_name(old, new)));
    }
    parts.extend(variables(&old.env, &new.env));
    parts.extend(host_aliases(old, new));
    parts.extend(files(old, new));
    if !is_deploy {
        parts.extend((old.artifacts != new.artifacts).then(|| "Remove the image".to_owned()));
        parts.extend(process_types(old, new));
    }
    if parts.is_empty() {
        parts.push(if old.meta == new.meta { "No changes" } else { "Change metadata" }.to_owned());
    }
    single_line(&parts.join("; "), MAX_LENGTH)
}

/// Every difference other than the build and the variables, with the values of limits.
pub(super) fn settings(old: &Release, new: &Release) -> Vec<String> {
    let mut lines = Vec::new();
    for name in BTreeSet::from_iter(old.processes.keys().chain(new.processes.keys())) {
        let (before, after) = (old.processes.get(name), new.processes.get(name));
        let subject = if name == BUILDER { "builds" } else { name };
        let (Some(before), Some(after)) = (before, after) else {
            lines.push(match (name == BUILDER, after) {
                (true, _) => "Change limits of builds".to_owned(),
                (false, Some(_)) => format!("Add process type {name}"),
                (false, None) => format!("Remove process type {name}, and stop its jobs"),
            });
            continue;
        };
        let limits = changed_limits(subject, before, after);
        let mut changed = changed_settings(before, after);
        changed.retain(|setting| setting != "limits" || limits.is_empty());
        changed.extend(changed_overrides(old, new, name));
        lines.extend(limits);
        lines.extend(changed.iter().map(|setting| format!("Change {setting} of {subject}")));
    }
    lines.extend(host_aliases(old, new).into_iter().chain(files(old, new)));
    lines
}

fn changed_limits(subject: &str, old: &ProcessType, new: &ProcessType) -> Vec<String> {
    type Format = fn(i64) -> String;
    let kinds: [(_, _, Format); 4] = [
        (ResourceKind::Memory, "memory", kit_units::format_size),
        (ResourceKind::Cpu, "CPU", |millicores| (millicores as f64 / 1000.0).to_string()),
        (ResourceKind::TempDisk, "disk", kit_units::format_size),
        (ResourceKind::MaxFd, "open files", |count| count.to_string()),
    ];
    let line = |(kind, name, format): (ResourceKind, &str, fn(i64) -> String)| {
        let [before, after] = [old, new]
            .map(|it| it.resources.get(kind).limit.map_or("the default".to_owned(), format));
        (before != after)
            .then(|| format!("Change the {name} limit of {subject} from {before} to {after}"))
    };
    kinds.into_iter().filter_map(line).collect()
}

fn host_aliases(old: &Release, new: &Release) -> Option<String> {
    let aliases = controller_api::host_aliases::all;
    (aliases(old) != aliases(new)).then(|| "Change host aliases".to_owned())
}

/// The commit, if `new` runs another build of another commit than `old`.
pub(super) fn new_commit<'a>(old: &Release, new: &'a Release) -> Option<&'a str> {
    changed_meta(old, new, META_COMMIT).filter(|_| old.artifacts != new.artifacts)
}

/// The commit or image of `new`. Metadata that equals that of `old` was inherited, unless the cluster has built `new`.
pub(super) fn build_name(old: &Release, new: &Release) -> String {
    let short = |text: &str| text.chars().take(SHORT).collect::<String>();
    if let Some(commit) = changed_meta(old, new, META_COMMIT) {
        return short(commit);
    }
    let id = short(new.artifacts.last().map_or("", |id| id.as_str()));
    match (new.meta.get(META_IMAGE), changed_meta(old, new, META_DIGEST)) {
        (Some(image), Some(digest)) => {
            let name = image.split('@').next().unwrap_or(image);
            format!("{name} ({})", short(digest.trim_start_matches("sha256:")))
        }
        _ if is_built_from_source(new) => match new.meta.get(META_COMMIT) {
            Some(commit) => format!("another build of {}", short(commit)),
            None => format!("uploaded code ({id})"),
        },
        _ => format!("image {id}"),
    }
}

/// Whether a buildpack or Dockerfile built it. An image that only inherits a slug's metadata has no runner below it.
fn is_built_from_source(release: &Release) -> bool {
    match release.meta.contains_key(META_STACK) {
        true => release.artifacts.len() > 1,
        false => release.meta.contains_key("git") && !release.meta.contains_key(META_IMAGE),
    }
}

fn changed_meta<'a>(old: &Release, new: &'a Release, key: &str) -> Option<&'a str> {
    new.meta.get(key).filter(|value| old.meta.get(key) != Some(value)).map(String::as_str)
}

/// Adds the names of the changed entries to the request's audit entry.
pub(crate) fn note_names(
    key: &str,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) {
    let names = old.keys().chain(new.keys());
    let changed: BTreeSet<_> = names.filter(|name| old.get(*name) != new.get(*name)).collect();
    if !changed.is_empty() {
        crate::identity::audit::note(key, changed);
    }
}

fn variables(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> Vec<String> {
    let set = new.keys().filter(|name| old.get(*name) != new.get(*name));
    let unset = old.keys().filter(|name| !new.contains_key(*name));
    list("Set", set).into_iter().chain(list("Unset", unset)).collect()
}

fn files(old: &Release, new: &Release) -> Vec<String> {
    let path = |(key, _): (&String, &String)| key.replacen(files::META_PREFIX, "", 1);
    let set = super::files::entries(new).filter(|(key, text)| old.meta.get(*key) != Some(text));
    let removed = super::files::entries(old).filter(|(key, _)| !new.meta.contains_key(*key));
    let (set, removed) = (Vec::from_iter(set.map(path)), Vec::from_iter(removed.map(path)));
    list("Set file", set.iter()).into_iter().chain(list("Remove file", removed.iter())).collect()
}

fn process_types(old: &Release, new: &Release) -> Vec<String> {
    let overrides = |name: &str| changed_overrides(old, new, name);
    let (old, new) = (&old.processes, &new.processes);
    let added = list("Add process type", new.keys().filter(|name| !old.contains_key(*name)));
    let removed = list("Remove process type", old.keys().filter(|name| !new.contains_key(*name)));
    let mut parts: Vec<String> = added.into_iter().chain(removed).collect();
    for (name, after) in new {
        let Some(before) = old.get(name) else { continue };
        let variables = variables(&before.env, &after.env);
        parts.extend(variables.iter().map(|part| format!("{part} for {name}")));
        let (mut changed, overrides) = (changed_settings(before, after), overrides(name));
        // A command check brings its service.
        changed.retain(|setting| setting != "service" || !overrides.contains("health check"));
        let settings = list("Change", changed.union(&overrides));
        parts.extend(settings.map(|part| format!("{part} of {name}")));
    }
    parts
}

fn changed_overrides(old: &Release, new: &Release, name: &str) -> BTreeSet<String> {
    let has_other_restart = old.restart_after(name) != new.restart_after(name);
    let (old, new) = (old.run_settings(name), new.run_settings(name));
    let changes = [
        ("entrypoint", old.entrypoint != new.entrypoint),
        ("command", old.command != new.command),
        ("user", old.user != new.user),
        ("working directory", old.working_dir != new.working_dir),
        ("stop signal", old.stop_signal != new.stop_signal),
        ("health check", old.check != new.check || has_other_restart),
    ];
    changes.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()).collect()
}

/// Compares the wire form, so that a new field needs no code here.
fn changed_settings(old: &ProcessType, new: &ProcessType) -> BTreeSet<String> {
    let fields = |process: &ProcessType| match serde_json::to_value(process) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) | Err(_) => serde_json::Map::new(),
    };
    let numbers = |process: &ProcessType| -> Vec<u16> {
        process.ports.iter().map(|port| port.port).collect()
    };
    let checks = |process: &ProcessType| -> Vec<_> {
        process.ports.iter().filter_map(|port| port.service.clone()?.check).collect()
    };
    let is_check = numbers(old) == numbers(new) && checks(old) != checks(new);
    let (before, after) = (fields(old), fields(new));
    let keys = before.keys().chain(after.keys());
    let changed = keys.filter(|key| *key != "env" && before.get(*key) != after.get(*key));
    let words = |key: &String| match key.as_str() {
        "args" => "command".to_owned(),
        "resources" => "limits".to_owned(),
        "ports" if is_check => "health check".to_owned(),
        other => other.replace('_', " "),
    };
    changed.map(words).collect()
}

/// `Set A, B, C and 2 more`, or nothing without names.
fn list<'a>(verb: &str, names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    let (shown, more) = names.split_at(names.len().min(MAX_NAMES));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    (!shown.is_empty()).then(|| format!("{verb} {}{more}", shown.join(", ")))
}
