//! Merges what a service's definition asks for into the release that runs.
//!
//! Three things are compared for each setting: the running release, the definition, and what the project last gave that
//! release. A release has digests of the latter in its metadata, so they return with it in a rollback. A running value
//! that the project gave it follows the definition. Any other was set by hand, and stays.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use controller_api::{
    META_RUN_SETTINGS, Release, RunSettings, Variable, files, host_aliases, references,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::release::PROCESS_TYPE;
use crate::store::compose::META_APPLIED;

/// The bytes that are kept of a digest.
const DIGEST_LENGTH: usize = 6;
/// The keys of a compose file for the fields of [`RunSettings`].
const RUN_KEYS: [&str; 6] =
    ["entrypoint", "command", "user", "working_dir", "stop_signal", "healthcheck"];

/// One setting of a service's release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Variable(String),
    /// A key of the metadata, such as that of a file.
    Meta(String),
    Limit(String),
    Mount(String),
    /// An index of [`RUN_KEYS`].
    Run(usize),
    StopTimeout,
}

/// Stored digests depend on these texts.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::Meta(key) => match key.strip_prefix(host_aliases::META_PREFIX) {
                Some(name) => write!(f, "host alias {name}"),
                None => f.write_str(&key.replacen(':', " ", 1)),
            },
            Self::Limit(name) => write!(f, "limit {name}"),
            Self::Mount(path) => write!(f, "mount {path}"),
            Self::Run(index) => f.write_str(RUN_KEYS[*index]),
            Self::StopTimeout => f.write_str("stop_grace_period"),
        }
    }
}

/// The digests of the settings that a release has, by the digests of their keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Digests(BTreeMap<String, String>);

impl Digests {
    pub(super) fn new(release: &Release) -> Self {
        let digests =
            settings(release).into_iter().map(|(key, value)| (digest(&key), digest(&value)));
        Self(digests.collect())
    }

    /// What the project last gave the release. None if 0.4.0 created it.
    pub(super) fn applied(release: &Release) -> Option<Self> {
        let pairs = release.meta.get(META_APPLIED)?.split(' ').filter_map(|it| it.split_once('='));
        Some(Self(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()))
    }

    pub(super) fn store(&self, release: &mut Release) {
        let pairs = Vec::from_iter(self.0.iter().map(|(key, value)| format!("{key}={value}")));
        release.meta.insert(META_APPLIED.to_owned(), pairs.join(" "));
    }

    fn has(&self, key: &Key, value: Option<&Value>) -> bool {
        self.0.get(&digest(key)) == value.map(digest).as_ref()
    }
}

fn digest(value: &impl ToString) -> String {
    hex::encode(&Sha256::digest(value.to_string())[..DIGEST_LENGTH])
}

fn settings(release: &Release) -> BTreeMap<Key, Value> {
    let mut all = BTreeMap::new();
    for (name, value) in &release.env {
        let template = references::template(release, &Variable::new("", name));
        all.insert(Key::Variable(name.clone()), template.map_or(json!(value), |it| json!([it])));
    }
    for (key, value) in &release.meta {
        if !key.starts_with(references::META_PREFIX) && !key.starts_with(META_RUN_SETTINGS) {
            all.insert(Key::Meta(key.clone()), json!(value));
        }
    }
    let RunSettings { entrypoint, command, user, working_dir, stop_signal, check } =
        release.run_settings(PROCESS_TYPE);
    let run = [
        json!(entrypoint),
        json!(command),
        json!(user),
        json!(working_dir),
        json!(stop_signal),
        json!(check),
    ];
    let run = run.into_iter().enumerate().filter(|(_, value)| !value.is_null() && *value != "");
    all.extend(run.map(|(index, value)| (Key::Run(index), value)));
    let Some(process) = release.processes.get(PROCESS_TYPE) else { return all };
    for (name, limit) in &process.resources.0 {
        all.insert(Key::Limit(name.clone()), json!([limit.limit, limit.request]));
    }
    // An import gives a volume's owner another ID, and a size only grows.
    for volume in &process.volumes {
        let value = json!([volume.name, volume.read_only, volume.delete_on_stop]);
        all.insert(Key::Mount(volume.path.clone()), value);
    }
    let timeout = process.stop_timeout.duration().as_secs();
    all.extend((timeout > 0).then(|| (Key::StopTimeout, json!(timeout))));
    all
}

