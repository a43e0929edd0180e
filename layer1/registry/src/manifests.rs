//! Repositories: manifests by digest, and tags that lead to them.

use kit_http::ClientError;
use kit_oci::{Digest, Document, Tag};

use crate::names::{self, Folder};
use crate::ownership::Ownership;
use crate::refusal::{Code, Refusal};
use crate::request::Reference;
use crate::store::{Store, Text};

/// Where manifests are kept. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Manifests {
    store: Store,
}

impl Manifests {
    pub(crate) fn new(store: Store) -> Self {
        Self { store }
    }

    /// A manifest as it was pushed, with its digest.
    pub(crate) async fn get(
        &self,
        folder: &Folder,
        reference: &Reference,
    ) -> Result<(Digest, Text), Refusal> {
        let unknown = || Refusal::new(Code::ManifestUnknown, "the repository has no such image");
        let digest = match reference {
            Reference::Digest(digest) => digest.clone(),
            Reference::Tag(tag) => self.digest(folder, tag).await?.ok_or_else(unknown)?,
        };
        let found = self.store.read(&folder.manifest(&digest)).await?;
        Ok((digest, found.ok_or_else(unknown)?))
    }

    /// What a tag leads to.
    pub(crate) async fn digest(
        &self,
        folder: &Folder,
        tag: &Tag,
    ) -> Result<Option<Digest>, ClientError> {
        let text = self.store.read(&folder.tag(tag)).await?;
        Ok(text.and_then(|text| std::str::from_utf8(&text.bytes).ok()?.trim().parse().ok()))
    }

    /// Stores a manifest under its digest. The app must own the blobs it names; an index may name manifests for other
    /// platforms that were never pushed.
    pub(crate) async fn put(
        &self,
        folder: &Folder,
        digest: &Digest,
        document: &Document,
        text: Text,
        ownership: &Ownership,
    ) -> Result<(), Refusal> {
        if let Document::Manifest(manifest) = document {
            for part in std::iter::once(&manifest.config).chain(&manifest.layers) {
                if ownership.size(folder, &part.digest).await? != Some(part.size) {
                    let digest = &part.digest;
                    let text = format!("the blob {digest} was not pushed before the manifest");
                    return Err(Refusal::new(Code::ManifestBlobUnknown, text));
                }
            }
        }
        Ok(self.store.put(&folder.manifest(digest), &text.media_type, text.bytes).await?)
    }

    pub(crate) async fn set_tag(
        &self,
        folder: &Folder,
        tag: &Tag,
        digest: &Digest,
    ) -> Result<(), ClientError> {
        self.store.put(&folder.tag(tag), "text/plain", digest.to_string()).await
    }

    /// The tags of a repository in order.
    pub(crate) async fn tags(&self, folder: &Folder) -> Result<Vec<Tag>, ClientError> {
        let names = self.store.list(folder.tags()).await?;
        let mut tags: Vec<Tag> = names.iter().filter_map(|name| name.parse().ok()).collect();
        tags.sort_unstable();
        Ok(tags)
    }

    /// Deletes a tag, or a manifest with the tags that lead to it.
    pub(crate) async fn delete(
        &self,
        folder: &Folder,
        reference: &Reference,
    ) -> Result<(), Refusal> {
        let (digest, _) = self.get(folder, reference).await?;
        match reference {
            Reference::Tag(tag) => self.store.delete(&folder.tag(tag)).await?,
            Reference::Digest(_) => {
                for tag in self.tags(folder).await? {
                    if self.digest(folder, &tag).await?.as_ref() == Some(&digest) {
                        self.store.delete(&folder.tag(&tag)).await?;
                    }
                }
                self.store.delete(&folder.manifest(&digest)).await?;
            }
        }
        Ok(())
    }

    /// The manifests of a repository's app by digest.
    pub(crate) async fn list(&self, folder: &Folder) -> Result<Vec<Digest>, ClientError> {
        let files = self.store.list(&folder.manifests()).await?;
        Ok(files.iter().filter_map(|file| names::digest(file)).collect())
    }
}
