//! Endpoints for metrics, their history and their push.

use controller_api::Role;

use super::Topic;
use super::row::{Row, delete, get, put};
use super::schema::{Schema, object};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::observability::metrics::{self, push_settings};
use crate::request::body_limit::BodyLimit;

const SECONDS: &str = "How far back the history reaches: up to 30 days, by default one hour.";

pub(super) fn topic() -> Topic {
    let schemas = [current(), history(), push()].into_iter().flatten().collect();
    Topic { name: "Metrics", rows: rows(), schemas }
}

fn rows() -> Vec<Row> {
    let viewer = App(Role::Viewer);
    vec![
        get("/metrics", Authenticated, metrics::scrape, "Get metrics in Prometheus's text format")
            .note("Only cluster admins get those of hosts and components.")
            .filtered()
            .downloads("text/plain"),
        get("/metrics/apps", Authenticated, metrics::of_apps, "List the current metrics of apps")
            .filtered()
            .returns("[AppMetrics]"),
        get("/apps/{app}/metrics", viewer, metrics::of_app, "Get an app's current metrics")
            .returns("AppMetrics"),
        get(
            "/apps/{app}/metrics/history",
            viewer,
            metrics::app_history,
            "Get an app's metrics history",
        )
        .query("seconds", "count", SECONDS)
        .returns("MetricsHistory"),
        get("/metrics/hosts", ClusterAdmin, metrics::of_hosts, "List the current metrics of hosts")
            .returns("[HostMetrics]"),
        get(
            "/metrics/hosts/history",
            ClusterAdmin,
            metrics::host_history,
            "Get the hosts' metrics history",
        )
        .query("seconds", "count", SECONDS)
        .returns("MetricsHistory"),
        get("/metrics/push", ClusterAdmin, push_settings::get, "Get the state of the metrics push")
            .note("Null if none is configured.")
            .returns("MetricsPush?"),
        put("/metrics/push", ClusterAdmin, push_settings::put, "Push metrics to an OTLP receiver")
            .note("Replaces all settings.")
            .takes("MetricsPushSettings")
            .limit(BodyLimit::MEDIUM)
            .returns("MetricsPush"),
        delete("/metrics/push", ClusterAdmin, push_settings::delete, "Stop pushing metrics"),
    ]
}

fn current() -> Vec<Schema> {
    vec![
        object(
            "AppMetrics",
            "The current values of an app. Counters are cumulative.",
            &[
                ("id!", "uuid", ""),
                ("name!", "string", ""),
                ("processes!", "[ProcessMetrics]", ""),
                ("routes!", "[RouteRequests]", ""),
                ("missing_hosts!", "count", "Hosts that did not report. Their jobs are missing."),
            ],
        ),
        object(
            "ProcessMetrics",
            "The counters and the running jobs of a process type.",
            &[
                ("app!", "uuid", ""),
                ("process_type!", "string", "`run` for one-off jobs."),
                ("cpu_seconds!", "number", ""),
                ("restarts!", "count", ""),
                ("oom_kills!", "count", ""),
                ("jobs!", "[JobMetrics]", ""),
            ],
        ),
        object(
            "JobMetrics",
            "The usage of a running job.",
            &[
                ("id!", "string", ""),
                ("name!", "string", ""),
                ("host!", "string", ""),
                ("cpu_cores!", "number", "CPUs in use, averaged over the last 15 to 30 seconds."),
                ("memory_bytes!", "count", "Without the inactive page cache."),
                ("memory_limit_bytes!", "count", ""),
            ],
        ),
        object(
            "RouteRequests",
            "The request counters of an HTTP route.",
            &[
                ("id!", "uuid", ""),
                ("name!", "string", "The domain, and the path unless it is `/`."),
                ("requests!", "RequestCounts", ""),
            ],
        ),
        object(
            "RequestCounts",
            "Requests by status and by the time until their response headers.",
            &[
                ("by_class!", "[count]", "1xx to 5xx."),
                (
                    "by_latency!",
                    "[count]",
                    "The buckets of `flynn_http_request_duration_seconds`, not cumulative.",
                ),
                ("latency_sum_micros!", "count", ""),
            ],
        ),
        object(
            "HostMetrics",
            "The usage of a host. All values are zero if it did not report.",
            &[
                ("id!", "string", ""),
                ("cpus!", "count", ""),
                ("cpu_seconds!", "number", "Busy CPU time since the machine booted."),
                ("cpu_cores!", "number", "CPUs in use."),
                ("memory!", "Space", ""),
                ("disk!", "Space", "The file system of the data directory."),
                ("jobs!", "count", ""),
            ],
        ),
        object("Space", "Sizes in bytes.", &[("total!", "count", ""), ("free!", "count", "")]),
    ]
}

fn history() -> Vec<Schema> {
    vec![
        object(
            "MetricsHistory",
            "The history of an app's process types, or of all hosts.",
            &[
                ("step_seconds!", "count", "The interval of a point."),
                ("series!", "[MetricsSeries]", ""),
            ],
        ),
        object(
            "MetricsSeries",
            "The history of a process type or a host.",
            &[
                ("name!", "string", ""),
                ("points!", "[MetricsPoint]", "Oldest first. Intervals without data are left out."),
            ],
        ),
        object(
            "MetricsPoint",
            "One interval. Hosts have only CPU, memory and jobs.",
            &[
                ("time!", "count", "Its start, in Unix time."),
                ("cpu_cores!", "number", "The average number of CPUs in use."),
                ("memory_bytes!", "count", "The average, summed over the jobs."),
                ("memory_max_bytes!", "count", ""),
                ("jobs!", "number", "The average number of running jobs."),
                ("restarts!", "count", ""),
                ("oom_kills!", "count", ""),
                ("requests!", "count", ""),
                ("requests_4xx!", "count", ""),
                ("requests_5xx!", "count", ""),
                ("latency_p50_seconds!", "number", "Estimated from a histogram."),
                ("latency_p95_seconds!", "number", ""),
                ("latency_p99_seconds!", "number", ""),
            ],
        ),
    ]
}

fn push() -> Vec<Schema> {
    vec![
        object(
            "MetricsPushSettings",
            "An OTLP/HTTP receiver for all metrics.",
            &[
                ("url!", "string", "With its path, usually `/v1/metrics`."),
                ("headers", "{string}", ""),
                ("ca", "string?", "The receiver's CA certificate as PEM."),
                ("temporality", "'delta'|'cumulative'", "By default `delta`."),
                ("interval_seconds", "count", "From 10 to 600; by default 60."),
            ],
        ),
        object(
            "MetricsPush",
            "The settings of the push without their secrets, and its state.",
            &[
                ("url!", "string", "Without credentials, path and query."),
                ("header_names!", "[string]", ""),
                ("temporality!", "'delta'|'cumulative'", ""),
                ("interval_seconds!", "count", ""),
                ("pushed_at!", "time?", "The end of the last successful push."),
                ("points!", "count", "The data points in that push."),
                ("failures!", "count", "The pushes that have failed since."),
                ("last_error!", "string?", "Remains after the push has recovered."),
                ("last_error_at!", "time?", ""),
            ],
        ),
    ]
}
