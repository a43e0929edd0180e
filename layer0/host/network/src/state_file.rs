//! The state that must outlive the daemon: leases, addresses in quarantine, the subnet, and the
//! original value of `ip_forward`.
//!
//! One small JSON file, replaced atomically and synced before the kernel is changed, so that a
//! crash never leaves an unknown namespace or rule.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kit_atomic_file::unless_missing;
use netplan::Block;
use serde::{Deserialize, Serialize};

use crate::addresses::Addresses;
use crate::overlay::Overlay;
use crate::ruleset::FloatingPorts;
use crate::subnet::Subnet;

const FILE: &str = "network.json";

/// The contents of `network.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NetworkState {
    /// Id of the boot in which this was written.
    pub(crate) boot: String,
    /// Whether `ip_forward` was on before this host changed it; absent while it did not.
    pub(crate) forwarding_was_on: Option<bool>,
    /// The values of that time that the kernel overwrites when `ip_forward` changes, by path below `/proc/sys`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lost_by_forwarding: BTreeMap<String, String>,
    pub(crate) subnet: Option<Subnet>,
    pub(crate) mtu: u32,
    pub(crate) known_hosts: Vec<Ipv4Addr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) overlay: Option<Overlay>,
    /// The job network of the cluster that this host joins. It applies only while `overlay` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) joined_network: Option<Block>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) floating_ip: Option<FloatingPorts>,
    pub(crate) addresses: Addresses,
}

#[derive(Clone, Debug)]
pub(crate) struct StateFile {
    dir: PathBuf,
}

impl StateFile {
    /// Creates the directory, which only its owner may read.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        Ok(Self { dir: dir.to_owned() })
    }

    /// Reads the state; the default if there is no file. An invalid file is an error, because
    /// replacing it would lose namespaces and the original value of `ip_forward`.
    pub(crate) fn load(&self) -> io::Result<NetworkState> {
        match fs::read(self.dir.join(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(NetworkState::default()),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn save(&self, state: &NetworkState) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(state)?;
        kit_atomic_file::replace(&self.dir.join(FILE), &text, 0o600)
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.dir.join(FILE)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn saved_state_is_loaded_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateFile::open(&dir.path().join("network")).unwrap();
        assert_eq!(store.load().unwrap(), NetworkState::default());
        let subnet = "10.1.2.1/24".parse().unwrap();
        let state = NetworkState { subnet: Some(subnet), mtu: 1450, ..NetworkState::default() };
        store.save(&state).unwrap();
        assert_eq!(store.load().unwrap(), state);
        let mode =
            fs::metadata(dir.path().join("network").join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        store.remove().unwrap();
        store.remove().unwrap();
    }

    #[test]
    fn a_damaged_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateFile::open(dir.path()).unwrap();
        fs::write(dir.path().join(FILE), b"{").unwrap();
        assert!(store.load().is_err());
    }
}
