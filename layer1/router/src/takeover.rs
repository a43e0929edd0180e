//! A router that starts beside another one, as in a deployment, gets the new connections as soon as it listens.
//! Its disk is empty or outdated, so it reads routes and backends first.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use socket2::{Domain, Socket, Type};
use tokio::sync::mpsc;

use crate::disk::Disk;
use crate::source::{BackendSource, Following, RouteSource, RouteUpdate};

/// How long a source may take. After that the router starts with what it has.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether another program listens on this address.
pub(crate) fn is_served(addr: &SocketAddr) -> bool {
    // Bound only, so that no client connects to it.
    let bound = Socket::new(Domain::for_address(*addr), Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&(*addr).into())
    });
    bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// Writes the present routes and their backends to the disk, from which the router starts.
pub(crate) async fn refresh(
    disk: &Disk,
    routes: &dyn RouteSource,
    backends: &dyn BackendSource,
) -> io::Result<()> {
    let Some(RouteUpdate::All(routes)) = first(|updates| routes.follow(updates)).await else {
        return Err(io::Error::other("cannot list the routes from the controller"));
    };
    let services: BTreeSet<String> = routes.iter().map(|route| route.service.clone()).collect();
    let listed = services.into_iter().map(|name| async move {
        let instances = first(|updates| backends.follow(name.clone(), updates)).await?;
        Some((name, instances))
    });
    disk.save_backends(&join_all(listed).await.into_iter().flatten().collect())?;
    disk.save_routes(&routes)
}

/// The first update of a source, which is its whole state.
async fn first<'a, T>(follow: impl FnOnce(mpsc::Sender<T>) -> Following<'a>) -> Option<T> {
    let (sender, mut updates) = mpsc::channel(1);
    tokio::select! {
        biased;
        update = updates.recv() => update,
        _ended = tokio::time::timeout(TIMEOUT, follow(sender)) => None,
    }
}
