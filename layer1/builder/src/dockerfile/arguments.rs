//! Build arguments: what the Dockerfile declares by ARG and the app's environment, or the operator's for
//! builds, has a value for. Values reach buildah by its environment, never by its arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::surroundings;
use crate::config::Config;
use crate::layout::Layout;

/// The commit that is built, for Dockerfiles that declare it.
const SOURCE_VERSION: &str = "SOURCE_VERSION";
/// Names that mean something to buildah itself or to the loader of programs.
const RESERVED: [&str; 8] =
    ["HOME", "LANG", "PATH", "SHELL", "SSL_CERT_DIR", "SSL_CERT_FILE", "TMPDIR", "USER"];
const RESERVED_PREFIXES: [&str; 8] =
    ["BUILDAH_", "CONTAINERS_", "GO", "LD_", "REGISTRY_", "STORAGE_", "XDG_", "_CONTAINERS_"];

/// Values by the names of arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BuildArguments(pub(super) BTreeMap<String, String>);

impl BuildArguments {
    /// For a Dockerfile's text. The operator's settings for registries are there whether it declares them or not.
    pub(super) fn of(dockerfile: &str, layout: &Layout, config: &Config) -> Self {
        let value = |name: &str| match name {
            SOURCE_VERSION => Some(config.source_version.clone()),
            _ => layout.variable(name).or_else(|| config.build_env.get(name).cloned()),
        };
        let names = declared(dockerfile).into_iter().filter(|name| !is_reserved(name));
        let declared = names.filter_map(|name| Some((name.to_owned(), value(name)?)));
        let registries = surroundings::registries(config);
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
        // Comments may stand between continued lines.
        if line.starts_with('#') {
            continue;
        }
        continues = line.ends_with('\\');
        let names_of_line = words.map(|word| word.split_once('=').map_or(word, |(name, _)| name));
        names.extend(names_of_line.filter(|name| is_name(name)));
    }
    names
}

fn is_name(text: &str) -> bool {
    let starts = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    starts && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_arguments_are_found_wherever_they_stand() {
        let text = "ARG VERSION=22\nFROM node:${VERSION}\narg A B=\"x y\"\n  ARG \\\n  # between\n  C=1 \\\n  D\n\
            RUN echo ARG E\nENV F=1\nARG\nARG 1X -y\n";
        let found: Vec<_> = declared(text).into_iter().collect();
        assert_eq!(found, ["A", "B", "C", "D", "VERSION"]);
    }

    #[test]
    fn names_of_buildah_and_the_loader_are_no_arguments() {
        for name in ["PATH", "LD_PRELOAD", "STORAGE_DRIVER", "_CONTAINERS_ROOTLESS_UID", "GODEBUG"]
        {
            assert!(is_reserved(name), "{name}");
        }
        assert!(!is_reserved("NODE_ENV") && !is_reserved("PATHS"));
    }
}
