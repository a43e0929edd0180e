//! Follows the attached apps of databases in discoverd, so that the firewall admits them.

use std::sync::Arc;

use discoverd_api::Client;
use host_api::DATABASES_SERVICE;

use crate::host::Host;

pub(crate) async fn follow(host: Arc<Host>, client: Client) {
    let mut watch = client.watch(DATABASES_SERVICE);
    loop {
        let Some(meta) = watch.next().await.service_meta else { continue };
        match meta.parse() {
            // After an error, the next update of the remote owners loads all rules.
            Ok(attached) => {
                if let Err(error) = host.network.set_attached_apps(attached).await {
                    tracing::warn!(%error, "cannot update the firewall with the clients of databases");
                }
            }
            Err(error) => tracing::warn!(%error, "cannot parse the attached apps of databases"),
        }
    }
}
