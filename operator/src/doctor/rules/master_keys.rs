//! The master key of the controller's secrets.

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

/// The status has at most one warning per registered host, and more only if the controller lacks a key too. A new
/// host, or a controller that has yet to load a new key, does not exceed that number.
pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let hosts = report.hosts.iter().filter(|host| host.registered).count();
    let status = report.platform.secrets.iter().filter(|it| it.warnings.len() > hosts.max(1));
    let finding = |status: &controller_api::EncryptionStatus| {
        let seen = format!(
            "no running host has a master key that the controller's secrets need: {}",
            status.master_keys.join(", ")
        );
        Finding::critical("master-key-missing", seen)
            .why("requests that need a secret fail and new jobs cannot start; running jobs continue")
            .next("flynn-host master-keys import FILE   # an export, or master-keys.json from a cluster backup")
            .or_if("on a stopped host that has the key", "flynn-host start")
    };
    status.map(finding).collect()
}
