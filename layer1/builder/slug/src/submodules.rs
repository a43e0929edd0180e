//! The git submodules that a build job fetches.

use serde::{Deserialize, Serialize};

/// The variable of a build job that holds [`Submodules`] as JSON.
pub const SUBMODULES_VARIABLE: &str = "GIT_SUBMODULES";

/// The submodules of a pushed commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submodules {
    /// The protocols that git may use, as `GIT_ALLOW_PROTOCOL` lists them.
    pub protocols: String,
    /// The top-level submodules; git finds nested ones in them.
    pub modules: Vec<Submodule>,
}

/// A submodule at the commit that its parent records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submodule {
    /// Its directory in the repository.
    pub path: String,
    /// Where it is fetched from.
    pub url: String,
    /// The commit to check out.
    pub commit: String,
}

impl Submodule {
    /// The URL without credentials.
    pub fn redacted_url(&self) -> String {
        let Some((scheme, rest)) = self.url.split_once("://") else { return self.url.clone() };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        match authority.rsplit_once('@') {
            Some((user, host)) if user.contains(':') || scheme.starts_with("http") => {
                format!("{scheme}://{host}{path}")
            }
            Some(_) | None => self.url.clone(),
        }
    }
}
