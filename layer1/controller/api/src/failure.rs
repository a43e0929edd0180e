//! The cause of a failed build or start, as data (docs/adr/0047-failures-as-data.md).

mod job;
mod output;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::job::{FailedJob, OUT_OF_MEMORY, PRUNED_COMMAND_HINT};
pub use self::output::{error_line, is_error_line, is_out_of_memory_line};
use crate::ConsentRequired;
use crate::names::text_enum;

/// A report is an operating system command for terminals, which ignore those that they do not know.
const REPORT_START: &str = "\x1b]flynn-failure;";
const REPORT_END: char = '\x07';
/// The limits of a failure's texts, in characters, and of its lists.
const MAX_SENTENCE: usize = 600;
pub const MAX_LINE: usize = 300;
pub const MAX_LINES: usize = 24;
const MAX_NAMES: usize = 8;

text_enum! {
    /// What went wrong. Later versions add kinds: treat an unknown one as `other`.
    FailureKind {
        RepositoryNotFound = "repository-not-found",
        BranchNotFound = "branch-not-found",
        ImageNotPulled = "image-not-pulled",
        /// `directories` has the candidates.
        WrongDirectory = "wrong-directory",
        NotRecognized = "not-recognized",
        ComposeFile = "compose-file",
        /// A file or variable that configures the build is invalid.
        InvalidSettings = "invalid-settings",
        DependencyNotFound = "dependency-not-found",
        StaleLockFile = "stale-lock-file",
        /// A compiler or build script has failed.
        BuildError = "build-error",
        BuildOutOfMemory = "build-out-of-memory",
        BuildDiskFull = "build-disk-full",
        BuildTimeout = "build-timeout",
        ReleaseCommand = "release-command",
        /// `variables` has the names.
        MissingVariable = "missing-variable",
        /// `provider` is the engine.
        MissingDatabase = "missing-database",
        WrongPort = "wrong-port",
        LoopbackOnly = "loopback-only",
        CommandNotFound = "command-not-found",
        OutOfMemory = "out-of-memory",
        /// A job or build was killed within its own limit.
        HostOutOfMemory = "host-out-of-memory",
        Crash = "crash",
        /// The process did not crash, but did not become ready either.
        NotStarted = "not-started",
        /// `consent` has what would allow it.
        ConsentRequired = "consent-required",
        Other = "other",
    }
}

#[expect(clippy::derivable_impls, reason = "the macro defines the enum")]
impl Default for FailureKind {
    fn default() -> Self {
        Self::Other
    }
}

impl FailureKind {
    /// A heading. It has nothing of the app's, so it may be shown to anybody.
    pub fn title(self) -> &'static str {
        match self {
            Self::RepositoryNotFound => "The repository is private or does not exist",
            Self::BranchNotFound => "The branch does not exist",
            Self::ImageNotPulled => "The image cannot be pulled",
            Self::WrongDirectory => "The app is in another directory",
            Self::NotRecognized => "No app was found in the source",
            Self::ComposeFile => "The source is a compose project",
            Self::InvalidSettings => "A build setting is invalid",
            Self::DependencyNotFound => "A dependency was not found",
            Self::StaleLockFile => "The lock file is out of date",
            Self::BuildError => "A build step failed",
            Self::BuildOutOfMemory => "The build ran out of memory",
            Self::BuildDiskFull => "The build ran out of disk space",
            Self::BuildTimeout => "The build timed out",
            Self::ReleaseCommand => "The release command failed",
            Self::MissingVariable => "The app needs a variable",
            Self::MissingDatabase => "The app needs a database",
            Self::WrongPort => "The app listens on the wrong port",
            Self::LoopbackOnly => "The app listens only on localhost",
            Self::CommandNotFound => "The start command was not found",
            Self::OutOfMemory => "The app ran out of memory",
            Self::HostOutOfMemory => "The host ran out of memory",
            Self::Crash => "The app crashed",
            Self::NotStarted => "The app did not start",
            Self::ConsentRequired => "The app would expose or lose data",
            Self::Other => "The build or its deployment failed",
        }
    }
}

/// Why a build or the start of a job failed. It quotes the app's output, which viewers may read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Failure {
    #[serde(deserialize_with = "known_or_other")]
    pub kind: FailureKind,
    /// The cause in one line, such as the compiler's first error.
    pub summary: String,
    /// What the user should do next.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hint: String,
    /// The step of the build that failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// The last lines of output.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
    /// The directories of the repository that look like apps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<String>,
    /// The variables that the output names and the app lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub variables: Vec<String>,
    /// The provider of the missing database.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub provider: String,
    /// The process type of the job that failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub process_type: String,
    /// The port on which the app listens, if setting `PORT` to it is a fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The limit of memory or disk space that was reached, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The consent that would allow what was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consent: Option<ConsentRequired>,
}

impl Failure {
    pub fn new(kind: FailureKind, summary: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { kind, summary: summary.into(), hint: hint.into(), ..Self::default() }
    }

    /// Applies the limits, and removes control characters.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let cut = |text: &mut String, length| {
            let spaced = text.chars().map(|c| if c == '\n' || c == '\t' { ' ' } else { c });
            *text = spaced.filter(|c| !c.is_control()).take(length).collect();
        };
        self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
        // A shortened name would be a wrong one.
        for names in [&mut self.directories, &mut self.variables] {
            names.retain(|name| name.len() <= MAX_LINE && !name.contains(char::is_control));
            names.truncate(MAX_NAMES);
        }
        self.consent.take_if(|consent| {
            let texts = [&consent.app, &consent.subject];
            texts.iter().any(|text| text.len() > MAX_LINE || text.contains(char::is_control))
        });
        cut(&mut self.summary, MAX_SENTENCE);
        cut(&mut self.hint, MAX_SENTENCE);
        let short = [&mut self.step, &mut self.provider, &mut self.process_type];
        short.into_iter().chain(&mut self.lines).for_each(|text| cut(text, MAX_LINE));
        self
    }

    /// The form in which a build job writes it to standard error.
    pub fn to_report(&self) -> String {
        let json = serde_json::to_string(&self.clone().bounded()).unwrap_or_default();
        format!("{REPORT_START}{json}{REPORT_END}")
    }

    /// The last report in a build job's standard error.
    pub fn from_report(stderr: &str) -> Option<Self> {
        let (json, _) = stderr.rsplit_once(REPORT_START)?.1.split_once(REPORT_END)?;
        serde_json::from_str(json).ok().map(Self::bounded)
    }
}

fn known_or_other<'de, D: serde::Deserializer<'de>>(from: D) -> Result<FailureKind, D::Error> {
    Ok(String::deserialize(from)?.parse().unwrap_or_default())
}
