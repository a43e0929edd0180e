//! Builds of a push, a git URL, an image reference or an uploaded archive (docs/adr/0030-unattended-builds.md).

use std::collections::BTreeMap;
use std::fmt;

use kit_ids::{AppId, ArtifactId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::text_enum;
use crate::{ArtifactInput, Timestamp};

/// The largest archive that `POST /apps/A/builds/archive` accepts, in bytes.
pub const MAX_BUILD_ARCHIVE: usize = 2 << 20;

/// The header with which a push names its build when it creates or deploys a release.
pub const BUILD_HEADER: &str = "flynn-build";

text_enum! {
    /// The state of a build. All but the first two are final.
    BuildState {
        Queued = "queued",
        Running = "running",
        /// The release or compose project is deployed, or the artifact is stored.
        Succeeded = "succeeded",
        Failed = "failed",
        Canceled = "canceled",
        /// A newer build replaced it in the queue.
        Superseded = "superseded",
    }
}

impl BuildState {
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}

text_enum! {
    /// What a build is made from.
    BuildKind {
        Git = "git",
        Image = "image",
        Archive = "archive",
    }
}

/// A repository, and the branch, tag or commit to build.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GitSource {
    /// An HTTPS URL may contain a user name and password.
    #[schemars(extend("x-required" = true))]
    pub url: String,
    /// Empty for the repository's default branch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reference: String,
}

impl GitSource {
    /// Splits `URL[#REF]`. The controller validates the parts.
    pub fn parse(text: &str) -> Self {
        let (url, reference) = text.trim().split_once('#').unwrap_or((text.trim(), ""));
        Self { url: url.to_owned(), reference: reference.to_owned() }
    }

    /// The opposite of [`Self::parse`].
    pub fn location(&self) -> String {
        let separator = if self.reference.is_empty() { "" } else { "#" };
        format!("{}{separator}{}", self.url, self.reference)
    }
}

/// Leaves out the URL, which may contain a password.
impl fmt::Debug for GitSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GitSource").field("reference", &self.reference).finish_non_exhaustive()
    }
}

/// The source of a build: either `git` or `image`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewBuild {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git: Option<GitSource>,
    /// Such as `nginx:1.27`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The port that the image's server listens on. It becomes the app's variable `PORT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// A build and its deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Build {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub app: AppId,
    /// Counts the app's builds from 1. Paths accept it in place of the ID.
    #[schemars(range(min = 0))]
    pub number: i64,
    pub state: BuildState,
    pub kind: BuildKind,
    /// `URL[#REF]` without credentials, an image reference, `archive`, `build context`, or `git push`.
    pub source: String,
    /// Empty, like `message` and `author`, until the repository has been fetched.
    pub commit: String,
    /// The first line of the commit message.
    pub message: String,
    /// The author of the commit.
    pub author: String,
    pub requested_by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// The result of a build for a compose service, which creates no release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact: Option<ArtifactId>,
    /// Why the build did not succeed.
    pub error: String,
    /// The cause of a failed build or deployment, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<crate::Failure>>,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
}

impl Build {
    /// The source of a build of a pushed commit. Its kind is `git`.
    pub const PUSHED: &str = "git push";

    pub fn is_of_push(&self) -> bool {
        self.source == Self::PUSHED
    }
}

/// One event of a build's output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildOutput {
    /// The number of bytes up to the end of this text. It is the event's ID, after which a stream resumes.
    #[schemars(range(min = 0))]
    pub position: i64,
    /// Whole lines, without escape sequences.
    pub text: String,
    /// The finished build, in the last event only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
}

/// The result of clearing an app's build cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClearedCache {
    /// False if the app had no cache.
    pub existed: bool,
}

/// The key with which an app's builds fetch over SSH.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeployKey {
    /// A line of an `authorized_keys` file.
    pub public_key: String,
    pub fingerprint: String,
    /// The host keys that earlier builds have seen, as lines of a `known_hosts` file.
    pub known_hosts: String,
    pub created_at: Timestamp,
}

/// A user name and password for fetching over HTTP. Debug output contains neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitCredential {
    pub username: String,
    pub password: String,
}

impl fmt::Debug for GitCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GitCredential").finish_non_exhaustive()
    }
}

/// The source of a build, as the controller stores it and gitreceive gets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum BuildInput {
    Git {
        git: GitSource,
        /// Exactly this commit is built, even if the reference has moved.
        commit: Option<String>,
        credential: Option<GitCredential>,
    },
    Image {
        image: String,
        port: Option<u16>,
    },
    /// A commit of the app's own repository.
    Push {
        commit: String,
    },
    Archive {
        /// A tar archive in hexadecimal.
        hex: String,
    },
    Artifact(ArtifactInput),
}

/// A build that one gitreceive job runs. It keeps the claim by sending a `BuildReport` every few seconds.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct BuildClaim {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub app: AppId,
    /// The source, with its credential.
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub input: BuildInput,
    /// Has the requester's role on the app until the build finishes. It also identifies the claim.
    pub token: String,
    /// The length of the output so far.
    #[schemars(range(min = 0))]
    pub position: i64,
    /// The private deploy key in OpenSSH's format. Empty unless the URL is an SSH URL.
    pub private_key: String,
    pub known_hosts: String,
    /// Variables that the build and its release get on top of the app's.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

impl fmt::Debug for BuildClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BuildClaim").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A build that gitreceive starts at once, for a client that stays connected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewPush {
    /// Absent if the source is an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<FetchedCommit>,
}

/// The build of a push. Like a `BuildClaim`, it is kept by sending a `BuildReport` every few seconds.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct PushClaim {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    #[schemars(range(min = 0))]
    pub number: i64,
    /// Identifies the claim. It has no rights, because a push uses its client's credential.
    pub token: String,
}

impl fmt::Debug for PushClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushClaim").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The progress of a claimed build. Sending a report twice has the effect of sending it once.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildReport {
    /// The token of the claim.
    #[schemars(extend("x-required" = true))]
    pub token: String,
    /// Where `output` begins.
    #[schemars(range(min = 0))]
    pub position: i64,
    pub output: String,
    /// `commit`, `message`, `author` and `new_host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetched: Option<FetchedCommit>,
    /// Only in the last report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<BuildOutcome>,
    /// The result of a build that only creates an artifact.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub artifact: Option<ArtifactId>,
    /// Why the build failed.
    pub error: String,
    /// The cause of that error, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<crate::Failure>>,
}

impl fmt::Debug for BuildReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BuildReport").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}

/// The commit that a build has fetched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FetchedCommit {
    pub commit: String,
    pub message: String,
    pub author: String,
    /// The `known_hosts` line of a server that was contacted for the first time.
    pub new_host: String,
}

text_enum! {
    /// How gitreceive's work on a build ended.
    BuildOutcome {
        Succeeded = "succeeded",
        Failed = "failed",
        /// gitreceive is shutting down, or the client of a push has disconnected. The controller decides what becomes of the build.
        Interrupted = "interrupted",
    }
}
