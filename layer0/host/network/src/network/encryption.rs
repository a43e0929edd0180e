//! Changes the stored state of WireGuard, and keeps the kernel in agreement with it.

use std::collections::BTreeSet;
use std::fs::File;

use futures_util::future::join_all;
use host_api::{EncryptionMode, EncryptionSeed, EncryptionStatus, PeerList, PeerProbe, PeerStatus};

use super::{Network, NetworkError};
use crate::overlay::OverlayBackend;
use crate::sysctl::{self, Scope};
use crate::wireguard::routing::{self, Listing};
use crate::wireguard::{self, EncryptionError, State, Tunnel, device, probe};
use crate::{link, namespace};

/// Its lock is taken before that of the network's state.
#[derive(Debug, Default)]
pub(super) struct Encryption {
    state: State,
    /// The routes and peers that the kernel showed after the state was applied. None until it is.
    applied: Option<(Listing, String)>,
    /// The MTU that the routes of all jobs were given.
    job_mtu: Option<u32>,
    /// Why the state could not be applied at the last attempt.
    problem: Option<String>,
    is_supported: bool,
}

impl Encryption {
    pub(super) fn new(state: State) -> Self {
        Self { state, ..Self::default() }
    }
}

impl Network {
    pub async fn encryption(&self) -> EncryptionStatus {
        let mut this = self.encryption.lock().await;
        let unsupported = self.check_support(&mut this).await.err().map(|error| error.to_string());
        let state = &this.state;
        let ages = match &state.device {
            Some(name) => device::handshake_ages(name).await,
            None => Default::default(),
        };
        let peers = state.peers().into_iter().map(|peer| PeerStatus {
            handshake_age: ages.get(&peer.public_key).copied(),
            peer: peer.clone(),
        });
        let revoked = state.own.as_ref().filter(|own| state.list.revoked.contains(&own.public_key));
        let revoked =
            revoked.map(|_| "this host's key is revoked: add it again with `flynn-host join`");
        let problem = revoked.map(str::to_owned).or_else(|| this.problem.clone());
        EncryptionStatus {
            mode: state.mode,
            problem: problem.or_else(|| unsupported.clone().filter(|_| state.own.is_some())),
            unsupported,
            userspace: self.config.wireguard.userspace.is_some(),
            own: state.own.clone(),
            mtu: state.mtu(),
            peers: peers.collect(),
        }
    }

    /// The mode, and all hosts including this one.
    pub async fn peer_list(&self) -> (EncryptionMode, PeerList) {
        let this = self.encryption.lock().await;
        (this.state.mode, this.state.list.clone())
    }

    /// Sets the mode. A host that fails to leave `off` stays there.
    pub async fn set_encryption(&self, mode: EncryptionMode) -> Result<(), EncryptionError> {
        let mut this = self.encryption.lock().await;
        let off = this.state.turned_off();
        if mode == EncryptionMode::Off {
            return self.change(&mut this, off).await;
        }
        if this.state.mode != EncryptionMode::Off {
            let state = State { mode, ..this.state.clone() };
            return self.change(&mut this, state).await;
        }
        self.check_support(&mut this).await?;
        let (private_key, own) =
            self.config.wireguard.new_identity(self.config.external_ip).await?;
        let device = Some(self.device_name(&off).await?);
        let mut state = State { mode, private_key, own: Some(own.clone()), device, ..off };
        state.list.admit(own);
        let result = self.change(&mut this, state).await;
        if result.is_err() {
            let off = this.state.turned_off();
            self.change(&mut this, off).await?;
        }
        result
    }

    /// Merges a list into this host's, and returns the result.
    pub async fn merge_peers(&self, list: PeerList) -> Result<PeerList, EncryptionError> {
        let mut this = self.encryption.lock().await;
        if this.state.mode == EncryptionMode::Off {
            return Err(EncryptionError::Refused("encryption is off on this host".to_owned()));
        }
        list.check().map_err(EncryptionError::Refused)?;
        let mut state = this.state.clone();
        state.list.merge(list);
        state.list.check().map_err(EncryptionError::Refused)?;
        if state != this.state {
            self.change(&mut this, state).await?;
        }
        Ok(this.state.list.clone())
    }

