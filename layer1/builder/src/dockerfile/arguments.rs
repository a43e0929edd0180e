//! Build arguments: each `ARG` of the Dockerfile gets the app's or the operator's variable of that name. Values are
//! passed to buildah in its environment, never on its command line.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::operator;
use crate::config::Config;
use crate::layout::{Layout, is_variable};

/// The commit that is built, for Dockerfiles that declare it.
const SOURCE_VERSION: &str = "SOURCE_VERSION";
/// Names that affect buildah itself or the dynamic loader.
const RESERVED: [&str; 8] =
    ["HOME", "LANG", "PATH", "SHELL", "SSL_CERT_DIR", "SSL_CERT_FILE", "TMPDIR", "USER"];
const RESERVED_PREFIXES: [&str; 8] =
    ["BUILDAH_", "CONTAINERS_", "GO", "LD_", "REGISTRY_", "STORAGE_", "XDG_", "_CONTAINERS_"];

/// Argument values by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BuildArguments(pub(super) BTreeMap<String, String>);

impl BuildArguments {
    /// The operator's registry settings are included even if the Dockerfile does not declare them.
    pub(super) fn new(dockerfile: &str, layout: &Layout, config: &Config) -> Self {
        let value = |name: &str| match name {
            SOURCE_VERSION => Some(config.source_version.clone()),
            _ => layout.variable(name).or_else(|| config.build_env.get(name).cloned()),
        };
        let names = declared(dockerfile).into_iter().filter(|name| !is_reserved(name));
        let declared = names.filter_map(|name| Some((name.to_owned(), value(name)?)));
        let registries = operator::registries(config);
        let registries = registries.map(|(name, value)| (name.clone(), value.clone()));
        Self(registries.chain(declared).collect())
    }

    /// Changes with the defaults and the values of the arguments that an `ARG` instruction declares.
    pub(super) fn fingerprint(&self, global_defaults: &str, instruction: &str) -> u64 {
        let values: Vec<_> =
            declared(instruction).into_iter().map(|name| self.0.get(name)).collect();
        let mut hasher = DefaultHasher::new();
        (global_defaults, instruction, values).hash(&mut hasher);
        hasher.finish()
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The names that ARG declares, with or without a default.
fn declared(dockerfile: &str) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut continues = false;
    for line in dockerfile.lines().map(str::trim) {
        let mut words = line.split_whitespace().peekable();
        if !continues && words.next_if(|word| word.eq_ignore_ascii_case("ARG")).is_none() {
            continue;
        }
        // Comments may appear between continuation lines.
        if line.starts_with('#') {
            continue;
        }
        continues = line.ends_with('\\');
        let names_of_line = words.map(|word| word.split_once('=').map_or(word, |(name, _)| name));
        names.extend(names_of_line.filter(|name| is_variable(name)));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_declared_arguments_are_found() {
        let text = "ARG VERSION=22\nFROM node:${VERSION}\narg A B=\"x y\"\n  ARG \\\n  # between\n  C=1 \\\n  D\n\
            RUN echo ARG E\nENV F=1\nARG\nARG 1X -y\n";
        let found: Vec<_> = declared(text).into_iter().collect();
        assert_eq!(found, ["A", "B", "C", "D", "VERSION"]);
    }

    #[test]
    fn buildah_and_loader_variables_are_reserved() {
        for name in ["PATH", "LD_PRELOAD", "STORAGE_DRIVER", "_CONTAINERS_ROOTLESS_UID", "GODEBUG"]
        {
            assert!(is_reserved(name), "{name}");
        }
        assert!(!is_reserved("NODE_ENV") && !is_reserved("PATHS"));
    }
}
