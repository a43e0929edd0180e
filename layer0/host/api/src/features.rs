//! The parts of a job that daemons before 0.4.0 would ignore.

use crate::Job;

impl Job {
    /// What such a daemon cannot do for this job. [`HostClient`](crate::HostClient) then sends the job to a path that
    /// it does not have.
    pub(crate) fn required_feature(&self) -> Option<&'static str> {
        let features = [
            (self.group().is_some(), "run the jobs of a group"),
            (self.names().is_some(), "resolve host aliases"),
            (!self.config.files.is_empty(), "mount configuration files"),
            (self.config.has_standalone_check(), "run the health checks of process types"),
            (self.config.volumes.iter().any(|volume| volume.shared), "share volumes"),
        ];
        features.into_iter().find_map(|(is_used, feature)| is_used.then_some(feature))
    }
}
