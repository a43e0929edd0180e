//! The sum of what the routers report about a process type.

use std::time::Duration;

/// An older report of a router counts as missing.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// One router's report about one service.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Report {
    /// Whether the router holds requests while the service has no backend.
    pub holds: bool,
    /// The mean number of concurrent requests, including waiting ones.
    pub concurrency: f64,
    pub waiting: u64,
    /// The time since its last request.
    pub idle: Duration,
}

/// The load of all jobs together: concurrent requests, or CPUs in use. The default is an unknown load.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    pub total: f64,
    /// If a source is missing, the total is only a lower bound.
    pub is_complete: bool,
}

/// The traffic of a process type at all routers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    pub concurrency: Load,
    pub waiting: u64,
    /// The time since the last request. It is known only if every router reports, and would hold the next request.
    pub idle: Option<Duration>,
}

impl Traffic {
    /// Adds the reports of each router about each service. `None` stands for a router that does not report.
    pub fn sum(reports: impl IntoIterator<Item = Option<Report>>) -> Self {
        let reports: Vec<_> = reports.into_iter().collect();
        let known = || reports.iter().flatten();
        let is_complete = !reports.is_empty() && reports.iter().all(Option::is_some);
        let total = known().map(|report| report.concurrency).sum();
        let waiting = known().fold(0, |sum: u64, report| sum.saturating_add(report.waiting));
        let is_idle = is_complete && waiting == 0 && known().all(|report| report.holds);
        let idle = known().map(|report| report.idle).min().filter(|_| is_idle);
        Self { concurrency: Load { total, is_complete }, waiting, idle }
    }
}
