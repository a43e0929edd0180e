//! Makes the job network unreachable while the tunnel between hosts is missing, as it is after a boot.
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
use crate::overlay::Overlay;

/// `proto 242` in `ip route`. The overlay owns 241.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(242);

/// Adds the route if the overlay has a tunnel. This changes nothing if the route exists.
pub(crate) async fn add(overlay: Option<&Overlay>) -> Result<(), LinkError> {
    let Some(network) = tunneled_network(overlay) else { return Ok(()) };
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

/// Adds the route for this overlay, and removes that of any other.
pub(crate) async fn set(overlay: Option<&Overlay>) -> Result<(), LinkError> {
    add(overlay).await?;
    let network = tunneled_network(overlay);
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

fn tunneled_network(overlay: Option<&Overlay>) -> Option<Block> {
    overlay.filter(|overlay| overlay.device().is_some()).map(|overlay| overlay.network)
}

fn destination(route: &RouteMessage) -> Option<Block> {
    route.attributes.iter().find_map(|attribute| {
        let RouteAttribute::Destination(RouteAddress::Inet(ip)) = attribute else { return None };
        Block::around(*ip, route.header.destination_prefix_length).ok()
    })
}
