//! Deploying a finished build, and deploying an app's latest build again.

use std::collections::BTreeMap;

use kit_ids::{ArtifactId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::text_enum;
use crate::wire::absent;
use crate::{Deployment, HealthCheck, ProcessCounts, Release, Strategy};

/// Metadata of releases: `URL[#REF]` of the repository that the cluster fetched, without credentials.
pub const META_GIT_URL: &str = "git.url";
/// Metadata of releases: the reference with which the image was pulled from a registry.
pub const META_IMAGE_SOURCE: &str = "image.source";

/// What a build adds to an app's release. Everything else comes from the current release.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BuildResult {
    /// The slug or image. It is required.
    #[serde(skip_serializing_if = "absent")]
    pub artifact: Option<ArtifactId>,
    /// The image that runs the slug. Absent if the artifact is an image.
    #[serde(skip_serializing_if = "absent")]
    pub runner: Option<ArtifactId>,
    /// The commands of an image's process types in its repository. They replace those of the previous build. An empty
    /// command selects the image's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub procfile: Option<BTreeMap<String, Vec<String>>>,
    /// The commands of further process types of an image. Later builds keep them.
    pub processes: BTreeMap<String, Vec<String>>,
    /// Replaces the image's ENTRYPOINT for the types in `processes`, or without any for the type that runs the image's
    /// command. Later builds keep it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// The image's command, for `flynn docker push`: it names a new app's process type `app`, and starts no jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker_command: Option<Vec<String>>,
    /// Variables that replace the app's.
    pub env: BTreeMap<String, String>,
    /// Variables for an app that lacks them.
    pub defaults: BTreeMap<String, String>,
    /// Metadata that is added to the release's.
    pub meta: BTreeMap<String, String>,
    /// Absent if the build has no repository. Then those of the previous build stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<BuildSettings>,
    /// The jobs to start in an app that was never scaled, in addition to or instead of one web job.
    pub formation: ProcessCounts,
    /// A shell command to run after the app's first deployment. The controller runs it only if it deploys a kept build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postdeploy: Option<String>,
}

/// Leaves out variables and commands, which may contain secrets.
impl std::fmt::Debug for BuildResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BuildResult").field("artifact", &self.artifact).finish_non_exhaustive()
    }
}

/// The settings in `app.json`. Each one is applied only if it differs from that of the previous build.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildSettings {
    /// Health checks by process type.
    pub checks: BTreeMap<String, HealthCheck>,
    /// Seconds by process type.
    pub stop_timeouts: BTreeMap<String, u32>,
    /// The app gets it when the deployment succeeds.
    pub strategy: Option<Strategy>,
    /// Limits by process type.
    #[serde(skip_serializing_if = "absent")]
    pub limits: BTreeMap<String, crate::LimitsChange>,
    /// Volumes by process type.
    #[serde(skip_serializing_if = "absent")]
    pub volumes: BTreeMap<String, Vec<crate::VolumeReq>>,
    /// Files from the repository.
    #[serde(skip_serializing_if = "absent")]
    pub files: Vec<crate::ReleaseFile>,
    /// Changing them requires the admin role on the app. Previews ignore them.
    #[serde(skip_serializing_if = "absent")]
    pub routes: Vec<DeclaredRoute>,
}

/// A route in `app.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeclaredRoute {
    #[serde(rename = "type")]
    pub kind: crate::RouteKind,
    /// The domain of an HTTP route.
    #[serde(default, skip_serializing_if = "absent")]
    pub domain: String,
    /// HTTP: the path prefix.
    #[serde(default, skip_serializing_if = "absent")]
    pub path: String,
    /// TCP and UDP: the public port.
    #[serde(default, skip_serializing_if = "absent")]
    pub port: u16,
    /// The process type that gets the traffic.
    pub process: String,
    /// The port on which the process listens; by default its first one.
    #[serde(default, skip_serializing_if = "absent")]
    pub process_port: Option<u16>,
}

text_enum! {
    /// `deploy` creates the release and starts its deployment. `create` only creates it, so that the client can run its
    /// release command. `keep` keeps it for a later attempt, after that command has failed.
    BuildStep {
        Deploy = "deploy",
        Create = "create",
        Keep = "keep",
    }
}

/// A request to put a build into an app's current release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewBuildDeployment {
    pub build: BuildResult,
    /// `deploy` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<BuildStep>,
    /// The release from the previous response. It is created again if `base` is no longer the current release.
    #[serde(skip_serializing_if = "absent")]
    pub release: Option<ReleaseId>,
    /// The base from the previous response.
    #[serde(skip_serializing_if = "absent")]
    pub base: Option<ReleaseId>,
    /// If the app runs this image already, return its current release and deploy nothing.
    pub unless_current: bool,
}

/// The release of a build, and its deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildDeployment {
    pub release: Release,
    /// The release that it is based on. Absent if the app has none.
    #[serde(skip_serializing_if = "absent")]
    pub base: Option<ReleaseId>,
    /// Absent if none has started. After `create` and `deploy`, that means that the variables have changed in between:
    /// run the release command with the new release, and repeat `deploy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<Deployment>,
    /// Whether the app has no code yet.
    pub is_first: bool,
    /// The jobs that are started because the app was never scaled.
    pub first_counts: ProcessCounts,
    /// Settings in `app.json` that are invalid for this build.
    pub warnings: Vec<String>,
    /// Settings in `app.json` that a command has overridden.
    pub notes: Vec<String>,
    /// Which port of an image gets requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_note: Option<String>,
    /// Which volumes an image has added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes_note: Option<String>,
}

text_enum! {
    /// Where a build came from: a `git push`, a repository or an image that can be fetched again, or an upload that
    /// cannot.
    SourceKind {
        Push = "push",
        Git = "git",
        Image = "image",
        Upload = "upload",
    }
}

/// The source of an app's latest build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppSource {
    pub kind: SourceKind,
    /// `URL[#REF]` without credentials, or the name of an image. Otherwise empty.
    pub location: String,
    /// Empty unless the build came from git.
    pub commit: String,
    /// False if the build is kept because its deployment or release command failed, or is still being deployed.
    pub is_deployed: bool,
}

impl std::fmt::Display for AppSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { location, commit, .. } = self;
        match self.kind {
            SourceKind::Push => write!(f, "commit {commit:.7}"),
            SourceKind::Git => write!(f, "commit {commit:.7} of {location}"),
            SourceKind::Upload if location.is_empty() => f.write_str("an upload"),
            SourceKind::Image | SourceKind::Upload => write!(f, "image {location}"),
        }
    }
}