/// The settings in which a release differs from the definition, and what becomes of them.
#[derive(Debug, Default)]
pub(super) struct Drift {
    /// They get the definition's value, or are removed if it has none.
    pub(super) edits: BTreeSet<Key>,
    /// The edits of values that were set by hand.
    pub(super) overwritten: Vec<Key>,
    /// The edits that the definition did not cause: a rollback or a deployment outside the project did.
    pub(super) undone: Vec<Key>,
    /// They were set by hand, and stay although the definition has another value.
    pub(super) kept: Vec<Key>,
    /// They were set by hand, and the definition does not have them.
    pub(super) added: Vec<Key>,
}

impl Drift {
    /// `applied` is what the project may have given `running`, and `deployed` the definition that it deployed last.
    pub(super) fn new(
        (running, wanted): (&Release, &Release),
        (applied, deployed): (&[Digests], &Digests),
        overwrite: bool,
    ) -> Self {
        let (running, wanted, mut drift) = (settings(running), settings(wanted), Self::default());
        for key in BTreeSet::from_iter(running.keys().chain(wanted.keys())) {
            let (old, new) = (running.get(key), wanted.get(key));
            if old == new {
                continue;
            }
            // The removal of a database unsets the variables that refer to it.
            let is_own = applied.iter().any(|it| it.has(key, old))
                || old.is_none()
                    && new.is_some_and(Value::is_array)
                    && matches!(key, Key::Variable(_));
            let list = match (is_own, new) {
                (true, _) if deployed.has(key, new) => Some(&mut drift.undone),
                (true, _) => None,
                (false, Some(_)) if overwrite => Some(&mut drift.overwritten),
                (false, Some(_)) => Some(&mut drift.kept),
                (false, None) => key.is_of_user().then_some(&mut drift.added),
            };
            if let Some(list) = list {
                list.push(key.clone());
            }
            if is_own || overwrite && new.is_some() {
                drift.edits.insert(key.clone());
            }
        }
        drift
    }
}

impl Key {
    /// The platform adds other metadata by itself.
    fn is_of_user(&self) -> bool {
        let Self::Meta(key) = self else { return true };
        key.starts_with(files::META_PREFIX) || key.starts_with(host_aliases::META_PREFIX)
    }

    /// Gives a release the value that `from` has, or none.
    pub(super) fn copy(&self, from: &Release, release: &mut Release) {
        let source = from.processes.get(PROCESS_TYPE);
        let process = release.processes.entry(PROCESS_TYPE.to_owned()).or_default();
        match self {
            Self::Variable(name) => {
                let variable = Variable::new("", name);
                references::remove(release, &variable);
                match references::template(from, &variable) {
                    Some(template) => references::set(release, &variable, template.to_owned()),
                    None => variable.set(release, from.env.get(name).cloned()),
                }
            }
            Self::Meta(key) => copy_entry(&from.meta, &mut release.meta, key),
            Self::Limit(name) => {
                let limits = source.map(|it| it.resources.0.clone()).unwrap_or_default();
                copy_entry(&limits, &mut process.resources.0, name);
            }
            Self::Mount(path) => {
                process.volumes.retain(|volume| volume.path != *path);
                let volumes = source.into_iter().flat_map(|it| &it.volumes);
                process.volumes.extend(volumes.filter(|volume| volume.path == *path).cloned());
            }
            Self::StopTimeout => {
                process.stop_timeout = source.map(|it| it.stop_timeout).unwrap_or_default();
            }
            Self::Run(index) => {
                // The type's own arguments would take precedence.
                if *index < 2 {
                    process.args.clear();
                }
                let (new, mut settings) =
                    (from.run_settings(PROCESS_TYPE), release.run_settings(PROCESS_TYPE));
                match index {
                    0 => settings.entrypoint = new.entrypoint,
                    1 => settings.command = new.command,
                    2 => settings.user = new.user,
                    3 => settings.working_dir = new.working_dir,
                    4 => settings.stop_signal = new.stop_signal,
                    _ => settings.check = new.check,
                }
                release.set_run_settings(PROCESS_TYPE, &settings);
            }
        }
    }

    /// The settings that a slug's process type has instead of the definition's.
    pub(super) fn of_process() -> impl Iterator<Item = Self> {
        (0..RUN_KEYS.len()).map(Self::Run)
    }
}

fn copy_entry<V: Clone>(from: &BTreeMap<String, V>, to: &mut BTreeMap<String, V>, key: &str) {
    to.remove(key);
    to.extend(from.get(key).map(|value| (key.to_owned(), value.clone())));
}
