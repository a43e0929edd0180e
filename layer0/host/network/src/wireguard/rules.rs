//! The firewall's additional chains while WireGuard is on. Pure.

use std::fmt::Write as _;

use host_api::EncryptionMode;

use super::Tunnel;
use crate::config::{Config, DISCOVERD_PORT};
use crate::overlay::{Overlay, OverlayBackend};
use crate::subnet::Subnet;

pub(crate) fn chains(
    config: &Config,
    tunnel: &Tunnel,
    subnet: Option<Subnet>,
    overlay: Option<&Overlay>,
) -> String {
    let mut text = format!("table inet {} {{\n", config.table);
    if let Some(subnet) = subnet {
        // The device has no address, so masquerading could choose one that peers do not accept.
        let (block, own) = (subnet.block(), tunnel.address);
        let _ = write!(
            text,
            "  chain to_hosts {{
    type nat hook postrouting priority srcnat - 1; policy accept;
    ip saddr {block} ip daddr @known_hosts snat ip to {own}
  }}
"
        );
    }
    if tunnel.mode == EncryptionMode::Required {
        text += &drop_cleartext(config, &tunnel.device, overlay);
    }
    text + "}\n"
}

/// These chains do not depend on the routes, and also apply to members that are not peers. A forgotten host may
/// still be called for a while, so the host API and discoverd are closed to all addresses.
fn drop_cleartext(config: &Config, device: &str, overlay: Option<&Overlay>) -> String {
    let (bridge, api_port) = (&config.bridge, config.api_port);
    let vxlan = overlay.and_then(Overlay::device).map(|name| format!(", \"{name}\""));
    let inside = format!("{{ \"lo\", \"{device}\", \"{bridge}\"{} }}", vxlan.unwrap_or_default());
    let routed = overlay.filter(|overlay| overlay.backend == OverlayBackend::Routes);
    let routed = routed.map(|it| format!("ip daddr {} drop", it.network)).unwrap_or_default();
    format!(
        "  chain cleartext_in {{
    type filter hook input priority filter - 2; policy accept;
    iifname {inside} accept
    tcp dport @guarded_ports drop
    udp dport @guarded_udp_ports drop
  }}

  chain cleartext_through {{
    type filter hook forward priority filter - 2; policy accept;
    iifname {inside} accept
    oifname \"{bridge}\" ip saddr @known_hosts ct state new drop
  }}

  chain cleartext_out {{
    type filter hook postrouting priority filter - 2; policy accept;
    oifname {inside} accept
    tcp sport @guarded_ports fib saddr type local drop
    ip daddr @known_hosts tcp dport @guarded_ports drop
    ip daddr @known_hosts udp dport @guarded_udp_ports drop
    ip saddr != @user ip saddr != @background tcp dport {{ {DISCOVERD_PORT}, {api_port} }} drop
    {routed}
  }}
"
    )
}
