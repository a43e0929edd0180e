//! Host aliases: short names that resolve, for the jobs of one release, to the host in a variable.
//!
//! They are in the release's metadata, as `host:db` = `PGHOST`, which every client copies to the next release.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Release;
use crate::wire::absent;

/// The start of the metadata keys `host:NAME`.
pub const META_PREFIX: &str = "host:";
/// The most host aliases of one release.
pub const MAX_HOST_ALIASES: usize = 16;

/// A change of an app's host aliases. Those that it does not name are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HostAliasesChange {
    /// By alias, the name of a variable that contains a host name, an address, `HOST:PORT` or a URL.
    #[serde(skip_serializing_if = "absent")]
    pub set: BTreeMap<String, String>,
    /// The aliases to remove.
    #[serde(skip_serializing_if = "absent")]
    pub remove: Vec<String>,
}

/// The name of each alias's variable.
pub fn all(release: &Release) -> BTreeMap<String, String> {
    let aliases = release.meta.iter().filter_map(|(key, variable)| {
        Some((key.strip_prefix(META_PREFIX)?.to_ascii_lowercase(), variable.clone()))
    });
    aliases.collect()
}

pub fn set(release: &mut Release, name: &str, variable: &str) {
    remove(release, name);
    release.meta.insert(meta_key(name), variable.to_owned());
}

/// Returns whether the release had the alias.
pub fn remove(release: &mut Release, name: &str) -> bool {
    let (key, before) = (meta_key(name), release.meta.len());
    release.meta.retain(|other, _| !other.eq_ignore_ascii_case(&key));
    release.meta.len() < before
}

fn meta_key(name: &str) -> String {
    format!("{META_PREFIX}{}", name.to_ascii_lowercase())
}
