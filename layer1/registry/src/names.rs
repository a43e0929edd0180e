//! Paths in the blob store. Images are below `/repos`, which only the cluster key can read. Layers and Flynn manifests
//! are where hosts download them and the controller deletes them.

use kit_ids::AppId;
use kit_oci::{Digest, Tag};

/// All repositories, by app.
pub(crate) const APPS: &str = "/repos/images/apps";
/// All blobs, by digest.
pub(crate) const BLOBS: &str = "/repos/images/blobs";
/// The URL template of layers in artifacts.
pub(crate) const LAYERS: &str = "/tarreceive/layers/{id}.squashfs";

/// The directory of a repository: `APP` or another one such as `APP/cache`. An app's repositories share their
/// manifests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RepositoryDir {
    app: String,
    tags: String,
}

impl RepositoryDir {
    /// `rest` is the repository name after `APP/`, or empty.
    pub(crate) fn new(app: &AppId, rest: &str) -> Self {
        // Repository names cannot contain a tilde, so it replaces the slashes.
        let rest = if rest.is_empty() { "~".to_owned() } else { rest.replace('/', "~") };
        Self::listed(app.as_str(), &rest)
    }

    /// From the names in a directory listing.
    pub(crate) fn listed(app: &str, name: &str) -> Self {
        let app = format!("{APPS}/{app}");
        Self { tags: format!("{app}/tags/{name}"), app }
    }

    pub(crate) fn manifests(&self) -> String {
        format!("{}/manifests", self.app)
    }

    /// The directory with the app's upload records.
    pub(crate) fn uploads(&self) -> String {
        format!("{}/uploads", self.app)
    }

    pub(crate) fn upload(&self, blob: &Digest) -> String {
        format!("{}/{}", self.uploads(), file(blob))
    }

    pub(crate) fn tags(&self) -> &str {
        &self.tags
    }

    pub(crate) fn manifest(&self, digest: &Digest) -> String {
        format!("{}/{}", self.manifests(), file(digest))
    }

    pub(crate) fn tag(&self, tag: &Tag) -> String {
        format!("{}/{tag}", self.tags)
    }
}

pub(crate) fn blob(digest: &Digest) -> String {
    format!("{BLOBS}/{}", file(digest))
}

/// The file name for a digest.
pub(crate) fn file(digest: &Digest) -> String {
    digest.to_string().replace(':', "-")
}

/// Parses a name created by `file`.
pub(crate) fn digest(file: &str) -> Option<Digest> {
    file.replacen('-', ":", 1).parse().ok()
}

/// The squashfs file converted from the tar archive with this digest.
pub(crate) fn layer(id: &kit_artifact::LayerId) -> String {
    LAYERS.replace("{id}", id.as_str())
}

/// The JSON description of a layer.
pub(crate) fn layer_description(tar: &Digest) -> String {
    format!("/tarreceive/layers/{}.json", tar.hex())
}

/// Flynn's manifest of an image.
pub(crate) fn image(id: &kit_artifact::ManifestId) -> String {
    format!("/tarreceive/images/{id}.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip() {
        let digest = Digest::sha256(b"x");
        let name = blob(&digest);
        assert_eq!(super::digest(name.rsplit('/').next().unwrap()), Some(digest));
        let app: AppId = "0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap();
        let dirs = ["", "cache", "a/b"].map(|rest| RepositoryDir::new(&app, rest).tags);
        let want = ["~", "cache", "a~b"].map(|rest| format!("{APPS}/{app}/tags/{rest}"));
        assert_eq!(dirs, want);
    }
}
