//! The process of one unattended build: gets its source, and passes that to the same receiver as a push.
//!
//! It reads an [`Assignment`] from standard input. Standard output is the build's output, and standard error has one
//! [`Message`] per line.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path};

use controller_api::{
    BuildClaim, BuildInput, Failure, FetchedCommit, META_GIT_URL, META_IMAGE_SOURCE, Requester,
};
use kit_ids::ArtifactId;
use kit_units::Bytes;
use serde::{Deserialize, Serialize};
use slug::FetchRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::reporter::Exit;
use crate::directories::Directories;
use crate::git::{Git, GitError};
use crate::hook::{self, Rejected, refused};
use crate::lfs::Files;
use crate::receiver::fetch_job::{self, Fetch};
use crate::receiver::{self, Order, ReceiveError};
use crate::repository::Repositories;
use crate::settings::Settings;
use crate::source::Source;
use crate::terminal::Terminal;
use crate::{submodules, tree};

/// The name under which the program runs a build.
pub(crate) const NAME: &str = "flynn-build";

#[derive(Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) claim: BuildClaim,
    /// An empty working copy.
    pub(super) git: Git,
    /// The size limit of a fetched commit, in bytes.
    pub(super) limit: u64,
    /// The size limit of an app's own repository, in bytes.
    pub(super) repository_limit: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    Fetched(FetchedCommit),
    Built(ArtifactId),
    Failed(String, Option<Box<Failure>>),
}

pub(crate) async fn run(settings: &Settings, terminal: &mut Terminal) -> Result<(), Rejected> {
    let Err(rejected) = build(settings, terminal).await else { return Ok(()) };
    let exit = Exit::from(&rejected);
    // The receiver's advice is worded for a push.
    let error = exit.error.replace("push again", "start the build again");
    send(&Message::Failed(error, exit.failure)).await;
    Err(Rejected::Reported)
}

async fn send(message: &Message) {
    let (mut stderr, line) =
        (tokio::io::stderr(), serde_json::to_string(message).unwrap_or_default());
    // The server may have stopped listening.
    drop(stderr.write_all(format!("{line}\n").as_bytes()).await);
    drop(stderr.flush().await);
}

async fn build(settings: &Settings, terminal: &mut Terminal) -> Result<(), Rejected> {
    let mut input = Vec::new();
    tokio::io::stdin().read_to_end(&mut input).await.map_err(|error| refused(&error))?;
    let invalid = || Rejected::Because("this process was not started by gitreceive".to_owned());
    let Assignment { claim, git, limit, repository_limit } =
        serde_json::from_slice(&input).map_err(|_| invalid())?;
    let requester = Requester::new(&format!("Bearer {}", claim.token), "unknown");
    let requester = requester.ok_or_else(invalid)?;
    let mut order = Order {
        app: claim.app.to_string(),
        revision: claim.id,
        env: claim.env,
        defaults: BTreeMap::new(),
        meta: BTreeMap::new(),
    };
    // Its working copy is deleted with it.
    let repository;
    let source = match claim.input {
        BuildInput::Push { commit } => {
            terminal
                .print_line(&format!("-----> Checking out the pushed commit {commit:.7}"))
                .await;
            let (app, limit) = (&claim.app, Bytes(repository_limit));
            let repositories = Repositories {
                directories: Directories::around(&git),
                blobs: settings.blobs().map_err(|error| refused(&error))?,
                controller: settings.controller().map_err(|error| refused(&error))?,
                limit,
            };
            repository = repositories.open(app).await.map_err(|error| refused(&error))?;
            require_commit(&repository.git, &commit).await?;
            let commit = hook::read_commit(&repository.git, &commit).await?;
            send(&Message::Fetched(commit.clone())).await;
            let files = Files { app, blobs: &repositories.blobs, limit: limit.0 };
            let source;
            (order, source) = hook::prepare(&repository.git, &commit, files, terminal).await?;
            source
        }
        BuildInput::Git { git: from, commit, credential } => {
            let reference =
                if from.reference.is_empty() { "the default branch" } else { &from.reference };
            terminal.print_line(&format!("-----> Fetching {reference} of {}", from.url)).await;
            order.meta.insert(META_GIT_URL.to_owned(), from.location());
            let request = FetchRequest {
                url: from.url,
                reference: from.reference,
                commit,
                credential: credential.map(|login| (login.username, login.password)),
                private_key: claim.private_key,
                known_hosts: claim.known_hosts,
                is_strict: false,
            };
            let (app, limit) = (claim.app.as_str(), Bytes(limit));
            let fetch = Fetch { app, requester: &requester, request, git: &git, limit };
            let shutdown = std::pin::pin!(receiver::shutdown());
            let fetched = fetch_job::run(settings, fetch, shutdown).await.map_err(stopped)?;
            check_out(&git, fetched, &mut order, terminal).await?
        }
        BuildInput::Image { image, port } => {
            order.env.extend(port.map(|port| ("PORT".to_owned(), port.to_string())));
            order.meta.insert(registry_api::META_IMAGE.to_owned(), image.clone());
            order.meta.insert(META_IMAGE_SOURCE.to_owned(), image.clone());
            Source::Image(image)
        }
        BuildInput::Archive { hex } => {
            let bytes = hex::decode(hex).map_err(|_| invalid())?;
            let time = unpack(&bytes, &git.directory).map_err(|error| {
                Rejected::Because(format!("cannot unpack the archive: {error}"))
            })?;
            order.meta.insert("git".to_owned(), "true".to_owned());
            Source::Tree { directory: git.directory, time, submodules: slug::Submodules::default() }
        }
        BuildInput::Artifact(input) => {
            let input = (input, git.directory.as_path());
            let built = receiver::artifact::build(settings, &requester, order, input, terminal);
            send(&Message::Built(built.await.map_err(stopped)?)).await;
            return Ok(());
        }
    };
    receiver::receive_for(settings, &requester, order, source, terminal).await.map_err(stopped)
}

