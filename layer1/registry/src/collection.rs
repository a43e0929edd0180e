//! Garbage collection. Deletes the images of deleted apps, manifests that no tag or release references, and blobs that
//! no manifest references. Jobs are not affected: they run the artifacts of their release.

use std::collections::BTreeSet;
use std::sync::Arc;

use kit_http::ClientError;
use kit_oci::{Digest, Document};
use kit_tasks::Tasks;
use registry_api::digest_of;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::names::{self, APPS, BLOBS, RepositoryDir};
use crate::server::Registry;

/// Prevents blobs from being deleted between checking that they exist and storing the manifest that references them.
#[derive(Clone, Debug, Default)]
pub(crate) struct InUse(Arc<RwLock<()>>);

impl InUse {
    /// Held while a manifest is checked and stored.
    pub(crate) async fn enter(&self) -> OwnedRwLockReadGuard<()> {
        self.0.clone().read_owned().await
    }
}

/// Starts periodic garbage collection.
pub(crate) fn start(registry: Registry, tasks: &Tasks) {
    tasks.spawn_until_stop("collection", async move {
        loop {
            tokio::time::sleep(registry.config.limits.collection).await;
            if let Err(error) = registry.collect().await {
                tracing::info!(%error, "garbage collection failed and will be retried");
            }
        }
    });
}

impl Registry {
    async fn collect(&self) -> Result<(), ClientError> {
        let _alone = self.in_use.0.write().await;
        let mut named = BTreeSet::new();
        for app in self.store.list(APPS).await? {
            let app = app.trim_end_matches('/');
            match self.controller.app_releases(app).await {
                Ok(releases) => {
                    let running = releases.iter().filter_map(|release| digest_of(&release.meta));
                    let mut of_app = BTreeSet::new();
                    self.collect_manifests(app, running.collect(), &mut of_app).await?;
                    self.collect_upload_records(app, &of_app).await?;
                    named.append(&mut of_app);
                }
                Err(error) if error.is_not_found() => {
                    self.store.delete_directory(&format!("{APPS}/{app}")).await?;
                }
                Err(error) => return Err(error),
            }
        }
        for file in self.store.list(BLOBS).await? {
            let is_named = names::digest(&file).is_none_or(|digest| named.contains(&digest));
            let name = format!("{BLOBS}/{file}");
            if !is_named && self.is_old(&name).await? {
                self.store.delete(&name).await?;
            }
        }
        Ok(())
    }

    /// Deletes an app's unreferenced manifests, and adds the blobs of the remaining ones to `named`.
    async fn collect_manifests(
        &self,
        app: &str,
        mut kept: BTreeSet<Digest>,
        named: &mut BTreeSet<Digest>,
    ) -> Result<(), ClientError> {
        for name in self.store.list(&format!("{APPS}/{app}/tags")).await? {
            let dir = RepositoryDir::listed(app, name.trim_end_matches('/'));
            for tag in self.manifests.tags(&dir).await? {
                kept.extend(self.manifests.digest(&dir, &tag).await?);
            }
        }
        let any = RepositoryDir::listed(app, "");
        for digest in kept.clone() {
            if let Some(Document::Index(index)) = self.document(&any, &digest).await? {
                kept.extend(index.manifests.into_iter().map(|part| part.digest));
            }
        }
        for digest in self.manifests.list(&any).await? {
            let name = any.manifest(&digest);
            if !kept.contains(&digest) && self.is_old(&name).await? {
                self.store.delete(&name).await?;
            } else if let Some(Document::Manifest(manifest)) = self.document(&any, &digest).await? {
                named.insert(manifest.config.digest);
                named.extend(manifest.layers.into_iter().map(|part| part.digest));
            }
        }
        Ok(())
    }

    async fn collect_upload_records(
        &self,
        app: &str,
        referenced: &BTreeSet<Digest>,
    ) -> Result<(), ClientError> {
        for name in self.ownership.unreferenced(&RepositoryDir::listed(app, ""), referenced).await?
        {
            if self.is_old(&name).await? {
                self.store.delete(&name).await?;
            }
        }
        Ok(())
    }

    async fn document(
        &self,
        dir: &RepositoryDir,
        digest: &Digest,
    ) -> Result<Option<Document>, ClientError> {
        let text = self.store.read(&dir.manifest(digest)).await?;
        Ok(text.and_then(|text| Document::parse(&text.bytes, &text.media_type).ok()))
    }

    async fn is_old(&self, name: &str) -> Result<bool, ClientError> {
        let age = self.store.age(name).await?;
        Ok(age.is_some_and(|age| age >= self.config.limits.grace_period))
    }
}
