//! Whether the images of a release run on a cluster's CPU architecture.

use kit_artifact::Architecture;

use crate::{Artifact, META_BLOBSTORE, META_SYSTEM_IMAGE};

impl Artifact {
    /// The architecture in the manifest: amd64 if it names no supported one, and `None` without a root file system.
    pub fn architecture(&self) -> Option<Architecture> {
        let rootfs = self.manifest.as_ref()?.get("rootfs")?.get(0)?;
        let name = rootfs["platform"]["architecture"].as_str();
        Some(name.and_then(|name| name.parse().ok()).unwrap_or_default())
    }

    /// Whether it came through the original's upload API, which adds no other metadata and accepts any platform.
    fn has_unchecked_platform(&self) -> bool {
        self.meta.len() == 1 && self.meta.contains_key(META_BLOBSTORE)
    }
}

/// A slug or an image that was built for another architecture than the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the release is built for {built}, but the cluster runs {cluster}: build the app again with `git push`, \
     `flynn redeploy --rebuild` or `flynn compose up --pull`, or deploy an image for linux/{cluster}"
)]
pub struct ArchitectureMismatch {
    pub built: Architecture,
    pub cluster: Architecture,
}

impl ArchitectureMismatch {
    /// System images never mismatch: a restore and an import replace them with the cluster's own.
    ///
    /// On amd64, neither do images with an unchecked platform. Earlier clients on arm64 machines uploaded images
    /// that are labelled arm64 and run, such as a cross-compiled executable in `FROM scratch`.
    pub fn find(artifacts: &[Artifact], cluster: Architecture) -> Option<Self> {
        artifacts
            .iter()
            .filter(|it| it.meta.get(META_SYSTEM_IMAGE).is_none_or(|value| value != "true"))
            .filter(|it| cluster != Architecture::Amd64 || !it.has_unchecked_platform())
            .filter_map(Artifact::architecture)
            .find(|built| *built != cluster)
            .map(|built| Self { built, cluster })
    }
}

/// Responses omit amd64.
pub(crate) fn is_default(architecture: &Architecture) -> bool {
    *architecture == Architecture::default()
}
