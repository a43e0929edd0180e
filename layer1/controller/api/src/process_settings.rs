//! The settings of a process type that users change: its health check and its stop timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use host_api::MAX_STOP_TIMEOUT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{HealthCheck, Nanoseconds, ProcessType};

/// The stop timeout of a process type that has none set.
pub const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest path, host or expected text of a health check, in bytes.
const MAX_CHECK_TEXT: usize = 1024;
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_CHECK_TIMEOUT: Duration = Duration::from_secs(600);
const HTTP: &str = "http";

/// The settings of a process type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessSettings {
    #[serde(rename = "type")]
    pub process_type: String,
    /// Null if its jobs are up as soon as they run.
    pub check: Option<HealthCheck>,
    /// Nanoseconds for which a job may fail its health check before it is restarted. Absent if it is never restarted.
    #[serde(skip_serializing_if = "crate::wire::absent")]
    pub restart_after: Nanoseconds,
    /// The stop timeout in effect, in nanoseconds.
    pub stop_timeout: Nanoseconds,
    /// What it overrides of the image. Its `check` takes precedence. Viewers get no commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<crate::RunSettings>,
}

/// The settings of a health check that a request can set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewHealthCheck {
    /// `http`.
    #[serde(rename = "type")]
    pub kind: String,
    pub path: String,
    /// The request's `Host` header.
    pub host: String,
    /// The expected HTTP status.
    pub status: u16,
    /// Text that the response must contain.
    #[serde(rename = "match")]
    pub expect_text: String,
    /// Nanoseconds from one check to the next.
    pub interval: Nanoseconds,
    /// Consecutive results that change the status.
    pub threshold: u32,
    /// Nanoseconds that one check may take; 0 means 10 seconds.
    pub timeout: Nanoseconds,
    /// Additional headers of the request.
    pub headers: BTreeMap<String, String>,
    /// After the first success, the port only has to accept connections.
    pub startup_only: bool,
    /// Nanoseconds for which a job may fail the check before it is restarted; 0 means never. If it is absent, the
    /// process type keeps its setting, or gets 60 seconds if it has none and the check changes.
    pub restart_after: Option<Nanoseconds>,
}

impl From<NewHealthCheck> for HealthCheck {
    fn from(check: NewHealthCheck) -> Self {
        Self {
            kind: check.kind,
            path: check.path,
            host: check.host,
            status: check.status,
            expect_text: check.expect_text,
            interval: check.interval,
            threshold: check.threshold,
            timeout: check.timeout,
            headers: check.headers,
            startup_only: check.startup_only,
            ..Self::default()
        }
    }
}

/// The time from SIGTERM to SIGKILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StopTimeout {
    /// The timeout in nanoseconds.
    pub stop_timeout: Nanoseconds,
}

/// Why a setting is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error(
        "it has no port to check: only `web` and process types whose name ends in `-web` get one"
    )]
    NoPort,
    #[error("invalid check type {0:?}: expected http")]
    Kind(String),
    #[error("invalid path {0:?}: expected a URL path without spaces, for example /up")]
    Path(String),
    #[error("invalid host {0:?}: expected a host name, for example shop.example.com")]
    Host(String),
    #[error("invalid status {0}: expected 200 to 599")]
    Status(u16),
    #[error("the expected text is longer than {MAX_CHECK_TEXT} bytes")]
    Text,
    #[error("invalid interval: expected 1 to {} seconds", MAX_CHECK_INTERVAL.as_secs())]
    Interval,
    #[error("invalid timeout: expected 1 to {} seconds", MAX_CHECK_TIMEOUT.as_secs())]
    Timeout,
    #[error("{0}")]
    Header(String),
    #[error("invalid stop timeout: expected 1 to {} seconds", MAX_STOP_TIMEOUT.as_secs())]
    StopTimeout,
    #[error("a command contains a NUL character")]
    Nul,
    #[error("invalid user {0:?}: expected USER[:GROUP], for example www-data or 1000:1000")]
    User(String),
    #[error("invalid working directory {0:?}: expected an absolute path")]
    WorkingDir(String),
    #[error("invalid stop signal {0:?}: expected a name such as SIGQUIT, or a number")]
    StopSignal(String),
    #[error("invalid duration in the health check: expected at most {0} seconds")]
    CheckTime(u64),
    #[error("invalid number of retries: expected at most {0}")]
    Retries(u32),
    #[error("invalid restart time: expected 1 to {0} whole seconds, or 0 for never")]
    RestartAfter(u64),
    #[error(
        "it has no health check, so its jobs cannot be unhealthy: add one with `flynn check set`"
    )]
    NoCheck,
}

