//! What clients need below an app in place of the platform's own apps, which only cluster admins can see.

use std::time::Duration;

use kit_ids::ArtifactId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Role;

/// How long the upload of an artifact with all its layers may take.
pub const ARTIFACT_UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// The caller's role on an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppRole {
    pub role: Role,
}

/// The image on which this cluster runs the slugs of buildpack apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunImage {
    /// Null on a cluster without builds.
    pub artifact: Option<ArtifactId>,
}
