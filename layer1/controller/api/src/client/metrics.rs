//! Reads metrics, and configures their push.

use std::time::Duration;

use kit_http::{ClientError, Ignored, Request};

use super::{Client, path};
use crate::{AppMetrics, HostMetrics, MetricsHistory, MetricsPush, MetricsPushSettings};

type Result<T> = std::result::Result<T, ClientError>;

const PUSH: &str = "/metrics/push";

impl Client {
    /// All metrics that the caller may see, in Prometheus's text format.
    pub async fn scrape_metrics(&self) -> Result<bytes::Bytes> {
        self.http.send(Request::get("/metrics")).await?.bytes().await
    }

    pub async fn app_metrics(&self, app: &str) -> Result<AppMetrics> {
        self.http.get_json(&path(&["apps", app, "metrics"])).await
    }

    /// The metrics of all apps that the caller sees, by name.
    pub async fn all_app_metrics(&self) -> Result<Vec<AppMetrics>> {
        self.http.get_json("/metrics/apps").await
    }

    pub async fn host_metrics(&self) -> Result<Vec<HostMetrics>> {
        self.http.get_json("/metrics/hosts").await
    }

    /// The history of the app's process types, from `span` ago until now.
    pub async fn app_metrics_history(&self, app: &str, span: Duration) -> Result<MetricsHistory> {
        let path = path(&["apps", app, "metrics", "history"]);
        self.http.get_json(&format!("{path}?seconds={}", span.as_secs())).await
    }

    pub async fn host_metrics_history(&self, span: Duration) -> Result<MetricsHistory> {
        self.http.get_json(&format!("/metrics/hosts/history?seconds={}", span.as_secs())).await
    }

    /// `None` if metrics are not pushed.
    pub async fn metrics_push(&self) -> Result<Option<MetricsPush>> {
        self.http.get_json(PUSH).await
    }

    /// Replaces all settings of the push.
    pub async fn set_metrics_push(&self, settings: &MetricsPushSettings) -> Result<MetricsPush> {
        self.http.put_json(PUSH, settings).await
    }

    pub async fn remove_metrics_push(&self) -> Result<()> {
        self.delete_json::<Ignored>(PUSH).await.map(drop)
    }
}