impl ProcessType {
    /// The health check of its first port with a service.
    pub fn check(&self) -> Option<&HealthCheck> {
        self.ports.iter().find_map(|port| port.service.as_ref())?.check.as_ref()
    }

    /// Sets an HTTP health check, or with `None` the default one, which only connects.
    ///
    /// # Errors
    /// If the process type has no port with a service, or the check is invalid.
    pub fn set_check(&mut self, check: Option<HealthCheck>) -> Result<(), SettingError> {
        let service = self.ports.iter_mut().find_map(|port| port.service.as_mut());
        let service = service.ok_or(SettingError::NoPort)?;
        service.check = Some(match check {
            Some(check) => validate_check(check)?,
            None => HealthCheck { kind: "tcp".to_owned(), ..HealthCheck::default() },
        });
        Ok(())
    }

    /// How long open requests may take to finish, and then how long the process may take to exit.
    pub fn effective_stop_timeout(&self) -> Duration {
        effective_stop_timeout(self.stop_timeout)
    }

    /// Sets the stop timeout, or with `None` the default.
    ///
    /// # Errors
    /// If it is below a second or above what hosts allow.
    pub fn set_stop_timeout(&mut self, timeout: Option<Duration>) -> Result<(), SettingError> {
        let allowed = Duration::from_secs(1)..=MAX_STOP_TIMEOUT;
        if timeout.is_some_and(|timeout| !allowed.contains(&timeout)) {
            return Err(SettingError::StopTimeout);
        }
        self.stop_timeout = timeout.unwrap_or_default().into();
        Ok(())
    }

    /// The paths of its volumes that outlive a job.
    pub fn persistent_volumes(&self) -> impl Iterator<Item = &str> {
        let persistent = self.volumes.iter().filter(|volume| !volume.delete_on_stop);
        persistent.map(|volume| volume.path.as_str())
    }
}

impl crate::Strategy {
    /// Parses the name of a strategy that works for any app. The others need the cooperation of its jobs.
    ///
    /// # Errors
    /// A message that lists the valid names.
    pub fn for_apps(name: &str) -> Result<Self, String> {
        let all = [Self::AllAtOnce, Self::OneByOne, Self::InBatches, Self::OneDownOneUp];
        all.into_iter().find(|strategy| strategy.as_str() == name).ok_or_else(|| {
            format!(
                "invalid strategy {name:?}: expected one of {}",
                all.map(Self::as_str).join(", ")
            )
        })
    }
}

/// The stop timeout that a host applies for a stored value.
pub fn effective_stop_timeout(stored: Nanoseconds) -> Duration {
    match stored.duration() {
        Duration::ZERO => DEFAULT_STOP_TIMEOUT,
        timeout => timeout.min(MAX_STOP_TIMEOUT),
    }
}

/// Path and host go into the request unescaped.
fn validate_check(check: HealthCheck) -> Result<HealthCheck, SettingError> {
    let is_token = |text: &str| {
        text.len() <= MAX_CHECK_TEXT && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let intervals = Duration::from_secs(1)..=MAX_CHECK_INTERVAL;
    let timeouts = Duration::from_secs(1)..=MAX_CHECK_TIMEOUT;
    check.validate_headers().map_err(SettingError::Header)?;
    if !["", HTTP].contains(&check.kind.as_str()) {
        Err(SettingError::Kind(check.kind))
    } else if !check.path.starts_with('/') || !is_token(&check.path) {
        Err(SettingError::Path(check.path))
    } else if check.host.contains('/') || !is_token(&check.host) {
        Err(SettingError::Host(check.host))
    } else if check.status != 0 && !(200..600).contains(&check.status) {
        Err(SettingError::Status(check.status))
    } else if check.expect_text.len() > MAX_CHECK_TEXT {
        Err(SettingError::Text)
    } else if check.interval.0 != 0 && !intervals.contains(&check.interval.duration()) {
        Err(SettingError::Interval)
    } else if check.timeout.0 != 0 && !timeouts.contains(&check.timeout.duration()) {
        Err(SettingError::Timeout)
    } else {
        Ok(HealthCheck { kind: HTTP.to_owned(), ..check })
    }
}

/// Explains why a release command or another one-off job cannot store files at the paths of volumes that are not shared.
pub fn read_only_volumes_note(release: &crate::Release, command: &str) -> Option<String> {
    let volumes: Vec<String> = release.undecided_volumes().map(|name| name.to_string()).collect();
    let first = volumes.first()?;
    Some(format!(
        "{command} runs without the app's volumes ({}), and cannot store files there. To share one with it: \
         `flynn volume add {first}`. To let it write temporary files: `flynn volume add --per-job {first}`",
        volumes.join(", ")
    ))
}
