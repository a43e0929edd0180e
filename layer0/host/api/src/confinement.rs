//! Confined jobs: jobs of the platform that can connect only to the controller. ADR 29 explains how.

use crate::Job;

/// Metadata of a job in partition `background`: `"true"` if it is confined.
pub const META_CONFINED: &str = "flynn-host.confined";
/// The dashboard's service, which a confined job may register. Apps could already own the name `dashboard`.
pub const DASHBOARD_SERVICE: &str = "flynn-dashboard";

impl Job {
    /// Whether it can connect only to the controller and to its host's DNS server.
    pub fn is_confined(&self) -> bool {
        self.partition == "background" && self.meta(META_CONFINED) == Some("true")
    }
}
