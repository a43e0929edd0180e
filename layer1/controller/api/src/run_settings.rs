//! Settings of a process type that override those of the image, with Docker's rules.
//!
//! They are in the release's metadata, and they are combined with the image only when
//! a job starts, so that they apply to later images too.

use std::time::Duration;

use kit_oci::ImageFacts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::text_enum;
use crate::wire::absent;
use crate::{HealthCheck, Nanoseconds, Release, SettingError};

/// The start of the metadata keys `process:TYPE`. The value is the type's [`RunSettings`] as JSON.
pub const META_RUN_SETTINGS: &str = "process:";

const MAX_CHECK_TIME: Duration = Duration::from_secs(3600);
const MAX_RETRIES: u32 = 10_000;
/// Docker's default for the interval and the timeout.
const DEFAULT_CHECK_TIME: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;
/// Shorter intervals are raised to this, because each check starts a process.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// What a process type overrides of its image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RunSettings {
    /// Replaces the image's ENTRYPOINT, and discards its CMD. An empty list removes it.
    #[serde(skip_serializing_if = "absent")]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's CMD, or the process type's command. It follows the entrypoint.
    #[serde(skip_serializing_if = "absent")]
    pub command: Option<Vec<String>>,
    /// `USER[:GROUP]`, as names in the image or as numbers.
    #[serde(skip_serializing_if = "absent")]
    pub user: String,
    /// The absolute path of the directory in which the process starts.
    #[serde(skip_serializing_if = "absent")]
    pub working_dir: String,
    /// The signal that stops the process, such as `SIGQUIT`.
    #[serde(skip_serializing_if = "absent")]
    pub stop_signal: String,
    /// Replaces the health check of the type's port. It also works without a port.
    #[serde(skip_serializing_if = "absent")]
    pub check: Option<CommandCheck>,
}

/// A health check that runs a command in the job. Absent values are those of the image's HEALTHCHECK, or else Docker's
/// defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CommandCheck {
    /// Run no command, not even the image's HEALTHCHECK.
    #[serde(skip_serializing_if = "absent")]
    pub disable: bool,
    /// The program and its arguments. Exit status 0 is healthy.
    #[serde(skip_serializing_if = "absent")]
    pub command: Vec<String>,
    /// Nanoseconds from one check to the next.
    #[serde(skip_serializing_if = "absent")]
    pub interval: Nanoseconds,
    /// Nanoseconds that one check may take.
    #[serde(skip_serializing_if = "absent")]
    pub timeout: Nanoseconds,
    /// Nanoseconds that the process may need to start. Deployments wait at least this long.
    #[serde(skip_serializing_if = "absent")]
    pub start_period: Nanoseconds,
    /// Nanoseconds between checks until the first success; one second by default.
    #[serde(skip_serializing_if = "absent")]
    pub start_interval: Nanoseconds,
    /// Consecutive failures after which the job is unhealthy.
    #[serde(skip_serializing_if = "absent")]
    pub retries: u32,
}

text_enum! {
    /// One of the settings that override the image's.
    RunSetting {
        Entrypoint = "entrypoint",
        Command = "command",
        User = "user",
        WorkingDir = "working_dir",
        StopSignal = "stop_signal",
        Check = "check",
    }
}

/// A change of a process type's settings. Settings that it does not name are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RunSettingsChange {
    pub set: RunSettings,
    /// The settings that return to the image's values.
    #[serde(skip_serializing_if = "absent")]
    pub unset: Vec<RunSetting>,
    /// Nanoseconds for which a job may fail its health check, of any kind, before it is restarted; 0 means never.
    #[serde(skip_serializing_if = "absent")]
    pub restart_after: Option<Nanoseconds>,
}

impl RunSettingsChange {
    pub fn apply(self, settings: &mut RunSettings) {
        for setting in self.unset {
            match setting {
                RunSetting::Entrypoint => settings.entrypoint = None,
                RunSetting::Command => settings.command = None,
                RunSetting::User => settings.user.clear(),
                RunSetting::WorkingDir => settings.working_dir.clear(),
                RunSetting::StopSignal => settings.stop_signal.clear(),
                RunSetting::Check => settings.check = None,
            }
        }
        let (new, old) = (self.set, std::mem::take(settings));
        let or = |new: String, old| if new.is_empty() { old } else { new };
        *settings = RunSettings {
            entrypoint: new.entrypoint.or(old.entrypoint),
            command: new.command.or(old.command),
            user: or(new.user, old.user),
            working_dir: or(new.working_dir, old.working_dir),
            stop_signal: or(new.stop_signal, old.stop_signal),
            check: new.check.or(old.check),
        };
    }
}

