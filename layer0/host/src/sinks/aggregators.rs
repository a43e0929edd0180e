//! Follows the log aggregators that are registered in discoverd: each is a sink of every host.

use std::sync::Arc;

use discoverd_api::Client;

use super::aggregator::Aggregator;
use crate::host::Host;

/// The service of aggregators; its instances have the addresses to send lines to.
const SERVICE: &str = "logaggregator";

/// Keeps a sink for every aggregator.
pub(crate) async fn follow_aggregators(host: Arc<Host>, client: Client) {
    let mut watch = client.watch(SERVICE);
    loop {
        watch.next().await;
        let instances = watch.instances().values();
        let aggregators = instances
            .filter_map(|instance| Some((instance.addr.clone(), Aggregator::new(instance)?)));
        host.sinks.set(aggregators.collect());
    }
}
