//! An app's repository: unpacked from the blob store into a directory of its own, stored again only if
//! nobody else stored another meanwhile. When somebody did, both pushes' refs are kept, unless both
//! changed the same one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use controller_api::Client;
use futures_util::StreamExt as _;
use kit_http::ClientError;
use kit_ids::AppId;
use kit_units::Bytes;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::archive::{self, Archive, Style};
use crate::blobs::{Blobs, SILENCE, Stored, Version};
use crate::directories::Directories;
use crate::git::{Git, GitError};
use crate::packs::{self, Packs};
use crate::pipe;
use crate::record::{self, Record, SettleError};
use crate::updates::{DEPLOYED, Update};

/// How often a store that met another one is tried again.
const MAX_TRIES: usize = 5;
/// How long a blob store that fails is tried again, and the first pause; later ones are twice as long.
const RETRY_FOR: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why a repository cannot be had or stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepositoryError {
    /// The blob store does not answer as it should.
    #[error("the blob store request failed")]
    Blobs(#[from] ClientError),
    /// The disk does not.
    #[error("cannot access the working copy")]
    Disk(#[from] std::io::Error),
    #[error(transparent)]
    Git(#[from] GitError),
    /// Nobody knows whether the last push counts.
    #[error(transparent)]
    Settle(#[from] SettleError),
    /// Others store this repository all the time.
    #[error("concurrent pushes replaced the repository {MAX_TRIES} times")]
    Contended,
    #[error("{0} is not in the blob store; if another push ran concurrently, try again")]
    MissingPack(String),
    /// Two pushes to one branch.
    #[error("{0} was changed by a concurrent push: fetch it and push again")]
    Changed(String),
    /// More than is kept of one app.
    #[error(
        "the repository would be {} over its size limit of {}: remove large files \
         from its history (git filter-repo) and push with --force",
        Bytes(.size.0 - .limit.0).rounded(), .limit.rounded()
    )]
    TooLarge {
        size: Bytes,
        /// What it may be.
        limit: Bytes,
    },
}

#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) app: AppId,
    /// The stored repository that this one replaces.
    pub(crate) seen: Version,
    pub(crate) git: Git,
    /// Removed with the value.
    pub(crate) _directory: TempDir,
}

/// What is needed to have one.
#[derive(Clone, Debug)]
pub(crate) struct Repositories {
    pub(crate) directories: Directories,
    pub(crate) blobs: Blobs,
    pub(crate) controller: Client,
    pub(crate) limit: Bytes,
}

impl Repositories {
    /// The app's repository as it is stored, or a new one.
    pub(crate) async fn open(&self, app: &AppId) -> Result<Repository, RepositoryError> {
        let directory = self.directories.working_copy()?;
        let git = self.directories.git(directory.path());
        let seen = match self.blobs.get(&blob(app)).await? {
            None => {
                git.output(&["init", "--quiet"]).await?;
                Version::Missing
            }
            Some((version, response)) => {
                // What is stored was measured then, roughly; it must be possible to open it.
                let limit = Bytes(self.limit.0.saturating_mul(2));
                unpack(response, directory.path().to_owned(), limit).await?;
                self.packs(app, &git).fetch().await?;
                record::settle(&self.controller, app, &git).await?;
                point_head(&git).await?;
                version
            }
        };
        Ok(Repository { app: app.clone(), seen, git, _directory: directory })
    }

    /// Makes a repository as small as git can where it is too large to be stored.
    pub(crate) async fn fit(&self, repository: &Repository) -> Result<(), RepositoryError> {
        let git = &repository.git;
        // Logs of refs would keep what the push has replaced.
        match std::fs::remove_dir_all(git.directory.join(".git/logs")) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        let size = async || {
            let directory = git.directory.join(".git");
            let measured = tokio::task::spawn_blocking(move || archive::size(&directory)).await;
            measured.map_err(std::io::Error::other)?.map(Bytes)
        };
        if size().await? <= self.limit {
            return Ok(());
        }
        // Nobody else uses this copy, so nothing that cannot be reached is needed.
        packs::allow_rewrite(git)?;
        git.output(&["gc", "--quiet", "--prune=now"]).await?;
        let (size, limit) = (size().await?, self.limit);
        if size <= limit { Ok(()) } else { Err(RepositoryError::TooLarge { size, limit }) }
    }

    /// Stores a repository with the record of the push that made it. A push to a project app has none: its operation
    /// outlives the push, and only a failure that the push sees reverts its refs.
    pub(crate) async fn store(
        &self,
        repository: &Repository,
        updates: &[Update],
        record: Option<&Record>,
    ) -> Result<(), RepositoryError> {
        let write_record = |git: &Git| record.map_or(Ok(()), |record| record.write(git));
        write_record(&repository.git)?;
        let mut newer: Option<Repository> = None;
        for _ in 0..MAX_TRIES {
            match self.replace(newer.as_ref().unwrap_or(repository)).await? {
                Stored::Yes => return Ok(()),
                Stored::Conflict => {
                    tracing::info!(app = %repository.app, "a concurrent push stored the repository, merging refs");
                    let latest = self.open(&repository.app).await?;
                    apply(updates, &repository.git, &latest.git).await?;
                    write_record(&latest.git)?;
                    newer = Some(latest);
                }
            }
        }
        Err(RepositoryError::Contended)
    }

    /// Stores the repository without the refs of a push that failed. Whoever opened it would leave them out as
    /// well, but only while the controller knows of the deployment.
    pub(crate) async fn forget_failed(&self, app: &AppId) -> Result<(), RepositoryError> {
        let repository = self.open(app).await?;
        if Record::read(&repository.git).is_some() {
            return Ok(());
        }
        // Another push that stored it meanwhile did the same.
        self.replace_archive(&repository).await.map(drop)
    }

    /// Reverts the refs of a stored push that has no record.
    pub(crate) async fn take_back(
        &self,
        app: &AppId,
        updates: &[Update],
    ) -> Result<(), RepositoryError> {
        for _ in 0..MAX_TRIES {
            let repository = self.open(app).await?;
            record::take_back(&repository.git, updates).await?;
            if self.replace(&repository).await? == Stored::Yes {
                return Ok(());
            }
        }
        Err(RepositoryError::Contended)
    }

    /// Puts it into the blob store, which has a moment to come back if it is away.
    async fn replace(&self, repository: &Repository) -> Result<Stored, RepositoryError> {
        let give_up = Instant::now() + RETRY_FOR;
        let mut pause = RETRY_PAUSE;
        loop {
            match self.try_to_replace(repository).await {
                Err(RepositoryError::Blobs(error)) if Instant::now() + pause < give_up => {
                    tracing::warn!(app = %repository.app, %error, "cannot store the repository, retrying");
                    tokio::time::sleep(pause).await;
                    pause *= 2;
                }
                outcome => return outcome,
            }
        }
    }

    async fn try_to_replace(&self, repository: &Repository) -> Result<Stored, RepositoryError> {
        let unused = self.packs(&repository.app, &repository.git).store().await?;
        let stored = self.replace_archive(repository).await?;
        if stored == Stored::Yes {
            for pack in unused {
                if let Err(error) = self.blobs.delete(&pack).await {
                    tracing::warn!(pack, %error, "cannot delete an unused pack; the next push will retry");
                }
            }
        }
        Ok(stored)
    }

    fn packs<'a>(&'a self, app: &'a AppId, git: &'a Git) -> Packs<'a> {
        Packs { app, git, blobs: &self.blobs, cache: self.directories.pack_cache() }
    }

    async fn replace_archive(&self, repository: &Repository) -> Result<Stored, RepositoryError> {
        let (writer, pieces) = pipe::writer();
        let git = repository.git.clone();
        let packing = tokio::task::spawn_blocking(move || write_archive(&git, writer));
        let stored = self.blobs.put(&blob(&repository.app), pieces, &repository.seen).await;
        // A store that said no early leaves a packer that has nobody to write to: its error is ours only
        // when the store has none.
        let packed = packing.await.map_err(std::io::Error::other)?;
        match stored? {
            Stored::Yes => Ok(packed.map(|()| Stored::Yes)?),
            Stored::Conflict => Ok(Stored::Conflict),
        }
    }
}

