//! What the controller requests from the providers of two servers to move a database between them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The body of `POST URL/move`. Every step can be repeated. Its response is a transfer whose data is an [`Inventory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStep {
    /// Describes the database without reading its rows.
    Inspect,
    /// Lists the obstacles to storing such a database on this server.
    Check(Inventory),
    /// Locks all apps out, and returns when none can commit any more. The database can still be dumped and inspected.
    Lock,
    /// Lets the app in, with the password in the resource's variables.
    Unlock,
    /// Gives a loaded database the settings that a dump lacks, and collects its statistics.
    Finish(Inventory),
    /// Like `Inspect`, with the contents.
    Checksum,
}

impl MoveStep {
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::Inspect | Self::Check(_) | Self::Checksum)
    }

    /// Whether the step stops when its client disconnects.
    pub fn is_cancellable(&self) -> bool {
        !matches!(self, Self::Lock | Self::Unlock)
    }
}

/// The state of the source while a move copies it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyMode {
    /// Its apps are locked out.
    #[default]
    Locked,
    /// Its apps keep writing, and must not be blocked. The copy is destroyed afterwards.
    Rehearsal,
}

/// What a database consists of. It comes from a server that a tenant may control.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// Its size on disk.
    pub bytes: u64,
    /// The oldest major version of PostgreSQL that can load its dump.
    pub minimum_version: u32,
    /// Why it cannot be moved, each with the next step.
    pub obstacles: Vec<String>,
    pub extensions: BTreeSet<String>,
    /// Its encoding and sort order, where these are fixed at its creation.
    pub locale: String,
    pub settings: BTreeSet<Setting>,
    /// Whether it has a read-only login. The target needs it before the data is loaded, because policies may name it.
    pub has_read_only_login: bool,
    /// The salt of that login's password. It is not secret.
    pub read_only_salt: u64,
    /// Each object, such as `table orders`, with a summary of its state.
    pub contents: BTreeMap<String, String>,
    /// Whether `contents` has every kind of object. Otherwise only a restore's warnings reveal a skipped one.
    pub lists_all_objects: bool,
    /// The version of the stream that its provider exports and imports. Both servers of a move need the same.
    pub stream_format: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setting {
    pub scope: SettingScope,
    pub name: String,
    pub value: String,
}

/// The sessions that a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingScope {
    Database,
    Role,
    RoleInDatabase,
}

impl Inventory {
    /// What a copy of this database lacks or has changed. A server may add settings and extensions of its own. The
    /// values of settings are omitted, because they may be secrets.
    pub fn differences(&self, copy: &Self) -> Vec<String> {
        let mut found = Vec::new();
        if self.locale != copy.locale {
            found.push(format!("the locale is {:?} instead of {:?}", copy.locale, self.locale));
        }
        let extensions = self.extensions.difference(&copy.extensions);
        found.extend(extensions.map(|name| format!("extension {name} is missing")));
        let settings = self.settings.difference(&copy.settings);
        found.extend(settings.map(|setting| format!("setting {} differs", setting.name)));
        for (object, state) in &self.contents {
            match copy.contents.get(object) {
                None => found.push(format!("{object} is missing")),
                Some(other) if other != state => {
                    found.push(format!("{object} has {other} instead of {state}"));
                }
                Some(_) => {}
            }
        }
        found
    }

    /// The part of this database that a rehearsal's `copy` must have, although the app has kept writing since `before`.
    /// An object that the copy lacks may be new, so it counts only if the load `has_warnings`.
    #[must_use]
    pub fn without_changes_since(&self, before: &Self, copy: &Self, has_warnings: bool) -> Self {
        let mut stable = self.clone();
        stable.extensions.retain(|name| before.extensions.contains(name));
        stable.settings.retain(|setting| before.settings.contains(setting));
        stable.contents.retain(|object, _| has_warnings && !copy.contents.contains_key(object));
        stable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_only_have_more() {
        let setting = |value: &str| Setting {
            scope: SettingScope::Role,
            name: "app.key".to_owned(),
            value: value.to_owned(),
        };
        let table = |name: &str, state: &str| (format!("table {name}"), state.to_owned());
        let source = Inventory {
            extensions: ["citext".to_owned()].into(),
            settings: [setting("secret")].into(),
            contents: [table("a", "2 rows"), table("b", "0 rows")].into(),
            ..Inventory::default()
        };
        let copy = Inventory {
            settings: [setting("other")].into(),
            contents: [table("a", "1 row")].into(),
            ..Inventory::default()
        };
        let expected = [
            "extension citext is missing",
            "setting app.key differs",
            "table a has 1 row instead of 2 rows",
            "table b is missing",
        ];
        assert_eq!(source.differences(&copy), expected);
        assert_eq!(Inventory::default().differences(&source), [""; 0]);

        let rehearse = |before: &Inventory, has_warnings| {
            source.without_changes_since(before, &copy, has_warnings).differences(&copy)
        };
        assert_eq!(rehearse(&source, true), [expected[0], expected[1], expected[3]]);
        assert_eq!(rehearse(&Inventory::default(), false), [""; 0]);
    }
}
