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

/// `proto 242` in `ip route`. The overlay owns 241.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(242);

/// Adds the route for this network, and removes that of any other.
pub(crate) async fn set(network: Option<Block>) -> Result<(), LinkError> {
    with_netlink(async |handle| {
        let route = RouteMessageBuilder::<Ipv4Addr>::new;
        if let Some(network) = network {
            let wanted = route().destination_prefix(network.first(), network.prefix_len());
            let wanted = wanted.kind(RouteType::Unreachable).protocol(PROTOCOL).priority(u32::MAX);
            let addition = handle.route().add(wanted.build()).replace().execute();
            request("add", "the job network's fallback route", addition).await?;
        }
        let listing = handle.route().get(route().build()).execute().try_collect();
        let mut stale: Vec<RouteMessage> = request("list", "routes", listing).await?;
        stale.retain(|it| it.header.protocol == PROTOCOL && destination(it) != network);
        for route in stale {
            request("remove", "an old fallback route", handle.route().del(route).execute()).await?;
        }
        Ok(())
    })
    .await
}

fn destination(route: &RouteMessage) -> Option<Block> {
    route.attributes.iter().find_map(|attribute| {
        let RouteAttribute::Destination(RouteAddress::Inet(ip)) = attribute else { return None };
        Block::around(*ip, route.header.destination_prefix_length).ok()
    })
}
