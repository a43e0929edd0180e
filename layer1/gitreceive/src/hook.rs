//! git's pre-receive hook: which revision of a push is deployed, and everything that can be wrong with it
//! before it is built. Not part of the server's process; git starts it for each push.
//!
//! The repository as the push will leave it is made first, beside git's own working copy: the tree is
//! checked out there, and that repository is stored. What git does after this hook happens in a copy that
//! is thrown away.

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::{Failure, FetchedCommit, NewPush};
use tokio::io::AsyncReadExt as _;

use crate::builds::push;
use crate::directories::Directories;
use crate::git::{Git, GitError};
use crate::lfs::Files;
use crate::push_context::PushContext;
use crate::receiver::{self, Order, Push, ReceiveError};
use crate::repository::Repositories;
use crate::settings::Settings;
use crate::source::Source;
use crate::terminal::Terminal;
use crate::updates::Update;
use crate::{staged, submodules, tree};

const NOTHING_TO_DEPLOY: &str =
    "The push must include a change to the master branch to be deployed.";
/// Most bytes of the list of refs that are read: some ten thousand.
const MAX_LIST: u64 = 4 << 20;
/// Characters that are kept of a commit's subject and of its author's name.
const MAX_TEXT: usize = 200;

/// Why a push is rejected.
#[derive(Debug)]
pub(crate) enum Rejected {
    /// The reason was printed already.
    Reported,
    Because(String),
    /// A reason, and its cause as data.
    Failed(String, Box<Failure>),
}

impl From<ReceiveError> for Rejected {
    fn from(error: ReceiveError) -> Self {
        match error.failure() {
            Some(failure) => Self::Failed(crate::outage::explain(&error), failure),
            None => refused(&error),
        }
    }
}

pub(crate) fn refused(error: &(dyn std::error::Error + 'static)) -> Rejected {
    Rejected::Because(crate::outage::explain(error))
}

/// Deploys what was pushed; an error rejects the push.
pub(crate) async fn run(
    settings: &Settings,
    context: &PushContext,
    terminal: &mut Terminal,
) -> Result<(), Rejected> {
    let mut list = String::new();
    let read = tokio::io::stdin().take(MAX_LIST).read_to_string(&mut list).await;
    read.map_err(|error| {
        Rejected::Because(format!("cannot read the list of refs from git: {error}"))
    })?;
    let updates: Vec<_> = list.lines().filter_map(Update::parse).collect();
    let Some(deployed) = updates.iter().find(|update| update.is_deployed()) else {
        return nothing_to_deploy(&updates, terminal).await;
    };
    if deployed.deletes() {
        let branch = deployed.short_name();
        let text = format!("cannot delete the {branch} branch, because it is deployed");
        return Err(Rejected::Because(text));
    }
    let received = git_of_hook()?;
    let directories = Directories::around(&received);
    let staged = staged::stage(&directories, context, &received, &updates).await;
    let staged = staged.map_err(|refusal| refused(&refusal))?;
    let blobs = settings.blobs().map_err(|error| refused(&error))?;
    let controller = settings.controller().map_err(|error| refused(&error))?;
    let repositories = Repositories { directories, blobs, controller, limit: context.limit };
    let requester = &context.requester;
    let push = Push { requester, repositories: &repositories, staged: &staged, updates: &updates };
    let commit = read_commit(&staged.git, &deployed.new).await?;
    let new = (context.app.as_str(), NewPush { commit: Some(commit.clone()) });
    push::record(settings, Some(requester), new, terminal, async |build, terminal| {
        let preparing = async {
            let files =
                Files { app: &context.app, blobs: &repositories.blobs, limit: context.limit.0 };
            let prepared = prepare(&staged.git, &commit, files, terminal).await?;
            repositories.fit(&staged).await.map_err(|error| refused(&error))?;
            Ok::<_, Rejected>(prepared)
        };
        let (order, source) = tokio::select! {
            () = receiver::shutdown() => return Err(ReceiveError::Cancelled.into()),
            prepared = preparing => prepared?,
        };
        Ok(receiver::receive(settings, order, source, Some(push), build, terminal).await?)
    })
    .await?;
    // git needs room on this disk for the refs it writes when this hook has ended.
    drop(staged);
    Ok(())
}

/// Checks out a commit of an app's own repository, and returns what to build.
pub(crate) async fn prepare(
    git: &Git,
    commit: &FetchedCommit,
    files: Files<'_>,
    terminal: &mut Terminal,
) -> Result<(Order, Source), Rejected> {
    let app = files.app.to_string();
    let time = check_out(git, &commit.commit).await?;
    let submodules = submodules::list(git, terminal).await.map_err(|error| refused(&error))?;
    complete(&git.directory, files, terminal).await?;
    let order = Order {
        app,
        revision: commit.commit.clone(),
        env: BTreeMap::new(),
        defaults: BTreeMap::new(),
        meta: release_meta(commit, "git.subject"),
    };
    Ok((order, Source::Tree { directory: git.directory.clone(), time, submodules }))
}

/// Says what to type: people push the branch they are on.
async fn nothing_to_deploy(updates: &[Update], terminal: &mut Terminal) -> Result<(), Rejected> {
    terminal.print_line_bare(NOTHING_TO_DEPLOY).await;
    if let Some(update) = updates.iter().find(|update| !update.deletes()) {
        let name = update.short_name();
        let refs = if update.name.starts_with("refs/tags/") {
            format!("'{name}^{{}}:refs/heads/master'")
        } else {
            format!("{name}:master")
        };
        terminal.print_line_bare(&format!("To deploy {name}: git push flynn {refs}")).await;
    }
    Err(Rejected::Reported)
}

/// git for the working copy around the repository the hook was started in.
fn git_of_hook() -> Result<Git, Rejected> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let here = std::env::current_dir().ok();
    let directory = here.as_deref().and_then(Path::parent).map(Path::to_owned);
    let directory = directory
        .ok_or_else(|| Rejected::Because("the hook is not running in a repository".to_owned()))?;
    Ok(Git {
        directory,
        config: variable("GIT_CONFIG_GLOBAL").into(),
        protocols: variable("GIT_ALLOW_PROTOCOL"),
        path: variable("PATH"),
    })
}

