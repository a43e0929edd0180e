//! The keys that `flynn install` exchanges over SSH, with which the daemons encrypt from their first packet.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::{Context as _, bail};
use host_api::{EncryptionMode, EncryptionSeed, MIN_WIREGUARD_MTU, Peer, PeerList, WIREGUARD_PORT};

use crate::data_dir::STATE_FILE;

/// In the data directory: the private key that cli/src/commands/install/host.sh has generated.
const KEY_FILE: &str = "wireguard-install.key";

/// Parses `ADDRESS:ENDPOINT:KEY`. Each host later replaces its entry with one that has its real MTU.
pub(super) fn parse_peer(text: &str) -> anyhow::Result<Peer> {
    let [address, endpoint, key] = text.split(':').collect::<Vec<_>>()[..] else {
        bail!("expected ADDRESS:ENDPOINT:KEY");
    };
    Ok(Peer {
        address: address.parse()?,
        public_key: key.parse()?,
        endpoint: SocketAddrV4::new(endpoint.parse()?, WIREGUARD_PORT),
        mtu: MIN_WIREGUARD_MTU,
        version: 0,
    })
}

/// Leaves the keys for a daemon that has never run, and returns the arguments that it needs.
pub(super) fn seed(peers: &[Peer], own: Ipv4Addr, data_dir: &Path) -> anyhow::Result<Vec<String>> {
    let path = data_dir.join(KEY_FILE);
    let peers = PeerList { peers: peers.to_vec(), ..PeerList::default() };
    let endpoint = *peers.get(own).context("--wireguard-peers lacks this host")?.endpoint.ip();
    let seed = data_dir.join(EncryptionSeed::FILE);
    if !seed.exists() && !data_dir.join(STATE_FILE).exists() {
        let key =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let private_key = key.trim().to_owned();
        let keys = EncryptionSeed { mode: EncryptionMode::Required, private_key, peers };
        kit_atomic_file::replace(&seed, &serde_json::to_vec(&keys)?, 0o600)
            .with_context(|| format!("cannot write {}", seed.display()))?;
    }
    kit_atomic_file::unless_missing(fs::remove_file(&path))
        .with_context(|| format!("cannot remove {}", path.display()))?;
    let args = ["--wireguard-endpoint".to_owned(), endpoint.to_string()];
    Ok(if endpoint == own { Vec::new() } else { args.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_moves_to_the_seed_once() {
        let (dir, key) = (tempfile::tempdir().unwrap(), format!("{}A=", "a".repeat(42)));
        assert!(parse_peer(&format!("10.0.0.1:{key}")).is_err());
        let peers = [parse_peer(&format!("10.0.0.1:203.0.113.1:{key}")).unwrap()];
        let run = || seed(&peers, peers[0].address, dir.path());
        assert!(run().unwrap_err().to_string().starts_with("cannot read"));

        fs::write(dir.path().join(KEY_FILE), "private\n").unwrap();
        let path = dir.path().join(EncryptionSeed::FILE);
        for _ in 0..2 {
            assert_eq!(run().unwrap(), ["--wireguard-endpoint", "203.0.113.1"]);
            let keys: EncryptionSeed = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            assert_eq!((keys.mode, &*keys.private_key), (EncryptionMode::Required, "private"));
            assert!(!dir.path().join(KEY_FILE).exists());
        }

        // The daemon has imported it.
        fs::rename(&path, dir.path().join(STATE_FILE)).unwrap();
        run().unwrap();
        assert!(!path.exists());
    }
}
