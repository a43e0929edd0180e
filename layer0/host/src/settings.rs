//! The host's settings, which are changed over HTTP: network, discoverd, tags, members. They are
//! stored, and other parts of the daemon watch them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use host_api::{Credential, DiscoverdConfig, FloatingIpSetting, NetworkConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use crate::store::{SETTINGS, Store, StoreError};

const KEY: &str = "host";

/// The settings as they are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostSettings {
    pub(crate) network: Option<NetworkConfig>,
    pub(crate) discoverd: Option<DiscoverdConfig>,
    /// Tags as posted last; the status shows them.
    pub(crate) tags: Option<BTreeMap<String, String>>,
    /// All tags ever posted, merged; published in discoverd.
    pub(crate) published_tags: Option<BTreeMap<String, String>>,
    /// Other hosts that were admitted or found in discoverd; see [`crate::members`].
    pub(crate) members: BTreeSet<Ipv4Addr>,
    /// Hosts that were removed, even if the configuration still names them.
    pub(crate) forgotten: BTreeSet<Ipv4Addr>,
    /// The host is draining: schedulers place no jobs here.
    pub(crate) draining: bool,
    /// What callers from other machines prove themselves with; see [`crate::credential`].
    pub(crate) credential: Option<Credential>,
    /// See [`crate::floating_ip`].
    pub(crate) floating_ip: FloatingIpSetting,
}

#[derive(Debug)]
pub(crate) struct Settings {
    store: Store,
    current: watch::Sender<HostSettings>,
    /// Held during a change, so that the last change is the one that stays on disk.
    write_lock: Mutex<()>,
}

impl Settings {
    pub(crate) fn open(store: Store) -> Result<Self, StoreError> {
        let settings = store.get(SETTINGS, KEY)?.unwrap_or_default();
        Ok(Self { store, current: watch::Sender::new(settings), write_lock: Mutex::new(()) })
    }

    pub(crate) fn now(&self) -> HostSettings {
        self.current.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<HostSettings> {
        self.current.subscribe()
    }

    pub(crate) async fn change(
        &self,
        change: impl FnOnce(&mut HostSettings) + Send,
    ) -> Result<(), StoreError> {
        let _turn = self.write_lock.lock().await;
        let mut settings = self.now();
        change(&mut settings);
        self.store.put(SETTINGS, KEY, &settings).await?;
        self.current.send_replace(settings);
        Ok(())
    }
}
