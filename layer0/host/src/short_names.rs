//! Follows the jobs of all groups in discoverd, so that the stable addresses of their short names point to them.

use std::sync::Arc;
use std::time::Duration;

use discoverd_api::{Client, EventKind, Instance};
use futures_util::FutureExt as _;
use host_api::{GROUPS_SERVICE, INSTANCE_GROUP, INSTANCE_SHORT_NAMES, INSTANCE_TEAM};
use host_network::ShortNames;

use crate::host::Host;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn follow(host: Arc<Host>, client: Client) {
    let mut watch = client.watch(GROUPS_SERVICE);
    // An incomplete list would cut running jobs off from each other.
    while watch.next().await.kind != EventKind::Current {}
    loop {
        while watch.next().now_or_never().is_some() {}
        let names = names(watch.instances().values());
        match host.network.set_short_names(names).await {
            Ok(()) => drop(watch.next().await),
            Err(error) => {
                let error = kit_diagnostics::with_causes(&error);
                tracing::warn!(%error, "cannot update the addresses of short names, retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

fn names<'a>(instances: impl Iterator<Item = &'a Instance>) -> ShortNames {
    let mut all = ShortNames::new();
    for instance in instances {
        let Some(ip) = instance.host().and_then(|host| host.parse().ok()) else { continue };
        let meta = |key| instance.meta.get(key).cloned().unwrap_or_default();
        let group = all.entry((meta(INSTANCE_TEAM), meta(INSTANCE_GROUP))).or_default();
        for name in meta(INSTANCE_SHORT_NAMES).split_terminator(',') {
            group.entry(name.to_owned()).or_default().insert(ip);
        }
    }
    all
}
