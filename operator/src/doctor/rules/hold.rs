//! A restored copy that is held.

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let held = || {
        Finding::warning("cluster-held", "this cluster is a held copy")
            .why("it starts no apps, schedules or backups, and contacts nothing outside")
            .next("flynn-host cli cluster hold release   # after the original is shut down")
    };
    report.platform.is_held.then(held).into_iter().collect()
}