/// Puts the revision into the working copy; gives the time of the commit.
pub(crate) async fn check_out(git: &Git, revision: &str) -> Result<u64, Rejected> {
    let of_git = |error: GitError| refused(&error);
    git.output(&["read-tree", "-u", "--reset", revision]).await.map_err(of_git)?;
    let time = git.output(&["show", "-s", "--format=%ct", revision]).await.map_err(of_git)?;
    // Times before the epoch exist in old histories.
    Ok(String::from_utf8_lossy(&time).trim().parse().unwrap_or(0))
}

/// Reads the subject and the author, for the lists of builds and releases.
pub(crate) async fn read_commit(git: &Git, commit: &str) -> Result<FetchedCommit, Rejected> {
    let shown = git.output(&["show", "-s", "--format=%an%n%s", commit]).await;
    let shown = String::from_utf8_lossy(&shown.map_err(|error| refused(&error))?).into_owned();
    let (author, message) = shown.split_once('\n').unwrap_or_default();
    let [author, message] = [author, message]
        .map(|text| text.chars().filter(|c| !c.is_control()).take(MAX_TEXT).collect::<String>());
    Ok(FetchedCommit { commit: commit.to_owned(), message, author, new_host: String::new() })
}

/// The metadata of a release of this commit. Controllers recognize a push by the absence of `git.message`.
pub(crate) fn release_meta(commit: &FetchedCommit, message_key: &str) -> BTreeMap<String, String> {
    let meta = [
        ("git", "true"),
        ("git.commit", &commit.commit),
        ("git.author", &commit.author),
        (message_key, &commit.message),
    ];
    meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Puts files of Git LFS in their place, and lists the links that are left out.
async fn complete(root: &Path, files: Files<'_>, terminal: &mut Terminal) -> Result<(), Rejected> {
    let tree = root.to_owned();
    let looked = tokio::task::spawn_blocking(move || tree::look_through(&tree)).await;
    let looked = looked.map_err(std::io::Error::other).and_then(|looked| looked);
    let found = looked.map_err(|error| {
        Rejected::Because(format!("cannot read the checked-out files: {error}"))
    })?;
    files.check_out(root, &found.pointers).await.map_err(|error| refused(&error))?;
    for line in tree::about_links(&found.links) {
        terminal.print_line(&line).await;
    }
    Ok(())
}
