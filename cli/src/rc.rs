//! The clusters configured in `~/.flynnrc`.

mod file;

use std::path::PathBuf;

pub(crate) use file::replace as replace_file;

/// What tokens and sessions begin with, unlike cluster keys.
pub(crate) const TOKEN_PREFIX: &str = "flynn_";

/// Why the file could not be used or changed.
#[derive(Debug, thiserror::Error)]
pub enum RcError {
    #[error("cannot locate the config file: neither FLYNNRC nor HOME is set")]
    NoPath,
    #[error("could not read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("could not write {}", path.display())]
    Write { path: PathBuf, source: std::io::Error },
    #[error("could not parse {}: {message}", path.display())]
    Syntax { path: PathBuf, message: String },
    #[error("no clusters configured")]
    Empty,
    #[error("unknown cluster {0:?}")]
    Unknown(String),
    #[error("Cluster {0:?} already exists in ~/.flynnrc")]
    NameTaken(String),
    #[error("A cluster with the URL {0:?} already exists in ~/.flynnrc")]
    UrlTaken(String),
    #[error("The cluster name and/or URLs conflict with multiple existing clusters.")]
    ManyConflicts,
    #[error("Cluster {0:?} does not exist and cannot be set as default.")]
    NoSuchDefault(String),
}

/// One block of the file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The name for `-c`.
    pub name: String,
    /// The cluster key, a token or a session. Empty after a logout.
    pub key: String,
    /// Base64 SHA-256 of the server's certificate. If empty, the system's roots are trusted.
    pub tls_pin: String,
    pub controller_url: String,
    /// Prefix of the git remotes; empty when git was not set up.
    pub git_url: String,
    /// Where images are pushed to.
    pub image_url: String,
    /// Unused, but kept in the file.
    pub docker_push_url: String,
    /// The OAuth issuer of clusters with accounts; kept, not used.
    pub oauth_url: String,
}

impl std::fmt::Debug for Cluster {
    /// The key stays out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("name", &self.name)
            .field("controller_url", &self.controller_url)
            .finish_non_exhaustive()
    }
}

impl Cluster {
    /// The URLs of the cluster with this domain or controller URL.
    pub(crate) fn at(domain: &str) -> Self {
        let host = domain.strip_prefix("https://").or(domain.strip_prefix("http://"));
        let domain = host.map_or(domain, |host| {
            host.strip_prefix("controller.").or(host.strip_prefix("dashboard.")).unwrap_or(host)
        });
        let domain = domain.trim_end_matches('/');
        Self {
            controller_url: format!("https://controller.{domain}"),
            git_url: format!("https://git.{domain}"),
            image_url: format!("https://images.{domain}"),
            ..Self::default()
        }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.key.starts_with(TOKEN_PREFIX)
    }

    pub(crate) fn has_cluster_key(&self) -> bool {
        !self.key.is_empty() && !self.has_token()
    }

    /// The host of the git remotes.
    pub fn git_host(&self) -> Option<&str> {
        let rest = self.git_url.split_once("://")?.1;
        rest.split('/').next().filter(|host| !host.is_empty())
    }

    /// The app a git remote's URL names, when it is one of this cluster.
    pub fn app_of_remote<'a>(&self, url: &'a str) -> Option<&'a str> {
        if self.git_url.is_empty() {
            return None;
        }
        let name = url.strip_prefix(self.git_url.as_str())?.strip_prefix('/')?;
        name.strip_suffix(".git").filter(|name| !name.is_empty())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rc {
    /// The cluster used when none is named; may be empty.
    pub default: String,
    /// In the order of the file.
    pub clusters: Vec<Cluster>,
}

impl Rc {
    pub(crate) fn find(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.name == name)
    }

    /// The named cluster, else the default, else the first.
    pub fn choose(&self, name: Option<&str>) -> Result<&Cluster, RcError> {
        if self.clusters.is_empty() {
            return Err(RcError::Empty);
        }
        let name = name.or(Some(self.default.as_str()).filter(|name| !name.is_empty()));
        match name {
            Some(name) => self.find(name).ok_or_else(|| RcError::Unknown(name.to_owned())),
            None => self.clusters.first().ok_or(RcError::Empty),
        }
    }

    /// Appends a cluster. With `force` it replaces the one block it conflicts with.
    pub fn add(&mut self, new: Cluster, force: bool) -> Result<(), RcError> {
        let conflicts: Vec<(usize, RcError)> = self
            .clusters
            .iter()
            .enumerate()
            .filter_map(|(at, old)| conflict(old, &new).map(|why| (at, why)))
            .collect();
        if conflicts.len() > 1 {
            return Err(RcError::ManyConflicts);
        }
        match conflicts.into_iter().next() {
            Some((_, why)) if !force => return Err(why),
            Some((at, _)) => {
                self.clusters.remove(at);
            }
            None => {}
        }
        self.clusters.push(new);
        Ok(())
    }

    /// Removes a cluster. If it was the default, the first remaining one becomes the default.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Cluster> {
        let at = self.clusters.iter().position(|cluster| cluster.name == name)?;
        let removed = self.clusters.remove(at);
        if self.default == name {
            self.default =
                self.clusters.first().map(|first| first.name.clone()).unwrap_or_default();
        }
        Some(removed)
    }

    pub(crate) fn set_default(&mut self, name: &str) -> Result<(), RcError> {
        if self.find(name).is_none() {
            return Err(RcError::NoSuchDefault(name.to_owned()));
        }
        name.clone_into(&mut self.default);
        Ok(())
    }
}

/// The first conflict between two clusters.
fn conflict(old: &Cluster, new: &Cluster) -> Option<RcError> {
    let same = |old: &str, new: &str| !new.is_empty() && old == new;
    if old.name == new.name {
        Some(RcError::NameTaken(new.name.clone()))
    } else if same(&old.git_url, &new.git_url) {
        Some(RcError::UrlTaken(new.git_url.clone()))
    } else if same(&old.controller_url, &new.controller_url) {
        Some(RcError::UrlTaken(new.controller_url.clone()))
    } else if same(&old.docker_push_url, &new.docker_push_url) {
        Some(RcError::UrlTaken(new.docker_push_url.clone()))
    } else {
        None
    }
}