/// A push is stored only after its release command, and a promoted build has another app's commit.
async fn require_commit(git: &Git, commit: &str) -> Result<(), Rejected> {
    match git.output(&["cat-file", "-e", &format!("{commit}^{{commit}}")]).await {
        Ok(_) => Ok(()),
        Err(GitError::Failed { .. }) => Err(Rejected::Because(format!(
            "commit {commit:.7} is not in the app's repository: deploy it with git push"
        ))),
        Err(error) => Err(refused(&error)),
    }
}

fn stopped(error: ReceiveError) -> Rejected {
    if !matches!(error, ReceiveError::Denied(_)) {
        return error.into();
    }
    let text = "the build was stopped, because its requester may no longer deploy this app. A deployment that has \
         already started continues";
    Rejected::Because(text.to_owned())
}

async fn check_out(
    git: &Git,
    (commit, new_host): (String, String),
    order: &mut Order,
    terminal: &mut Terminal,
) -> Result<Source, Rejected> {
    let fetched = hook::read_commit(git, &commit).await?;
    let FetchedCommit { message, author, .. } = &fetched;
    if !new_host.is_empty() {
        terminal
            .print_line(&format!("       Trusting this host key from now on: {new_host}"))
            .await;
    }
    terminal.print_line(&format!("       {commit:.7} {message} ({author})")).await;
    order.meta.extend(hook::release_meta(&fetched, "git.message"));
    order.revision = commit;
    send(&Message::Fetched(FetchedCommit { new_host, ..fetched })).await;
    let time = hook::check_out(git, &order.revision).await?;
    let submodules = submodules::list(git, terminal).await.map_err(|error| refused(&error))?;
    let found = tree::look_through(&git.directory).map_err(|error| refused(&error))?;
    if let Some(path) = found.pointers.first() {
        return Err(Rejected::Because(format!(
            "{} is in Git LFS, which builds from a URL do not support: deploy with git push",
            path.display()
        )));
    }
    for line in tree::about_links(&found.links) {
        terminal.print_line(&line).await;
    }
    Ok(Source::Tree { directory: git.directory.clone(), time, submodules })
}

/// Unpacks files and directories, and returns the newest time. Without links, no entry can lead outside.
fn unpack(bytes: &[u8], directory: &Path) -> io::Result<u64> {
    let (mut archive, mut time) = (tar::Archive::new(bytes), 0);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (path, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        // `git archive` begins with one.
        if kind.is_pax_global_extensions() {
            continue;
        }
        let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
        if !(kind.is_file() || kind.is_dir()) || !path.components().all(is_inside) {
            let text =
                format!("{path:?} is not a file or directory with a relative path inside it");
            return Err(io::Error::other(text));
        }
        time = time.max(entry.header().mtime().unwrap_or_default());
        entry.unpack_in(directory)?;
    }
    Ok(time)
}