    /// Stores the identity of a host that has joined a cluster. [`keep_encryption`](Self::keep_encryption) applies it.
    pub async fn import_seed(&self, seed: EncryptionSeed) -> Result<(), EncryptionError> {
        let mut this = self.encryption.lock().await;
        let EncryptionSeed { mode, private_key, peers: list } = seed;
        let mut state = this.state.turned_off();
        if mode != EncryptionMode::Off {
            let key = device::public_key(&private_key).await?;
            let own = list.peers.iter().find(|peer| peer.public_key == key).cloned();
            let missing =
                || EncryptionError::Refused("the peers do not include this host".to_owned());
            let (own, device) =
                (Some(own.ok_or_else(missing)?), Some(self.device_name(&state).await?));
            state = State { mode, private_key, own, list, device, ..state };
        }
        self.store_encryption(&mut this, state).await
    }

    /// Applies the stored state, and repairs what other programs have changed. To be called before jobs start, and
    /// then every few seconds.
    pub async fn keep_encryption(&self) {
        let mut this = self.encryption.lock().await;
        let Some(name) = this.state.device.clone() else { return };
        if this.applied.is_some()
            && this.applied == observe(&name).await.ok()
            && self.loosen_rp_filter(&mut this, &name).await.is_ok()
        {
            return;
        }
        let (was_applied, before) = (this.applied.is_some(), this.problem.clone());
        match self.apply_encryption(&mut this).await {
            Ok(()) if was_applied => tracing::warn!("restored WireGuard's device or routes"),
            Err(error) if this.problem != before => {
                tracing::error!(%error, "cannot set up WireGuard")
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// Probes the tunnel to all peers at once.
    pub async fn probe_peers(&self) -> Vec<PeerProbe> {
        let state = self.encryption.lock().await.state.clone();
        let Some(tunnel) = state.tunnel() else { return Vec::new() };
        let mut probes = Vec::new();
        for peer in state.peers() {
            probes.push(probe::probe(&tunnel, peer.address));
        }
        join_all(probes).await
    }

    /// Removes the device and its routes. The file stays, so that the host can start again.
    pub(super) async fn remove_encryption(&self) -> Result<(), NetworkError> {
        let state = self.encryption.lock().await.state.clone();
        let failed = |error| super::io_error("remove WireGuard")(std::io::Error::other(error));
        remove(&state).await.map_err(failed)
    }

    async fn check_support(&self, this: &mut Encryption) -> Result<(), EncryptionError> {
        let backend = self.state.lock().await.overlay.as_ref().map(|overlay| overlay.backend);
        if backend == Some(OverlayBackend::Routes) {
            let text = "the overlay's backend host-gw cannot be encrypted: change it to vxlan";
            return Err(EncryptionError::Refused(text.to_owned()));
        }
        if !this.is_supported {
            device::check_support(&self.config.wireguard).await?;
            wireguard::uplink(self.config.external_ip).await?;
            this.is_supported = true;
        }
        Ok(())
    }

    /// Never the name of another program's link, which would be deleted later.
    async fn device_name(&self, state: &State) -> Result<String, EncryptionError> {
        let name = self.config.wireguard.device.as_str();
        match &state.device {
            Some(own) => Ok(own.clone()),
            None if device::exists(name).await? => Err(EncryptionError::Refused(format!(
                "a link named {name} already exists: choose another name with --wireguard-device"
            ))),
            None => Ok(name.to_owned()),
        }
    }

    async fn change(&self, this: &mut Encryption, state: State) -> Result<(), EncryptionError> {
        self.store_encryption(this, state).await?;
        self.apply_encryption(this).await
    }

    async fn store_encryption(
        &self,
        this: &mut Encryption,
        state: State,
    ) -> Result<(), EncryptionError> {
        if state != this.state {
            state.save(&self.config.data_dir).await?;
            (this.state, this.applied) = (state, None);
        }
        Ok(())
    }

    async fn apply_encryption(&self, this: &mut Encryption) -> Result<(), EncryptionError> {
        this.applied = None;
        let result = Box::pin(self.try_to_apply(this)).await;
        this.problem = result.as_ref().err().map(ToString::to_string);
        result
    }

    async fn try_to_apply(&self, this: &mut Encryption) -> Result<(), EncryptionError> {
        let described = self.update_own_entry(this).await;
        let tunnel = this.state.tunnel();
        self.set_tunnel(this, tunnel.as_ref()).await?;
        let Some(tunnel) = tunnel else {
            remove(&this.state).await?;
            let state = State { device: None, rp_filter: None, ..this.state.clone() };
            return self.store_encryption(this, state).await;
        };
        let peers: BTreeSet<_> = this.state.peers().iter().map(|peer| peer.address).collect();
        let connected = async {
            device::ensure(&self.config.wireguard, &this.state, &tunnel).await?;
            self.loosen_rp_filter(this, &tunnel.device).await?;
            routing::route_to_device(&tunnel, &peers).await?;
            described
        };
        // Without a device, the peers must become unreachable.
        let connected = connected.await;
        routing::divert(&self.config, &tunnel, &peers).await?;
        connected?;
        this.applied = Some(observe(&tunnel.device).await?);
        Ok(())
    }

    /// The daemon's flags or the link's MTU may have changed since the entry was written.
    async fn update_own_entry(&self, this: &mut Encryption) -> Result<(), EncryptionError> {
        let Some(old) = this.state.own.clone() else { return Ok(()) };
        let (address, key) = (self.config.external_ip, old.public_key.clone());
        let mut own = self.config.wireguard.describe(address, key, old.version).await?;
        if own == old {
            return Ok(());
        }
        own.version = own.version.saturating_add(1);
        let mut state = State { own: Some(own.clone()), ..this.state.clone() };
        state.list.merge(PeerList { peers: vec![own], ..PeerList::default() });
        self.store_encryption(this, state).await
    }

    /// Updates the firewall and the routes of running jobs. Their interfaces keep their MTU, so they still receive
    /// the larger packets of hosts that have not switched.
    async fn set_tunnel(
        &self,
        this: &mut Encryption,
        tunnel: Option<&Tunnel>,
    ) -> Result<(), NetworkError> {
        let state = self.state.lock().await;
        let before = std::mem::replace(&mut *self.tunnel.lock(), tunnel.cloned());
        if before.as_ref() != tunnel || self.is_outdated() {
            self.save_and_apply(&state, None).await?;
        }
        let mtu = self.job_mtu(state.mtu);
        if let Some(subnet) = state.subnet.filter(|_| mtu != this.job_mtu) {
            for job in state.addresses.leases().keys() {
                let set = move || async move {
                    link::with_netlink(async |handle| {
                        link::set_default_route(&handle, subnet, mtu).await
                    })
                    .await
                };
                let result = async {
                    let netns = File::open(self.pin(job))?;
                    namespace::run_inside(netns.into(), set).await?.map_err(std::io::Error::other)
                };
                if let Err(error) = result.await {
                    tracing::warn!(%job, %error, "cannot set the MTU of a job's route");
                }
            }
        }
        this.job_mtu = mtu;
        Ok(())
    }

    /// The MTU of a job's default route, if it is less than that of its interface.
    pub(super) fn job_mtu(&self, interface: u32) -> Option<u32> {
        self.tunnel.lock().as_ref().map(Tunnel::job_mtu).filter(|mtu| *mtu < interface)
    }

    async fn loosen_rp_filter(
        &self,
        this: &mut Encryption,
        device: &str,
    ) -> Result<(), EncryptionError> {
        let is_repair = this.applied.is_some();
        let loosen = |link: &str| {
            if is_repair {
                self.repairs.keep(Scope::Encrypted, link);
                return Ok(());
            }
            sysctl::set(Scope::Encrypted, link)
        };
        if routing::strict_rp_filter(device).is_some() {
            loosen(device)?;
        }
        let (uplink, _) = wireguard::uplink(self.config.external_ip).await?;
        if let Some(before) = routing::strict_rp_filter(&uplink) {
            let state = State { rp_filter: Some((uplink.clone(), before)), ..this.state.clone() };
            self.store_encryption(this, state).await?;
            loosen(&uplink)?;
        }
        Ok(())
    }
}

async fn observe(device: &str) -> std::io::Result<(Listing, String)> {
    Ok((Listing::read().await?, device::show(device, "allowed-ips").await))
}

async fn remove(state: &State) -> Result<(), EncryptionError> {
    let Some(name) = &state.device else { return Ok(()) };
    routing::remove().await?;
    device::remove(name).await?;
    if let Some((link, value)) = &state.rp_filter {
        routing::set_rp_filter(link, value)?;
    }
    Ok(())
}
