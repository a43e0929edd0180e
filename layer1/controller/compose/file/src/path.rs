//! Paths of a project's files, which use `/` on every platform.

use std::fmt;

/// A cleaned path: `.`, `conf/app.ini`, `../files/x`, or a host path such as `/etc`, `~/x`, `C:\x`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectPath(String);

impl Default for ProjectPath {
    fn default() -> Self {
        Self(".".into())
    }
}

impl ProjectPath {
    pub fn new(path: &str) -> Self {
        Self(clean(path))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the path is absolute or in a home directory. Such paths are never read.
    pub fn is_host_path(&self) -> bool {
        is_host_path(&self.0)
    }

    /// Whether the path is the project directory or below it.
    pub fn is_inside(&self) -> bool {
        !self.is_host_path() && self.0.split(['/', '\\']).all(|part| part != "..")
    }

    /// Resolves `path` against this directory.
    pub fn join(&self, path: &str) -> Self {
        if is_host_path(path) { Self::new(path) } else { Self::new(&format!("{}/{path}", self.0)) }
    }

    pub fn parent(&self) -> Self {
        self.join("..")
    }
}

impl fmt::Display for ProjectPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_host_path(path: &str) -> bool {
    path.starts_with(['/', '~', '\\'])
        || matches!(path.as_bytes(), [drive, b':', ..] if drive.is_ascii_alphabetic())
}

/// Removes `.`, repeated slashes and, where possible, `..`.
pub(crate) fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        match (part, parts.as_slice()) {
            ("..", []) if is_absolute => {}
            ("..", [_]) if !is_absolute && is_host_path(path) => parts.push(part),
            ("..", [.., last]) if *last != ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    match (is_absolute, parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".into(),
        (false, joined) => joined,
    }
}
