//! Expands a `template.toml` into the variables, files and domains of a compose project.

mod built_in;
mod document;
mod helpers;
mod resolver;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use built_in::{BUILT_IN, BuiltIn};

use document::Document;
use resolver::Resolver;

pub const TEMPLATE_FILE: &str = "template.toml";
pub const COMPOSE_FILE: &str = "docker-compose.yml";

/// The override that replaces the template's first domain, whatever its variable is called.
pub const DOMAIN_OVERRIDE: &str = "domain";

/// The variable with the password of a template's new routes, for an app whose first visitor becomes its administrator.
pub const ROUTE_PASSWORD: &str = "route_password";
/// The user that has that password.
pub const ROUTE_USER: &str = "admin";

/// The limit for a template's text, and for all that it expands to.
pub const MAX_BYTES: usize = 2 << 20;

/// Everything besides the template that determines an expansion.
pub struct Inputs<'a> {
    /// Secret random bytes, from which all generated values are derived.
    pub seed: &'a [u8],
    /// When the seed was drawn, in Unix seconds.
    pub created_at: i64,
    /// The default domain of a service's app.
    pub default_domain: &'a dyn Fn(&str) -> String,
    /// The user's values for names in `[variables]` or `config.env`. They are used literally.
    pub overrides: &'a BTreeMap<String, String>,
}

impl fmt::Debug for Inputs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inputs").finish_non_exhaustive()
    }
}

/// An expanded template. Its variables and files are secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Expansion {
    /// The values of `[variables]`, which include the generated login.
    pub variables: BTreeMap<String, String>,
    /// The values of `config.env`.
    pub env: BTreeMap<String, String>,
    /// The files to add to the project: `.env`, and `../files/PATH` for each mount.
    pub files: BTreeMap<String, String>,
    pub domains: Vec<Domain>,
    /// Keys that have no effect, and references to undefined names.
    pub notes: Vec<String>,
}

impl fmt::Debug for Expansion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expansion").field("domains", &self.domains).finish_non_exhaustive()
    }
}

/// An HTTP route that the template requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    pub service: String,
    pub port: u16,
    pub host: String,
    /// `None` stands for the whole domain.
    pub path: Option<String>,
    pub strip_path: bool,
}

/// Why a template cannot be expanded. No message contains a generated value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid TOML in line {line}: {message}")]
    Syntax { line: usize, message: String },
    #[error("invalid {key}: expected {expected}")]
    Invalid { key: String, expected: &'static str },
    #[error("the template has no variable {name:?}; it has: {known}")]
    UnknownOverride { name: String, known: String },
    #[error("{0} refers to itself through other variables")]
    Cycle(String),
    #[error("variables refer to each other more than {} levels deep", resolver::MAX_DEPTH)]
    TooDeep,
    #[error("the template or its expansion exceeds the limit of {} MiB", MAX_BYTES >> 20)]
    TooLarge,
}

impl Error {
    fn invalid(key: impl Into<String>, expected: &'static str) -> Self {
        Self::Invalid { key: key.into(), expected }
    }
}

/// Expands the text of a `template.toml`.
pub fn expand(text: &str, inputs: &Inputs<'_>) -> Result<Expansion, Error> {
    let document = Document::parse(text)?;
    let mut resolver = Resolver::new(&document, inputs)?;
    let mut expansion = Expansion::default();
    for name in document.variables.keys() {
        expansion.variables.insert(name.clone(), resolver.variable(name)?);
    }
    for name in document.env.keys() {
        expansion.env.insert(name.clone(), resolver.env(name)?);
    }
    expansion.files.insert(".env".to_owned(), env_file(&expansion.env));
    for mount in &document.mounts {
        let path = resolver.file(&mount.path, &mount.path)?;
        let content = resolver.file(&mount.path, &mount.content)?;
        let invalid = || {
            let key = format!("filePath {:?}", mount.path);
            Error::invalid(key, "the path of a file, without \"..\"")
        };
        expansion.files.insert(mount_path(&path).ok_or_else(invalid)?, content);
    }
    for (index, domain) in document.domains.iter().enumerate() {
        expansion.domains.push(Domain { host: resolver.host(index)?, ..domain.clone() });
    }
    expansion.notes = document.notes.iter().cloned().chain(resolver.into_notes()).collect();
    Ok(expansion)
}

/// The names that [`Inputs::overrides`] may have.
pub fn override_names(text: &str) -> Result<BTreeSet<String>, Error> {
    let Document { variables, env, domains, .. } = Document::parse(text)?;
    let domain = domains.first().map(|_| DOMAIN_OVERRIDE.to_owned());
    Ok(variables.into_keys().chain(env.into_keys()).chain(domain).collect())
}

/// The names in `[variables]` with their literal values. `None` stands for a value that is generated or derived.
pub fn defaults(text: &str) -> Result<BTreeMap<String, Option<String>>, Error> {
    let variables = Document::parse(text)?.variables.into_iter();
    Ok(variables.map(|(name, value)| (name, Some(value).filter(|it| !it.contains('$')))).collect())
}

/// Quotes every value, so that compose reads it back literally.
fn env_file(env: &BTreeMap<String, String>) -> String {
    let quote = |value: &str| {
        let escapes = [("\\", "\\\\"), ("\"", "\\\""), ("$", "$$"), ("\n", "\\n"), ("\r", "\\r")];
        escapes.iter().fold(value.to_owned(), |value, (from, to)| value.replace(from, to))
    };
    env.iter().map(|(name, value)| format!("{name}=\"{}\"\n", quote(value))).collect()
}

/// Where compose files expect a mount. A leading slash is relative to the same directory.
fn mount_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    (!parts.is_empty() && !parts.contains(&"..")).then(|| format!("../files/{}", parts.join("/")))
}
