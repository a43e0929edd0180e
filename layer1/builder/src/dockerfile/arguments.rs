//! Build arguments: each `ARG` of the Dockerfile gets the app's or the operator's variable of that name. Values are
//! passed to buildah in a file, never on its command line.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::operator;
use super::syntax::{Instruction, words};
use crate::config::Config;
use crate::layout::{Layout, is_variable};

/// The commit that is built, for Dockerfiles that declare it.
const SOURCE_VERSION: &str = "SOURCE_VERSION";
/// Names that affect buildah itself or the dynamic loader, and so cannot be passed in its environment.
const RESERVED: [&str; 13] = [
    "GODEBUG",
    "GOGC",
    "GOMAXPROCS",
    "GOMEMLIMIT",
    "GOTRACEBACK",
    "HOME",
    "PATH",
    "REGISTRY_AUTH_FILE",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "STORAGE_DRIVER",
    "STORAGE_OPTS",
    "TMPDIR",
];
const RESERVED_PREFIXES: [&str; 5] = ["BUILDAH_", "CONTAINERS_", "LD_", "XDG_", "_CONTAINERS_"];

/// Argument values by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BuildArguments(pub(super) BTreeMap<String, String>);

impl BuildArguments {
    /// The operator's settings are included even if the Dockerfile does not declare them.
    pub(super) fn new(instructions: &[Instruction], layout: &Layout, config: &Config) -> Self {
        let value = |name: &str| match name {
            SOURCE_VERSION => Some(config.source_version.clone()),
            _ => layout.variable(name).or_else(|| config.build_env.get(name).cloned()),
        };
        let given = |name: &str| layout.variable(&format!("{}{name}", slug::ARGUMENT_PREFIX));
        let value = |name: &str| given(name).or_else(|| value(name));
        let names = instructions.iter().flat_map(declared);
        let declared = names.filter_map(|name| Some((name.to_owned(), value(name)?)));
        let registries = operator::registries(config);
        let registries = registries.map(|(name, value)| (name.clone(), value.clone()));
        let certificates = operator::ca_variables(config);
        let certificates =
            certificates.map(|name| (name.to_owned(), operator::CA_BUNDLE.to_owned()));
        Self(registries.chain(declared).chain(certificates).collect())
    }

    /// The text for `--build-arg-file`. It has one line per argument, so for a value of several lines it has only the
    /// name, which makes buildah read its [`environment`](Self::environment).
    pub(super) fn file(&self) -> String {
        let line = |(name, value): (&String, &String)| {
            if value.contains('\n') { format!("{name}\n") } else { format!("{name}={value}\n") }
        };
        self.0.iter().map(line).collect()
    }

    /// The arguments with values of several lines, or the name of one that cannot be passed.
    pub(super) fn environment(&self) -> Result<Vec<(&String, &String)>, &str> {
        let long = self.0.iter().filter(|(_, value)| value.contains('\n'));
        long.map(|pair| if is_reserved(pair.0) { Err(pair.0.as_str()) } else { Ok(pair) }).collect()
    }

    /// Changes with an instruction's text, and with the defaults and the values of the arguments that it declares.
    pub(super) fn fingerprint(&self, global_defaults: &str, instruction: &Instruction) -> u64 {
        let values: Vec<_> = declared(instruction).map(|name| self.0.get(name)).collect();
        let mut hasher = DefaultHasher::new();
        (global_defaults, instruction.to_string(), values).hash(&mut hasher);
        hasher.finish()
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The names that an `ARG` instruction declares, with or without a default.
fn declared(instruction: &Instruction) -> impl Iterator<Item = &str> {
    let words = if instruction.keyword == "ARG" { words(&instruction.rest) } else { Vec::new() };
    let names = words.into_iter().map(|word| word.split_once('=').map_or(word, |(name, _)| name));
    names.filter(|name| is_variable(name))
}

#[cfg(test)]
mod tests {
    use super::super::syntax::Parsed;
    use super::*;

    #[test]
    fn all_declared_arguments_are_found() {
        let text = "ARG VERSION=22\nFROM node:${VERSION}\narg A B=\"x y\"\n  ARG \\\n  # between\n  C=1 \\\n  D\n\
            RUN echo ARG E\nENV F=1\nARG\nARG 1X -y\n";
        let parsed = Parsed::new(text);
        let found: Vec<_> = parsed.instructions.iter().flat_map(declared).collect();
        assert_eq!(found, ["VERSION", "A", "B", "C", "D"]);
    }

    #[test]
    fn only_harmless_names_reach_the_environment_of_buildah() {
        let one = |name: &str, value: &str| BuildArguments([(name.into(), value.into())].into());
        assert_eq!(one("LD_PRELOAD", "x").file(), "LD_PRELOAD=x\n");
        assert_eq!(one("LD_PRELOAD", "x").environment(), Ok(Vec::new()));
        assert_eq!(one("LD_PRELOAD", "x\ny").environment(), Err("LD_PRELOAD"));
        assert_eq!(one("GOOGLE_KEY", "x\ny").file(), "GOOGLE_KEY\n");
        assert_eq!(one("GOOGLE_KEY", "x\ny").environment().unwrap().len(), 1);
    }
}
