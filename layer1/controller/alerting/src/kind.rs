//! The kinds of alerts.

use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    CrashLoop,
    OutOfMemory,
    Unhealthy,
    DeploymentFailed,
    PushNotBuilt,
    ErrorRate,
    CertificateExpiring,
    DiskFull,
    HostLost,
    Failover,
    BackupFailed,
    BackupMissing,
    ScheduleFailed,
    ScheduleMissed,
    ComponentFailing,
    DatabaseSpace,
    DatabaseProblem,
}

impl Kind {
    pub const ALL: [Self; 17] = [
        Self::CrashLoop,
        Self::OutOfMemory,
        Self::Unhealthy,
        Self::DeploymentFailed,
        Self::PushNotBuilt,
        Self::ErrorRate,
        Self::CertificateExpiring,
        Self::DiskFull,
        Self::HostLost,
        Self::Failover,
        Self::BackupFailed,
        Self::BackupMissing,
        Self::ScheduleFailed,
        Self::ScheduleMissed,
        Self::ComponentFailing,
        Self::DatabaseSpace,
        Self::DatabaseProblem,
    ];

    /// The name in the database and in webhooks.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::CrashLoop => "crash-loop",
            Self::OutOfMemory => "out-of-memory",
            Self::Unhealthy => "unhealthy",
            Self::DeploymentFailed => "deployment-failed",
            Self::PushNotBuilt => "push-not-built",
            Self::ErrorRate => "error-rate",
            Self::CertificateExpiring => "certificate-expiring",
            Self::DiskFull => "disk-full",
            Self::HostLost => "host-lost",
            Self::Failover => "failover",
            Self::BackupFailed => "backup-failed",
            Self::BackupMissing => "backup-missing",
            Self::ScheduleFailed => "schedule-failed",
            Self::ScheduleMissed => "schedule-missed",
            Self::ComponentFailing => "component-failing",
            Self::DatabaseSpace => "database-space",
            Self::DatabaseProblem => "database-problem",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    /// Why an alert of this kind is over.
    pub fn resolution(self) -> &'static str {
        match self {
            Self::CrashLoop => "the process has stopped crashing",
            Self::OutOfMemory => "the process has not run out of memory again",
            Self::Unhealthy => "no further job had to be restarted",
            Self::DeploymentFailed => "a later deployment succeeded, or the app was deleted",
            Self::PushNotBuilt => {
                "a later build succeeded or was canceled, or the branch was disconnected"
            }
            Self::ErrorRate => "the rate of 5xx responses is low again",
            Self::CertificateExpiring => "the certificate was replaced or is no longer used",
            Self::DiskFull => "the disk has free space again, or the host was removed",
            Self::HostLost => "the host responds again, or was removed",
            Self::Failover => "the database has recovered, or was removed",
            Self::BackupFailed | Self::BackupMissing => "backups succeed again, or were disabled",
            Self::ScheduleFailed => "a later run succeeded, or the schedule was paused or removed",
            Self::ScheduleMissed => "a later run started, or the schedule was paused or removed",
            Self::ComponentFailing => "the component works again",
            Self::DatabaseSpace => "the server has free space again, or can grow",
            Self::DatabaseProblem => "the database works normally again, or was removed",
        }
    }

    /// How long a problem must last before the alert fires, and how long it must be over before the alert is
    /// resolved. Rules that look at a window of time need no delay.
    pub(crate) fn delays(self) -> (Duration, Duration) {
        match self {
            Self::CrashLoop
            | Self::OutOfMemory
            | Self::Unhealthy
            | Self::DeploymentFailed
            | Self::CertificateExpiring
            | Self::ScheduleFailed
            | Self::ScheduleMissed
            | Self::DatabaseSpace
            | Self::Failover => (Duration::ZERO, Duration::ZERO),
            Self::DatabaseProblem => (Duration::ZERO, 5 * MINUTE),
            Self::PushNotBuilt => (MINUTE, Duration::ZERO),
            Self::ErrorRate => (Duration::ZERO, 5 * MINUTE),
            Self::HostLost | Self::ComponentFailing => (MINUTE, MINUTE),
            Self::DiskFull => (MINUTE, 5 * MINUTE),
            Self::BackupFailed => (2 * MINUTE, 2 * MINUTE),
            Self::BackupMissing => (15 * MINUTE, Duration::ZERO),
        }
    }
}
