//! Installation settings, saved in `up.conf` as `name=value` lines so that later runs need no flags.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::net::{AddrParseError, Ipv4Addr};
use std::path::Path;

use anyhow::Context as _;

const FILE: &str = "up.conf";
const PEER_IPS: &str = "peer-ips";
const BACKUP: &str = "backup";
const BACKUP_NAME: &str = "backup-name";
const HOLD: &str = "hold";

/// The installation settings, with defaults applied.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) domain: Choice,
    pub(super) http_port: Choice,
    pub(super) https_port: Choice,
    pub(super) external_ip: Choice,
    /// The job network, if the operator chose one.
    pub(super) network: Choice,
    /// Contact email for the certificate authority.
    pub(super) email: Choice,
    /// Whether there is no platform yet.
    pub(super) is_new: bool,
    /// Settings that only `script/up`, a restore or a cluster of several hosts has.
    others: BTreeMap<String, String>,
}

/// A value that flags, prompts and the file can override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Choice(String);

impl Choice {
    /// Overrides the value if one is given.
    pub(super) fn replace_with(&mut self, value: Option<String>) {
        if let Some(value) = value {
            self.0 = value;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Settings {
    /// Loads the settings from a data directory, or returns the defaults.
    pub(super) fn load(data_dir: &Path) -> anyhow::Result<Self> {
        let path = data_dir.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        Ok(Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        let lines = text.lines().filter_map(|line| line.split_once('='));
        let mut others: BTreeMap<_, _> =
            lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let is_new = !others.contains_key("domain");
        let mut take = |name: &str, default: &str| {
            let kept = others.remove(name).filter(|value| !value.is_empty());
            Choice(kept.unwrap_or_else(|| default.to_owned()))
        };
        Self {
            domain: take("domain", "flynn.localhost"),
            http_port: take("http-port", "80"),
            https_port: take("https-port", "443"),
            external_ip: take("external-ip", ""),
            network: take("network", ""),
            email: take("email", ""),
            is_new,
            others,
        }
    }

    /// The cluster's initial hosts; empty if it began with one.
    pub(super) fn peer_ips(&self) -> Result<Vec<Ipv4Addr>, AddrParseError> {
        self.others
            .get(PEER_IPS)
            .into_iter()
            .flat_map(|list| list.split(','))
            .map(str::parse)
            .collect()
    }

    pub(super) fn set_peer_ips(&mut self, ips: &[Ipv4Addr]) {
        let ips: Vec<_> = ips.iter().map(ToString::to_string).collect();
        self.others.insert(PEER_IPS.to_owned(), ips.join(","));
    }

    /// The checksum and the name of the backup that this host is restored from.
    pub(super) fn backup(&self) -> Option<(&str, &str)> {
        Some((self.others.get(BACKUP)?, self.others.get(BACKUP_NAME)?))
    }

    pub(super) fn set_backup(&mut self, checksum: &str, name: &str) {
        self.others.insert(BACKUP.to_owned(), checksum.to_owned());
        self.others.insert(BACKUP_NAME.to_owned(), name.replace(char::is_control, " "));
    }

    /// Whether the restore began with `--hold`. It may have been released since.
    pub(super) fn is_held(&self) -> bool {
        self.others.contains_key(HOLD)
    }

    pub(super) fn set_hold(&mut self) {
        self.others.insert(HOLD.to_owned(), "yes".to_owned());
    }

    /// Saves the settings for later runs.
    pub(super) fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(data_dir).context("cannot create the data directory")?;
        kit_atomic_file::replace(&data_dir.join(FILE), self.text().as_bytes(), 0o600)
            .context("cannot save the settings")
    }

    fn text(&self) -> String {
        let own = [
            ("domain", &self.domain.0),
            ("http-port", &self.http_port.0),
            ("https-port", &self.https_port.0),
            ("external-ip", &self.external_ip.0),
            ("network", &self.network.0),
            ("email", &self.email.0),
        ];
        let others = self.others.iter().map(|(name, value)| (name.as_str(), value));
        own.into_iter().chain(others).map(|(name, value)| format!("{name}={value}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_settings_are_preserved() {
        let mut settings = Settings::parse("domain=a.example\nhttp-port=\nno-demo=yes\n");
        assert!(!settings.is_new);
        assert_eq!(settings.http_port.to_string(), "80");
        settings.https_port.replace_with(Some("8443".to_owned()));
        settings.domain.replace_with(None);
        let text = settings.text();
        assert_eq!(
            text,
            "domain=a.example\nhttp-port=80\nhttps-port=8443\nexternal-ip=\nnetwork=\nemail=\nno-demo=yes\n"
        );
        assert_eq!(Settings::parse(&text).text(), text);
        assert!(Settings::parse("").is_new);
    }
}