impl RunSettings {
    /// Checks what does not depend on the image.
    ///
    /// # Errors
    /// If a value is invalid.
    pub fn validate(&self) -> Result<(), SettingError> {
        let Self { entrypoint, command, user, working_dir, stop_signal, check } = self;
        let commands = entrypoint.iter().chain(command).chain(check.iter().map(|it| &it.command));
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_graphic());
        let is_user = user.split(':').count() <= 2 && user.split(':').all(is_name);
        let is_directory = working_dir.starts_with('/') && !working_dir.contains(char::is_control);
        if commands.flatten().any(|word| word.contains('\0')) {
            Err(SettingError::Nul)
        } else if !user.is_empty() && !is_user {
            Err(SettingError::User(user.clone()))
        } else if !working_dir.is_empty() && !is_directory {
            Err(SettingError::WorkingDir(working_dir.clone()))
        } else if !stop_signal.is_empty() && stop_signal.parse::<kit_oci::Signal>().is_err() {
            Err(SettingError::StopSignal(stop_signal.clone()))
        } else {
            check.as_ref().map_or(Ok(()), CommandCheck::validate)
        }
    }

    /// Removes the commands, which often contain passwords.
    pub fn redact(&mut self) {
        (self.entrypoint, self.command) = (None, None);
        self.check.iter_mut().for_each(|check| check.command.clear());
    }
}

impl CommandCheck {
    fn validate(&self) -> Result<(), SettingError> {
        let times = [self.interval, self.timeout, self.start_period, self.start_interval];
        if times.iter().any(|time| time.0 < 0 || time.duration() > MAX_CHECK_TIME) {
            Err(SettingError::CheckTime(MAX_CHECK_TIME.as_secs()))
        } else if self.retries > MAX_RETRIES {
            Err(SettingError::Retries(MAX_RETRIES))
        } else {
            Ok(())
        }
    }

    /// The check with the image's values and the defaults. `None` if there is no command to run.
    pub(crate) fn resolve(&self, image: &ImageFacts) -> Option<Self> {
        let image = image.health.as_ref();
        let time = |own: Nanoseconds, of_image: Option<Duration>, default: Duration| match own.0 {
            0 => of_image.unwrap_or(default),
            _ => own.duration(),
        };
        let command = Some(&self.command).filter(|command| !command.is_empty());
        let command = command.or(image.map(|it| &it.args)).filter(|_| !self.disable)?;
        let interval = time(self.interval, image.map(|it| it.interval), DEFAULT_CHECK_TIME);
        let start_period = time(self.start_period, image.map(|it| it.start_period), Duration::ZERO);
        let retries = Some(self.retries).filter(|retries| *retries > 0);
        Some(Self {
            disable: false,
            command: command.clone(),
            interval: interval.max(MIN_INTERVAL).into(),
            timeout: time(self.timeout, image.map(|it| it.timeout), DEFAULT_CHECK_TIME).into(),
            start_period: start_period.into(),
            start_interval: match self.start_interval.0 {
                0 => self.start_interval,
                _ => self.start_interval.duration().max(MIN_INTERVAL).into(),
            },
            retries: retries.or(image.map(|it| it.retries)).unwrap_or(DEFAULT_RETRIES),
        })
    }

    /// The time after which Docker would consider a process unhealthy that has never passed the check.
    pub(crate) fn time_to_healthy(&self) -> Duration {
        let failures = self.interval.duration().saturating_mul(self.retries);
        self.start_period.duration().saturating_add(failures).min(MAX_CHECK_TIME)
    }
}

impl From<CommandCheck> for HealthCheck {
    fn from(check: CommandCheck) -> Self {
        Self {
            kind: "command".to_owned(),
            command: check.command,
            interval: check.interval,
            timeout: check.timeout,
            threshold: check.retries,
            start_interval: check.start_interval,
            standalone: true,
            ..Self::default()
        }
    }
}

impl Release {
    /// The settings of a process type. The controller refuses new releases with invalid ones.
    pub fn run_settings(&self, process_type: &str) -> RunSettings {
        let text = self.meta.get(&format!("{META_RUN_SETTINGS}{process_type}"));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub fn set_run_settings(&mut self, process_type: &str, settings: &RunSettings) {
        let key = format!("{META_RUN_SETTINGS}{process_type}");
        if *settings == RunSettings::default() {
            self.meta.remove(&key);
        } else {
            self.meta.insert(key, serde_json::to_string(settings).unwrap_or_default());
        }
    }

    /// The process types that have such settings.
    pub fn types_with_run_settings(&self) -> Vec<String> {
        let names = self.meta.keys().filter_map(|key| key.strip_prefix(META_RUN_SETTINGS));
        names.map(str::to_owned).collect()
    }
}
