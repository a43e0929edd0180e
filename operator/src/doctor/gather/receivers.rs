//! The drains and alert channels whose last delivery failed, from the controller.

use controller_api::{App, Client};
use kit_ids::AppId;

use crate::doctor::report::{FailingReceiver, ReceiverKind};

/// Those of a controller that does not list them are not reported.
pub(super) async fn observe(controller: &Client, apps: &[App]) -> Vec<FailingReceiver> {
    let (drains, channels) = tokio::join!(controller.all_drains(), controller.all_alert_channels());
    let name = |id: AppId| {
        let app = apps.iter().find(|app| app.id.as_ref() == Some(&id));
        app.map_or_else(|| id.to_string(), |app| app.name.clone())
    };
    let drains = drains.into_iter().flatten().filter(|drain| drain.status.failing);
    let drains =
        drains.map(|it| (ReceiverKind::Drain, it.id, it.app, it.url, it.status.last_error));
    let channels = channels.into_iter().flatten();
    let channels =
        channels.map(|it| (ReceiverKind::AlertChannel, it.id, it.app, it.url, it.last_error));
    let failing = drains.chain(channels).filter_map(|(kind, id, app, url, error)| {
        Some(FailingReceiver { kind, id, app: app.map(name), url, error: error? })
    });
    failing.collect()
}
