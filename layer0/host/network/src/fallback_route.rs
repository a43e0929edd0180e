//! Makes the job network unreachable while the tunnel or the routes between hosts are missing, as they are after a boot and during a join.
//!
//! Otherwise, requests to other hosts' jobs would follow the default route, unencrypted. The route has the lowest priority,
//! so it does not apply while the tunnel exists, and more specific routes keep working.

use std::net::Ipv4Addr;

use futures_util::TryStreamExt as _;
use netplan::Block;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType,
};

use crate::link::{LinkError, request, with_netlink};
use crate::overlay::OverlayBackend;
use crate::state_file::NetworkState;

/// `proto 242` in `ip route`. The overlay owns 241.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(242);

/// Adds the route if this state needs one. This changes nothing if the route exists.
pub(crate) async fn add(state: &NetworkState) -> Result<(), LinkError> {
    let Some(network) = guarded_network(state) else { return Ok(()) };
    let route = RouteMessageBuilder::<Ipv4Addr>::new()
        .destination_prefix(network.first(), network.prefix_len())
        .kind(RouteType::Unreachable)
        .protocol(PROTOCOL)
        .priority(u32::MAX);
    with_netlink(async |handle| {
        let addition = handle.route().add(route.build()).replace().execute();
        request("add", "the job network's fallback route", addition).await
    })
    .await
}

/// Adds the route for this state, and removes any other.
pub(crate) async fn set(state: &NetworkState) -> Result<(), LinkError> {
    add(state).await?;
    let network = guarded_network(state);
    with_netlink(async |handle| {
        let query = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let listing = handle.route().get(query).execute().try_collect();
        let mut stale: Vec<RouteMessage> = request("list", "routes", listing).await?;
        stale.retain(|it| it.header.protocol == PROTOCOL && destination(it) != network);
        for route in stale {
            request("remove", "an old fallback route", handle.route().del(route).execute()).await?;
        }
        Ok(())
    })
    .await
}

fn guarded_network(state: &NetworkState) -> Option<Block> {
    let Some(overlay) = &state.overlay else { return state.joined_network };
    // A single host gets its tunnel only when its overlay sees the second host, whose jobs may start earlier.
    let has_new_member = state.known_hosts.iter().any(|host| !overlay.hosts.contains(host));
    let awaits_second_host = overlay.hosts.len() == 1 && has_new_member;
    (overlay.backend != OverlayBackend::None || awaits_second_host).then_some(overlay.network)
}

fn destination(route: &RouteMessage) -> Option<Block> {
    route.attributes.iter().find_map(|attribute| {
        let RouteAttribute::Destination(RouteAddress::Inet(ip)) = attribute else { return None };
        Block::around(*ip, route.header.destination_prefix_length).ok()
    })
}
