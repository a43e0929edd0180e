//! What the home page says about the cluster: its hosts, its last backup and the platform's apps.

use std::time::Duration;

use controller_api::{AppStatusFilter, Client, HostState, Timestamp};
use tokio::time::timeout;

/// A host that does not respond must not delay the page for long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A weekly schedule stays below this age of the last backup.
const OVERDUE_DAYS: i64 = 8;

pub(in crate::pages) struct ClusterSummary {
    /// The hosts that are up, and all of them. `None` if they did not all respond in time.
    pub(in crate::pages) hosts: Option<(usize, usize)>,
    /// `None` if the backups cannot be listed.
    pub(in crate::pages) last_backup: Option<Option<Timestamp>>,
    pub(in crate::pages) has_backup_failed: bool,
    pub(in crate::pages) troubled_system: usize,
}

impl ClusterSummary {
    pub(in crate::pages) async fn read(api: &Client) -> Self {
        let filter = AppStatusFilter { system: true, count: Some(0), ..AppStatusFilter::default() };
        let (hosts, backup, system) = tokio::join!(
            timeout(TIMEOUT, api.hosts()),
            super::backup::latest(api),
            api.app_statuses(&filter),
        );
        let hosts = hosts.ok().and_then(Result::ok).map(|hosts| {
            let up = hosts
                .iter()
                .filter(|it| matches!(it.state, HostState::Ready | HostState::Draining));
            (up.count(), hosts.len())
        });
        let backup = backup.ok();
        Self {
            hosts,
            last_backup: backup.map(|(at, _)| at),
            has_backup_failed: backup.is_some_and(|(_, has_failed)| has_failed),
            troubled_system: system.map_or(0, |list| list.troubled),
        }
    }

    /// The subject, the description and the page of each problem.
    pub(in crate::pages) fn problems(&self) -> Vec<(&'static str, String, &'static str)> {
        let mut problems = Vec::new();
        match self.hosts {
            Some((up, all)) if up == all => {}
            Some((up, all)) => {
                problems.push(("Hosts", format!("Only {up} of {all} are up"), "/cluster/hosts"))
            }
            None => problems.push(("Hosts", "Not all have responded".to_owned(), "/cluster/hosts")),
        }
        if self.troubled_system > 0 {
            let text =
                format!("Problems in {}", crate::ui::plural(self.troubled_system, "system app"));
            problems.push(("Platform", text, "/?system=true"));
        }
        if self.has_backup_failed {
            let text = "The last backup failed or is incomplete".to_owned();
            problems.push(("Backups", text, "/cluster/backups"));
        } else if let Some(at) = self.last_backup.flatten()
            && (chrono::Utc::now() - at.0).num_days() >= OVERDUE_DAYS
        {
            let text = "The last backup is more than a week old".to_owned();
            problems.push(("Backups", text, "/cluster/backups"));
        }
        problems
    }
}