fn blob(app: &AppId) -> String {
    format!("/repos/{app}.tar")
}

async fn unpack(
    response: kit_http::Response,
    directory: PathBuf,
    limit: Bytes,
) -> Result<(), RepositoryError> {
    let (feeder, reader) = pipe::reader();
    let unpacking =
        tokio::task::spawn_blocking(move || archive::unpack(reader, &directory, limit.0));
    let mut pieces = Box::pin(response.into_stream(Some(SILENCE)));
    while let Some(piece) = pieces.next().await {
        if !feeder.feed(piece?).await {
            break;
        }
    }
    feeder.finish().await;
    Ok(unpacking.await.map_err(std::io::Error::other)??)
}

fn write_archive(git: &Git, writer: pipe::PipeWriter) -> std::io::Result<()> {
    let stored = packs::stored(git)?;
    let leaves_out = &|path: &Path| stored.values().any(|pack| pack == path);
    let style = Style { leaves_out, link: &archive::as_it_is, time: None, plain_modes: false };
    let mut archive = Archive::new(writer);
    archive.add_tree(&git.directory.join(".git"), b".git/", style)?;
    archive.finish()?.finish()
}

/// A clone checks out what HEAD names, and `main` may be all there is.
async fn point_head(git: &Git) -> Result<(), GitError> {
    let refs = git.refs().await?;
    let exists = |name: &str| refs.iter().any(|(known, _)| known == name);
    let head = std::fs::read_to_string(git.directory.join(".git/HEAD")).unwrap_or_default();
    let named = head.strip_prefix("ref: ").unwrap_or_default().trim_end();
    match DEPLOYED.into_iter().find(|name| exists(name)) {
        Some(branch) if !exists(named) => {
            git.output(&["symbolic-ref", "HEAD", branch]).await.map(drop)
        }
        Some(_) | None => Ok(()),
    }
}

/// Does again, in a newer copy, what a push did to the refs.
async fn apply(updates: &[Update], from: &Git, to: &Git) -> Result<(), RepositoryError> {
    let refs = to.refs().await?;
    let mut set = Vec::new();
    for update in updates {
        let current = refs.iter().find(|(name, _)| *name == update.name).map(|(_, id)| id);
        let expected = (!update.creates()).then_some(&update.old);
        // It has the new value when a store succeeded whose answer was lost.
        if current != expected && current != Some(&update.new) {
            return Err(RepositoryError::Changed(update.short_name().to_owned()));
        }
        if update.deletes() {
            to.output(&["update-ref", "-d", &update.name]).await?;
        } else {
            set.push(update.name.clone());
        }
    }
    if !set.is_empty() {
        to.take_refs(&from.directory, &set).await?;
    }
    Ok(())
}
