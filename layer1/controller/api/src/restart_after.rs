//! The time for which a job may fail its health check before it is restarted.
//!
//! It has its own key in the release's metadata.

use std::time::Duration;

use crate::{CommandCheck, HealthCheck, Job, Release, SettingError};

/// The start of the metadata keys `restart-after:TYPE`. The value is in seconds, and 0 means never.
pub const META_RESTART_AFTER: &str = "restart-after:";
/// The setting of a health check that is added or changed.
pub const DEFAULT_RESTART_AFTER: Duration = Duration::from_secs(60);
pub const MAX_RESTART_AFTER: Duration = Duration::from_secs(3600);
/// Job records have no field for the cause of a stop. The scheduler begins [`Job::host_error`] with this text.
pub const UNHEALTHY_PREFIX: &str = "it failed its health check for ";

pub fn key(process_type: &str) -> String {
    format!("{META_RESTART_AFTER}{process_type}")
}

/// Parses the value of a metadata key. `None` if it is invalid.
pub fn parse_restart_after(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_secs).filter(|time| *time <= MAX_RESTART_AFTER)
}

impl Release {
    /// `None` if unhealthy jobs of the process type are not restarted.
    pub fn restart_after(&self, process_type: &str) -> Option<Duration> {
        parse_restart_after(self.meta.get(&key(process_type))?).filter(|time| !time.is_zero())
    }

    /// Sets the time for a process type. Zero means never.
    ///
    /// # Errors
    /// If the time is not a whole number of seconds, or above the limit.
    pub fn set_restart_after(
        &mut self,
        process_type: &str,
        time: Duration,
    ) -> Result<(), SettingError> {
        if time > MAX_RESTART_AFTER || time.subsec_nanos() != 0 {
            return Err(SettingError::RestartAfter(MAX_RESTART_AFTER.as_secs()));
        }
        self.meta.insert(key(process_type), time.as_secs().to_string());
        Ok(())
    }

    /// Gives the default to each process type without a setting whose HTTP or command check is new or differs from
    /// `previous`. A type that has lost such a check loses the setting too.
    pub fn default_restart_after(&mut self, previous: &Self) {
        let names = Vec::from_iter(self.processes.keys().chain(previous.processes.keys()).cloned());
        for name in names {
            let checks = self.explicit_checks(&name);
            if checks == previous.explicit_checks(&name) {
                continue;
            }
            if checks == (None, None) {
                self.meta.remove(&key(&name));
            } else {
                let default = DEFAULT_RESTART_AFTER.as_secs().to_string();
                self.meta.entry(key(&name)).or_insert(default);
            }
        }
    }

    /// Whether jobs of the process type have a health check, including the default one of a port.
    pub fn has_check(&self, process_type: &str) -> bool {
        self.processes.get(process_type).is_some_and(|process| process.check().is_some())
            || self.explicit_checks(process_type).0.is_some()
    }

    fn explicit_checks(&self, process_type: &str) -> (Option<CommandCheck>, Option<HealthCheck>) {
        let Some(process) = self.processes.get(process_type) else { return (None, None) };
        let command = self.run_settings(process_type).check;
        let is_disabled = command.as_ref().is_some_and(|check| check.disable);
        let of_port = process.check().filter(|check| match check.kind.as_str() {
            "" | "tcp" => false,
            "command" => !is_disabled,
            _ => !check.startup_only,
        });
        (command.filter(|_| !is_disabled), of_port.cloned())
    }
}

impl Job {
    /// Why it was stopped, if that was because it failed its health check.
    pub fn unhealthy_reason(&self) -> Option<&str> {
        self.host_error.as_deref().filter(|reason| reason.starts_with(UNHEALTHY_PREFIX))
    }
}
