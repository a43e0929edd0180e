//! Lists alerts and manages their channels. Without an app, each method is about the cluster.

use kit_http::ClientError;

use super::{Client, path};
use crate::{Alert, AlertChannel, AlertChannelUpdate, NewAlertChannel};

const CHANNELS: &str = "alert-channels";

impl Client {
    /// The firing alerts. The cluster's include those of all apps.
    pub async fn alerts(&self, app: Option<&str>) -> Result<Vec<Alert>, ClientError> {
        self.http.get_json(&below(app, &["alerts"])).await
    }

    pub async fn alert_channels(
        &self,
        app: Option<&str>,
    ) -> Result<Vec<AlertChannel>, ClientError> {
        self.http.get_json(&below(app, &[CHANNELS])).await
    }

    /// The channels of the cluster and of every app.
    pub async fn all_alert_channels(&self) -> Result<Vec<AlertChannel>, ClientError> {
        self.http.get_json("/alert-channels?with_apps=true").await
    }

    pub async fn add_alert_channel(
        &self,
        app: Option<&str>,
        channel: &NewAlertChannel,
    ) -> Result<AlertChannel, ClientError> {
        self.http.post_json(&below(app, &[CHANNELS]), channel).await
    }

    pub async fn update_alert_channel(
        &self,
        app: Option<&str>,
        id: &str,
        update: AlertChannelUpdate,
    ) -> Result<AlertChannel, ClientError> {
        self.http.put_json(&below(app, &[CHANNELS, id]), &update).await
    }

    pub async fn remove_alert_channel(
        &self,
        app: Option<&str>,
        id: &str,
    ) -> Result<(), ClientError> {
        self.http.delete(&below(app, &[CHANNELS, id])).await
    }

    /// Sends a test message, and fails unless the receiver accepts it.
    pub async fn test_alert_channel(&self, app: Option<&str>, id: &str) -> Result<(), ClientError> {
        self.post_empty(&below(app, &[CHANNELS, id, "test"])).await
    }
}

fn below(app: Option<&str>, segments: &[&str]) -> String {
    app.map(|app| path(&["apps", app])).unwrap_or_default() + &path(segments)
}
