//! The stream of a move. It is an archive, which the target loads under the collections' own names while it arrives.

use appliance_provider::{ApiError, CopyMode, Database, Input, Progress, Provisioned, Result};
use tokio::sync::watch;

use super::archive::{Collection, Reader};
use super::load::Loader;
use super::rotation::end_operations;
use super::source::Source;
use super::{MongoDb, restore};

/// Ends a user's operations when it is dropped. The server finishes an index build even if its client has disconnected.
struct KillOnDrop<'a> {
    provider: &'a MongoDb,
    /// `None` after the import has succeeded, because the app's own operations may follow.
    database: Option<Database>,
}

impl Drop for KillOnDrop<'_> {
    fn drop(&mut self) {
        let Some(database) = self.database.take() else { return };
        let provider = self.provider.clone();
        self.provider.tasks.spawn_until_stop("end an import", async move {
            let ended: Result<()> =
                async { Ok(end_operations(&mut provider.admin().await?, &database).await?) }.await;
            if let Err(error) = ended {
                tracing::warn!(error = %error.message, "cannot stop the operations of a move");
            }
        });
    }
}

impl MongoDb {
    pub(super) async fn import_stream(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        input: &mut Input,
    ) -> Result<Vec<String>> {
        let (mut admin, database) = self.open(resource).await?;
        if !restore::list(&mut admin, &database.name).await?.iter().all(Collection::is_internal) {
            return Err(ApiError::conflict("cannot import the stream: the database is not empty"));
        }
        let mut archive = Source::from_archive(Reader::new(input.reader()).await?);
        let (mut selected, mut warnings) = restore::select(&archive)?;
        let mut kill = KillOnDrop { provider: self, database: Some(database.clone()) };
        let mut loader = Loader::connect(self, &database, "", mode).await?;
        let mut indexer = Loader::connect(self, &database, "", mode).await?;
        loader.create_all(&mut selected).await?;

        // An export has one collection after another, so the indexes of one are built while the next is loaded. A build
        // takes up to 200 MB, which a small server has only once.
        let (complete, mut completed) = watch::channel(0);
        let progress = Progress::default();
        let insert = async {
            loader.insert_all(&mut archive, &selected, &progress, &complete).await?;
            complete.send_replace(selected.len());
            Ok::<_, ApiError>(())
        };
        let index = async {
            for (position, collection) in selected.iter().enumerate() {
                let Some(collection) = collection else { continue };
                // The sender outlives this future, so the wait cannot fail.
                drop(completed.wait_for(|count| *count > position).await);
                indexer.index(collection).await?;
            }
            Ok(())
        };
        tokio::try_join!(insert, index)?;
        kill.database = None;
        warnings.extend(loader.warnings.into_iter().chain(indexer.warnings));
        Ok(restore::limit_warnings(warnings))
    }
}
