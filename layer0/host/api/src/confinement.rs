//! Jobs that reach less than their partition allows: confined jobs of the platform, which can connect only to the
//! controller (ADR 29), and jobs that run the code of a fork.

use crate::Job;

/// Metadata of a job in partition `background`: `"true"` if it is confined.
pub const META_CONFINED: &str = "flynn-host.confined";
/// Metadata of a job that runs the code or the SQL of a pull request from a fork. A formation's jobs inherit it from their app.
pub const META_PREVIEW_FORK: &str = "flynn-preview-fork";
/// The dashboard's service, which a confined job may register. Apps could already own the name `dashboard`.
pub const DASHBOARD_SERVICE: &str = "flynn-dashboard";

impl Job {
    /// Whether it can connect only to the controller and to its host's DNS server.
    pub fn is_confined(&self) -> bool {
        self.partition == "background" && self.meta(META_CONFINED) == Some("true")
    }

    /// Whether private networks outside the cluster are closed to it.
    pub fn is_public_only(&self) -> bool {
        self.meta(META_PREVIEW_FORK).is_some()
    }
}
