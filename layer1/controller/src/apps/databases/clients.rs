//! Tells the hosts which apps may connect to the database servers of teams (ADR 62).
//!
//! A server's own team needs no entry. Previews and apps of other teams do, and so do the running jobs of an app that
//! has moved to another team, so all attached apps are listed.

use std::time::Duration;

use controller_api::EventType;
use discoverd_api::{Client as Discoverd, ServiceConfig, ServiceMeta};
use host_api::{AttachedApps, DATABASES_SERVICE};

use crate::state::Controller;
use crate::state::hub::Subscription;
use crate::store;

/// For changes without an event, and for a discoverd that has lost its data.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(crate) async fn keep_publishing(controller: Controller) {
    let Some(discoverd) = &controller.config().discoverd else { return };
    loop {
        let events = controller.hub().subscribe();
        if let Err(error) = publish(&controller, discoverd).await {
            tracing::info!(error, "cannot publish the clients of database servers, retrying");
        }
        // The next round starts after the timeout too.
        let _elapsed = tokio::time::timeout(INTERVAL, attachment_changed(events)).await;
    }
}

async fn attachment_changed(mut events: Subscription) {
    while let Ok(event) = events.next_event().await {
        if matches!(
            event.object_type,
            Some(
                EventType::Resource | EventType::ResourceDeletion | EventType::ResourceAppDeletion
            )
        ) {
            return;
        }
    }
    std::future::pending().await
}

/// Discoverd is read first, so that its compare-and-swap refuses a list that is older than another controller's.
async fn publish(controller: &Controller, discoverd: &Discoverd) -> Result<(), String> {
    let failed = |error: discoverd_api::DiscoverdError| kit_diagnostics::with_causes(&error);
    let stored = discoverd.meta(DATABASES_SERVICE).await.map_err(failed)?.unwrap_or_default();
    let wanted = async { store::team_servers::attached_apps(&controller.client().await?).await };
    let wanted: AttachedApps = wanted.await.map_err(|error| format!("{error:?}"))?;
    if stored.parse::<AttachedApps>().unwrap_or_default() == wanted {
        return Ok(());
    }
    if stored.index == 0 {
        discoverd
            .ensure_service(DATABASES_SERVICE, ServiceConfig::default())
            .await
            .map_err(failed)?;
    }
    let meta = ServiceMeta::replace(stored.index, &wanted).map_err(|error| error.to_string())?;
    discoverd.set_meta(DATABASES_SERVICE, &meta).await.map(drop).map_err(failed)
}
