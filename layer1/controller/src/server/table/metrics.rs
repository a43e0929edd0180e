//! Endpoints for metrics, their history and their push.

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, delete, get, put};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::observability::metrics::{self, push_settings};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const SECONDS: &str = "How far back the history reaches: up to 30 days, by default one hour.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let viewer = App(Role::Viewer);
    vec![
        get("/metrics", Authenticated, Unaudited, Cheap, metrics::scrape, "Get metrics in Prometheus's text format")
            .note("Only cluster admins get those of hosts and components.")
            .filtered()
            .downloads("text/plain"),
        get("/metrics/apps", Authenticated, Unaudited, Cheap, metrics::of_apps, "List the current metrics of apps")
            .filtered()
            .returns::<Vec<api::AppMetrics>>(),
        get("/apps/{app}/metrics", viewer, Unaudited, Cheap, metrics::of_app, "Get an app's current metrics")
            .returns::<api::AppMetrics>(),
        get("/apps/{app}/metrics/history", viewer, Unaudited, Cheap, metrics::app_history, "Get an app's metrics history")
            .query::<u64>("seconds", SECONDS)
            .returns::<api::MetricsHistory>(),
        get("/metrics/hosts", ClusterAdmin, Unaudited, Cheap, metrics::of_hosts, "List the current metrics of hosts")
            .returns::<Vec<api::HostMetrics>>(),
        get("/metrics/hosts/history", ClusterAdmin, Unaudited, Cheap, metrics::host_history, "Get the hosts' metrics history")
            .query::<u64>("seconds", SECONDS)
            .returns::<api::MetricsHistory>(),
        get("/metrics/push", ClusterAdmin, Unaudited, Cheap, push_settings::get, "Get the state of the metrics push")
            .note("Null if none is configured.")
            .returns::<Option<api::MetricsPush>>(),
        put("/metrics/push", ClusterAdmin, ClusterAudit, Cheap, push_settings::put, "Push metrics to an OTLP receiver")
            .note("Replaces all settings.")
            .takes::<api::MetricsPushSettings>()
            .extension(Decoding::IgnoreNulls)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::MetricsPush>(),
        delete("/metrics/push", ClusterAdmin, ClusterAudit, Cheap, push_settings::delete, "Stop pushing metrics"),
    ]
}
