//! The WireGuard device. The program `wg` configures the kernel's and wireguard-go's alike.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use host_api::{Peer, PublicKey};
use tokio::process::Command;

use super::{EncryptionError, MARK, State, Tunnel, WireGuardConfig};
use crate::link;
use crate::program::run;
use crate::sysctl::{self, Scope};

/// Seconds between packets that keep the mappings of NAT and firewalls open.
const KEEPALIVE: u32 = 25;
/// Nothing uses this address. On a device without one, even a loose `rp_filter` acts like a strict one, and drops
/// what a peer sends before this host routes its responses into the tunnel.
const PLACEHOLDER_ADDRESS: &str = "127.11.15.1/32";
const TRIAL_DEVICE: &str = "flynnwgtrial";

/// Fails unless this machine can have a device.
pub(crate) async fn check_support(config: &WireGuardConfig) -> Result<(), EncryptionError> {
    for (program, flag, package) in
        [("wg", "--version", "wireguard-tools"), ("ip", "-V", "iproute2")]
    {
        if let Err(error) = run(Command::new(program).arg(flag), "").await {
            let text = format!("cannot run {error}: install the package {package}");
            return Err(EncryptionError::Refused(text));
        }
    }
    if let Some(program) = &config.userspace {
        let text = format!("{} does not exist: correct --wireguard-go", program.display());
        return if program.is_file() { Ok(()) } else { Err(EncryptionError::Refused(text)) };
    }
    // An interrupted check may have left it.
    remove(TRIAL_DEVICE).await?;
    if let Err(error) = create(config, TRIAL_DEVICE).await {
        return Err(EncryptionError::Refused(format!(
            "the kernel has no WireGuard ({error}): use Linux 5.6 or later with the module wireguard"
        )));
    }
    remove(TRIAL_DEVICE).await
}

pub(crate) async fn generate_key() -> io::Result<String> {
    Ok(run(Command::new("wg").arg("genkey"), "").await?.trim().to_owned())
}

/// Also checks the private key.
pub(crate) async fn public_key(private_key: &str) -> io::Result<PublicKey> {
    let text = run(Command::new("wg").arg("pubkey"), private_key).await?;
    text.trim().parse().map_err(io::Error::other)
}

pub(crate) async fn exists(name: &str) -> Result<bool, EncryptionError> {
    Ok(link::with_netlink(async |handle| link::exists(&handle, name).await).await?)
}

/// wireguard-go exits when its device is removed.
pub(crate) async fn remove(name: &str) -> Result<(), EncryptionError> {
    Ok(link::with_netlink(async |handle| link::delete(&handle, name).await).await?)
}

async fn create(config: &WireGuardConfig, name: &str) -> io::Result<String> {
    match &config.userspace {
        // It forks, and its own process group lets it outlive the daemon.
        Some(program) => run(Command::new(program).arg(name).process_group(0), "").await,
        None => {
            let args = ["link", "add", "name", name, "type", "wireguard"];
            run(Command::new("ip").args(args), "").await
        }
    }
}

/// Creates the device if it is missing, and sets its key, peers and MTU. Sessions with unchanged peers continue.
pub(crate) async fn ensure(
    config: &WireGuardConfig,
    state: &State,
    tunnel: &Tunnel,
) -> Result<(), EncryptionError> {
    let (name, port) = (tunnel.device.as_str(), tunnel.port);
    if !exists(name).await? {
        create(config, name).await?;
    }
    sysctl::set(Scope::Unaddressed, name)?;
    let key = &state.private_key;
    let mut text =
        format!("[Interface]\nPrivateKey = {key}\nListenPort = {port}\nFwMark = {MARK}\n");
    for Peer { address, public_key, endpoint, .. } in state.peers() {
        let _ = writeln!(text, "[Peer]\nPublicKey = {public_key}\nAllowedIPs = {address}/32");
        let _ = writeln!(text, "Endpoint = {endpoint}\nPersistentKeepalive = {KEEPALIVE}");
    }
    // Ubuntu's AppArmor profile lets `wg` open pipes, but no files outside /etc/wireguard.
    run(Command::new("wg").args(["syncconf", name, "/dev/stdin"]), &text).await?;
    let args = ["address", "replace", PLACEHOLDER_ADDRESS, "dev", name, "scope", "host"];
    run(Command::new("ip").args(args), "").await?;
    let args = ["link", "set", "dev", name, "mtu", &tunnel.mtu.to_string(), "up"];
    run(Command::new("ip").args(args), "").await?;
    Ok(())
}

/// One column of `wg show`, with a line for each peer. Empty if there is no device.
pub(crate) async fn show(name: &str, column: &str) -> String {
    run(Command::new("wg").args(["show", name, column]), "").await.unwrap_or_default()
}

/// Seconds since the last handshake, by the keys of the peers that had one.
pub(crate) async fn handshake_ages(name: &str) -> BTreeMap<PublicKey, u64> {
    let listing = show(name, "latest-handshakes").await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let parse = |line: &str| {
        let (key, time) = line.split_once('\t')?;
        let time = time.parse::<u64>().ok().filter(|time| *time > 0)?;
        Some((key.parse().ok()?, now.saturating_sub(time)))
    };
    listing.lines().filter_map(parse).collect()
}
