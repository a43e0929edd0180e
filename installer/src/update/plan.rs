//! Decides which release an update installs. An unfinished update comes first, and a download never downgrades.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use kit_atomic_file::unless_missing;
use operator::hinted;

use super::dpkg::is_older;

/// The value of `--version` that selects the newest release.
pub(super) const LATEST: &str = "latest";

/// The versions of a cluster's hosts.
#[derive(Debug)]
pub(super) struct Versions {
    /// The highest version that a host runs.
    pub(super) highest: String,
    /// Whether some host runs a lower one.
    pub(super) differ: bool,
}

impl Versions {
    pub(super) fn new(own: String, others: Vec<String>) -> anyhow::Result<Self> {
        let mut versions = Self { differ: others.iter().any(|it| *it != own), highest: own };
        for version in others {
            if is_older(&versions.highest, &version)? {
                versions.highest = version;
            }
        }
        Ok(versions)
    }

    /// The version that an unfinished update has yet to install on some host.
    pub(super) fn unfinished(&self, pending: Option<String>) -> anyhow::Result<Option<String>> {
        Ok(match pending {
            Some(pending) if !is_older(&pending, &self.highest)? => Some(pending),
            _ => self.differ.then(|| self.highest.clone()),
        })
    }

    pub(super) fn refuse_downgrade(&self, version: &str) -> anyhow::Result<()> {
        if is_older(version, &self.highest)? {
            let message = format!("refusing to downgrade from {} to {version}", self.highest);
            let hint =
                "an older version may not open the data of a newer one; restore a backup instead";
            return Err(hinted(message, hint));
        }
        Ok(())
    }
}

/// A file with the version of a downloaded release, which exists until its packages are on all hosts. The
/// hosts' versions do not show that a package of layers is missing, or that dpkg was interrupted.
#[derive(Debug)]
pub(super) struct Pending(PathBuf);

impl Pending {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("update.pending"))
    }

    pub(super) fn read(&self) -> Option<String> {
        let version = fs::read_to_string(&self.0).ok()?;
        parse_version(version.trim()).ok()
    }

    pub(super) fn write(&self, version: &str) -> anyhow::Result<()> {
        kit_atomic_file::replace(&self.0, format!("{version}\n").as_bytes(), 0o644)
            .with_context(|| format!("cannot write {}", self.0.display()))
    }

    /// Awaits `installation`. If this process is killed meanwhile, the next update completes `version` on all hosts.
    pub(super) async fn during(
        &self,
        version: &str,
        installation: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        if self.read().is_some() {
            return installation.await;
        }
        self.write(version)?;
        installation.await.and(self.remove())
    }

    pub(super) fn remove(&self) -> anyhow::Result<()> {
        unless_missing(fs::remove_file(&self.0))
            .with_context(|| format!("cannot remove {}", self.0.display()))
    }
}

/// Parses the value of `--version`.
pub(super) fn parse_version(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || ".+~-".contains(c));
    if is_valid || text == LATEST {
        return Ok(text.to_owned());
    }
    Err(format!("expected a version such as 0.4.0, or {LATEST}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(own: &str, others: &[&str]) -> Versions {
        Versions::new(own.to_owned(), others.iter().map(|it| (*it).to_owned()).collect()).unwrap()
    }

    #[test]
    fn unfinished_update_keeps_its_version() {
        for (own, others, pending, expected) in [
            ("0.4.0", &[][..], None, None),
            ("0.4.0", &["0.4.0", "0.4.0"], None, None),
            ("0.10.0", &["0.9.0", "0.10.0"], None, Some("0.10.0")),
            ("0.1.0+20261228.65511c8a", &["0.4.0", "0.3.0"], None, Some("0.4.0")),
            ("0.4.0", &["0.4.0"], Some("0.4.0"), Some("0.4.0")),
            ("0.4.0", &[], Some("0.5.0"), Some("0.5.0")),
            // Another host has updated the cluster since.
            ("0.6.0", &["0.6.0"], Some("0.5.0"), None),
            ("0.5.0", &["0.6.0"], Some("0.5.0"), Some("0.6.0")),
        ] {
            let found = versions(own, others).unfinished(pending.map(str::to_owned)).unwrap();
            assert_eq!(found.as_deref(), expected, "{own} {others:?} {pending:?}");
        }
    }

    #[test]
    fn no_host_is_downgraded() {
        let versions = versions("0.4.0", &["0.5.0+20270101.abc"]);
        let refused = versions.refuse_downgrade("0.5.0").unwrap_err().to_string();
        assert_eq!(refused, "refusing to downgrade from 0.5.0+20270101.abc to 0.5.0");
        versions.refuse_downgrade("0.5.0+20270101.abc").unwrap();
        versions.refuse_downgrade("0.10.0").unwrap();
    }

    #[test]
    fn pending_version_lasts_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let pending = Pending::new(dir.path());
        pending.write("0.5.0").unwrap();
        assert_eq!(Pending::new(dir.path()).read().as_deref(), Some("0.5.0"));
        pending.remove().unwrap();
        pending.remove().unwrap();
        assert_eq!(pending.read(), None);
    }

    #[test]
    fn invalid_versions_are_rejected() {
        for text in ["", "v0.4.0", "../1", "1 2", "1/2", "-1"] {
            assert!(parse_version(text).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn an_installation_is_pending_until_it_returns_and_keeps_an_earlier_mark() {
        let dir = tempfile::tempdir().unwrap();
        let pending = Pending::new(dir.path());
        let expect = async |version: &str| {
            assert_eq!(pending.read().as_deref(), Some(version));
            Ok(())
        };
        pending.during("0.6.0", expect("0.6.0")).await.unwrap();
        assert_eq!(pending.read(), None);
        pending.write("0.7.0").unwrap();
        pending.during("0.6.0", expect("0.7.0")).await.unwrap();
        expect("0.7.0").await.unwrap();
    }
}
