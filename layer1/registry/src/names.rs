//! Where things are in the blob store. Images are below `/repos`, where only holders of the key read; layers and
//! Flynn's manifests are where hosts fetch them and the controller deletes them.

use kit_ids::AppId;
use kit_oci::{Digest, Tag};

/// All repositories, by app.
pub(crate) const APPS: &str = "/repos/images/apps";
/// All blobs, by digest.
pub(crate) const BLOBS: &str = "/repos/images/blobs";
/// Where layers are, for hosts; of the form that artifacts have.
pub(crate) const LAYERS: &str = "/tarreceive/layers/{id}.squashfs";

/// A repository: an app's own, or one of its others, such as `APP/cache`. All repositories of an app share their
/// manifests, so that whoever knows a digest finds it in any of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Folder {
    app: String,
    tags: String,
}

impl Folder {
    /// `rest` is what follows the app in the repository's name; empty for the app's own.
    pub(crate) fn new(app: &AppId, rest: &str) -> Self {
        // Names of repositories have slashes, names of folders have not; neither has a tilde.
        let rest = if rest.is_empty() { "~".to_owned() } else { rest.replace('/', "~") };
        Self::listed(app.as_str(), &rest)
    }

    /// Of the names that a listing gives.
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

/// A digest as a file's name.
pub(crate) fn file(digest: &Digest) -> String {
    digest.to_string().replace(':', "-")
}

/// The digest that a file's name stands for.
pub(crate) fn digest(file: &str) -> Option<Digest> {
    file.replacen('-', ":", 1).parse().ok()
}

/// The file that hosts mount; of the archive with this digest.
pub(crate) fn layer(tar: &Digest) -> String {
    LAYERS.replace("{id}", tar.hex())
}

/// What is known of a layer.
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
    fn names_lead_back_to_digests() {
        let digest = Digest::of(b"x");
        let name = blob(&digest);
        assert_eq!(super::digest(name.rsplit('/').next().unwrap()), Some(digest));
        let app: AppId = "0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap();
        let folders = ["", "cache", "a/b"].map(|rest| Folder::new(&app, rest).tags);
        let want = ["~", "cache", "a~b"].map(|rest| format!("{APPS}/{app}/tags/{rest}"));
        assert_eq!(folders, want);
    }
}
