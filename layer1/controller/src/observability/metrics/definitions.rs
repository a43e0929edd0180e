//! The table of all metrics. The list in docs/operating/monitoring.md is generated from it.
//!
//! Names follow Prometheus's naming guide. No label is called `job` or `instance`, which Prometheus sets itself.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    /// Its buckets are those of `logaggregator_api::LATENCY_BOUNDS_MICROS`.
    Histogram,
}

/// Who sees a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Everybody,
    /// Viewers of the app in its first label.
    App,
    ClusterAdmin,
}

#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) audience: Audience,
    pub(super) labels: &'static [&'static str],
    /// One line without backslashes.
    pub(super) help: &'static str,
}

macro_rules! metrics {
    ($($constant:ident: $kind:ident $audience:ident $name:literal [$($label:literal)*] $help:literal;)*) => {
        $(pub(super) const $constant: &Metric = &Metric {
            name: $name,
            kind: Kind::$kind,
            audience: Audience::$audience,
            labels: &[$($label),*],
            help: $help,
        };)*

        /// In the order of the output.
        pub(super) const ALL: &[&Metric] = &[$($constant),*];
    };
}

metrics! {
    APP_INFO: Gauge App "flynn_app_info" ["app" "app_id" "team"]
        "Always 1. Join it with other metrics to group them by team.";

    PROCESS_JOBS: Gauge App "flynn_process_jobs" ["app" "process_type"]
        "Running jobs. One-off jobs have the process type run.";
    PROCESS_CPU: Counter App "flynn_process_cpu_seconds_total" ["app" "process_type"]
        "CPU time of all jobs.";
    PROCESS_MEMORY: Gauge App "flynn_process_memory_bytes" ["app" "process_type"]
        "Memory of all jobs, without the inactive page cache.";
    PROCESS_MEMORY_LIMIT: Gauge App "flynn_process_memory_limit_bytes" ["app" "process_type"]
        "Sum of the memory limits of all jobs.";
    PROCESS_RESTARTS: Counter App "flynn_process_restarts_total" ["app" "process_type"]
        "Jobs that exited without a stop request and were replaced.";
    PROCESS_OOM_KILLS: Counter App "flynn_process_oom_kills_total" ["app" "process_type"]
        "Processes that were killed for lack of memory.";

    REQUESTS: Counter App "flynn_http_requests_total" ["app" "route" "status"]
        "Requests by status class, such as 2xx, including those to which a router responded itself.";
    REQUEST_DURATION: Histogram App "flynn_http_request_duration_seconds" ["app" "route"]
        "Time until the response headers.";
    CERTIFICATE_EXPIRY: Gauge App "flynn_certificate_expiry_timestamp_seconds" ["app" "domain"]
        "When the domain's certificate expires, in Unix time.";

    DATABASE_UP: Gauge App "flynn_database_up" ["app" "provider" "database"]
        "1 if the provider could query the database.";
    DATABASE_SIZE: Gauge App "flynn_database_size_bytes" ["app" "provider" "database"]
        "Size on disk.";
    DATABASE_CONNECTIONS: Gauge App "flynn_database_connections" ["app" "provider" "database"]
        "Open client connections.";
    DATABASE_CONNECTION_LIMIT: Gauge App "flynn_database_connection_limit" ["app" "provider" "database"]
        "Maximum number of connections, which an engine's databases may share.";
    DATABASE_WRITABLE: Gauge App "flynn_database_writable" ["app" "provider" "database"]
        "1 if the primary accepts writes.";
    DATABASE_REPLICAS: Gauge App "flynn_database_replicas" ["app" "provider" "database"]
        "Replicas that respond.";
    DATABASE_LAG_BYTES: Gauge App "flynn_database_replication_lag_bytes" ["app" "provider" "database"]
        "Lag of the slowest replica that responds, for PostgreSQL and Redis.";
    DATABASE_LAG_TRANSACTIONS: Gauge App "flynn_database_replication_lag_transactions" ["app" "provider" "database"]
        "Lag of the slowest replica that responds, for MySQL.";
    DATABASE_LAG_SECONDS: Gauge App "flynn_database_replication_lag_seconds" ["app" "provider" "database"]
        "Lag of the slowest replica that responds, for MongoDB.";
    DATABASE_BACKUP_AGE: Gauge App "flynn_database_backup_age_seconds" ["app" "provider" "database"]
        "Age of the last cluster backup or continuous backup; without any, the age of the database.";

    HOST_UP: Gauge ClusterAdmin "flynn_host_up" ["host"]
        "1 if the host reported its usage. A host that has left service discovery has no sample.";
    HOST_CPUS: Gauge ClusterAdmin "flynn_host_cpus" ["host"]
        "Number of CPUs.";
    HOST_CPU: Counter ClusterAdmin "flynn_host_cpu_seconds_total" ["host"]
        "Busy CPU time since the machine booted.";
    HOST_MEMORY: Gauge ClusterAdmin "flynn_host_memory_size_bytes" ["host"]
        "Memory of the machine.";
    HOST_MEMORY_FREE: Gauge ClusterAdmin "flynn_host_memory_free_bytes" ["host"]
        "Memory that is available.";
    HOST_DISK: Gauge ClusterAdmin "flynn_host_disk_size_bytes" ["host"]
        "Size of the data directory's file system.";
    HOST_DISK_FREE: Gauge ClusterAdmin "flynn_host_disk_free_bytes" ["host"]
        "Free space of the data directory's file system.";
    HOST_JOBS: Gauge ClusterAdmin "flynn_host_jobs" ["host"]
        "Running jobs.";

    QUEUE_LENGTH: Gauge ClusterAdmin "flynn_queue_length" ["component" "queue"]
        "Items that are due, in progress or waiting for a retry.";
    QUEUE_FAILING: Gauge ClusterAdmin "flynn_queue_failing" ["component" "queue"]
        "Items whose last attempt failed.";
    QUEUE_AGE: Gauge ClusterAdmin "flynn_queue_oldest_age_seconds" ["component" "queue"]
        "How long the oldest item has been due.";
    DRAIN_LAG: Gauge ClusterAdmin "flynn_drain_lag_lines" ["app" "drain" "host"]
        "Log lines that are waiting to be sent. The app is empty for drains of the whole cluster.";
    DRAIN_DROPPED: Counter ClusterAdmin "flynn_drain_dropped_lines_total" ["app" "drain" "host"]
        "Log lines that were rotated away before they were sent, or that the receiver rejected.";
    DRAIN_FAILING: Gauge ClusterAdmin "flynn_drain_failing" ["app" "drain" "host"]
        "1 if the last attempt to send failed.";
    HISTORY_DROPPED: Gauge ClusterAdmin "flynn_history_dropped_series" []
        "Process types and hosts that have no history, because its limit is reached.";

    SOURCE_UP: Gauge Everybody "flynn_source_up" ["source"]
        "0 if the source's metrics are missing or incomplete.";
    SOURCE_AGE: Gauge Everybody "flynn_source_age_seconds" ["source"]
        "Time since the source was read.";
}
