//! Whether a job that exits by itself is replaced. If it is not, its process type's count is reduced.
//!
//! The setting has its own key in the release's metadata.

use kit_oci::ImageFacts;

use crate::{Artifact, Release};

/// The exits after which a job is replaced. One that the platform stops or loses always is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

fn key(process_type: &str) -> String {
    format!("restart-policy:{process_type}")
}

impl Release {
    /// Whether a job of the process type that exits by itself with this status is not replaced.
    pub fn completes(&self, process_type: &str, exit_status: Option<i32>) -> bool {
        match self.meta.get(&key(process_type)).map(String::as_str) {
            Some("no") => exit_status.is_some(),
            Some("on-failure") => exit_status == Some(0),
            Some(_) | None => false,
        }
    }

    /// Whether the process type is meant to keep running, because it has a port or a health check. The image's
    /// HEALTHCHECK counts only for the image's own command: a migration often runs in the image of a server.
    pub fn is_server(&self, process_type: &str, image: Option<&Artifact>) -> bool {
        let settings = self.run_settings(process_type);
        let runs_default = settings.entrypoint.is_none() && settings.command.is_none();
        let manifest = image.filter(|_| runs_default).and_then(|image| image.manifest.clone());
        let manifest = manifest.and_then(|json| serde_json::from_value(json).ok());
        let facts = manifest.as_ref().map(ImageFacts::from_manifest).unwrap_or_default();
        self.processes.get(process_type).is_some_and(|process| !process.ports.is_empty())
            || settings.check.is_some_and(|check| check.resolve(&facts).is_some())
    }

    pub fn set_restart_policy(&mut self, process_type: &str, policy: RestartPolicy) {
        let value = match policy {
            RestartPolicy::Always => None,
            RestartPolicy::OnFailure => Some("on-failure"),
            RestartPolicy::Never => Some("no"),
        };
        self.meta.remove(&key(process_type));
        self.meta.extend(value.map(|value| (key(process_type), value.to_owned())));
    }
}
