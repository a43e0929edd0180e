//! The repository as a push will leave it, made before anything is built. git itself checks refs and
//! objects only after its hook has succeeded, when the new code already runs; here it does so before.

use std::fs;
use std::io;
use std::path::Path;

use crate::directories::Directories;
use crate::git::{Git, GitError};
use crate::push_context::PushContext;
use crate::record;
use crate::repository::Repository;
use crate::updates::Update;

/// Why git would not take a push.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "this clone is shallow and lacks history that the server does not have: run git fetch \
         --unshallow and push again (in CI: check out the whole history, such as fetch-depth: 0)"
    )]
    Shallow,
    #[error("the push is missing objects that its commits need (check with git fsck --full): {0}")]
    Incomplete(String),
    #[error(
        "{tag} is an annotated tag, and the {branch} branch must be a commit: git push flynn \
         '{tag}^{{}}:{target}'"
    )]
    Tag { tag: String, branch: String, target: String },
    #[error("the {branch} branch must be a commit, and {id} is a {kind}")]
    NoCommit { branch: String, id: String, kind: String },
    #[error("{0} was changed by a concurrent push: fetch it and push again")]
    Changed(String),
    #[error("invalid branch or tag name {0:?}")]
    Name(String),
    #[error("git rejected the push: {0}{hint}", hint = hint(.0))]
    Refs(String),
    #[error("cannot write the working copy")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Git(#[from] GitError),
}

/// What to do about refs that cannot both be there.
fn hint(said: &str) -> &'static str {
    if said.contains("cannot create") || said.contains("at the same time") {
        ". A branch name cannot be a path prefix of another one: rename or delete one of the two"
    } else {
        ""
    }
}

/// Makes it of git's working copy and the objects that came with the push.
pub(crate) async fn stage(
    directories: &Directories,
    context: &PushContext,
    received: &Git,
    updates: &[Update],
) -> Result<Repository, Refusal> {
    let directory = directories.working_copy()?;
    let git = directories.git(directory.path());
    let (from, to) = (received.directory.join(".git"), git.directory.join(".git"));
    let quarantine = std::env::var_os("GIT_QUARANTINE_PATH");
    let linked = tokio::task::spawn_blocking(move || {
        link(&from, &to, Path::new(""), &is_of_this_copy)?;
        match quarantine {
            Some(new) => {
                link(Path::new(&new), &to.join("objects"), Path::new(""), &is_of_this_push)
            }
            // A push that only deletes brings nothing.
            None => Ok(()),
        }
    });
    linked.await.map_err(io::Error::other)??;
    check_values(&git, updates).await?;
    check_objects(&git, updates).await?;
    check_types(&git, updates).await?;
    set_refs(&git, updates).await?;
    // Its own process would do so after the push, in a copy that nobody keeps.
    if let Err(error) = git.output(&["gc", "--auto", "--quiet"]).await {
        tracing::warn!(%error, "git gc failed");
    }
    let (app, seen) = (context.app.clone(), context.seen.clone());
    Ok(Repository { app, seen, git, _directory: directory })
}

/// What is no part of a repository that is stored: files of processes under way, hooks, logs of refs, the
/// list of what is checked out, the record of the last push.
fn is_of_this_copy(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let folder = path.parent().unwrap_or(Path::new(""));
    let is_known = if folder == Path::new("") {
        name.starts_with("shallow") || matches!(&*name, "hooks" | "logs" | "index" | record::FILE)
    } else {
        folder == Path::new("objects") && name.starts_with("tmp_objdir-")
    };
    is_known || name.ends_with(".lock")
}

/// A pack that is marked so would be kept as it is for ever.
fn is_of_this_push(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "keep")
}

/// Gives the files in `from` a second name in `to`, but for what is left out by its path below `from`. git
/// replaces files and never changes them.
fn link(
    from: &Path,
    to: &Path,
    below: &Path,
    leaves_out: &dyn Fn(&Path) -> bool,
) -> io::Result<()> {
    fs::create_dir_all(to.join(below))?;
    for entry in fs::read_dir(from.join(below))? {
        let entry = entry?;
        let path = below.join(entry.file_name());
        if leaves_out(&path) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            link(from, to, &path, leaves_out)?;
            continue;
        }
        match fs::hard_link(entry.path(), to.join(&path)) {
            // An object that was there already.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            linked => linked?,
        }
    }
    Ok(())
}

async fn check_values(git: &Git, updates: &[Update]) -> Result<(), Refusal> {
    let refs = git.refs().await?;
    for update in updates {
        if !update.finds_old_value_in(&refs) {
            return Err(Refusal::Changed(update.short_name().to_owned()));
        }
    }
    Ok(())
}

/// Whether all is there that the new refs lead to. A shallow clone may push if the platform has the rest.
async fn check_objects(git: &Git, updates: &[Update]) -> Result<(), Refusal> {
    let new = updates.iter().filter(|update| !update.deletes());
    let list: String = new.map(|update| format!("{}\n", update.new)).collect();
    let args = ["rev-list", "--objects", "--quiet", "--stdin", "--not", "--all"];
    match git.output_of_input(&args, list.as_bytes()).await {
        Ok(_) => Ok(()),
        Err(GitError::Failed { .. }) if std::env::var_os("GIT_SHALLOW_FILE").is_some() => {
            Err(Refusal::Shallow)
        }
        Err(GitError::Failed { message, .. }) => Err(Refusal::Incomplete(message)),
        Err(error) => Err(error.into()),
    }
}

/// Branches hold commits. What people push instead is mostly an annotated tag.
async fn check_types(git: &Git, updates: &[Update]) -> Result<(), Refusal> {
    let is_branch = |update: &&Update| update.name.starts_with("refs/heads/") && !update.deletes();
    for update in updates.iter().filter(is_branch) {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_owned();
        let kind = text(git.output(&["cat-file", "-t", &update.new]).await?);
        let branch = update.short_name().to_owned();
        match kind.as_str() {
            "commit" => {}
            "tag" => {
                let object = text(git.output(&["cat-file", "tag", &update.new]).await?);
                let named = object.lines().find_map(|line| line.strip_prefix("tag "));
                let tag = named.unwrap_or(&update.new).to_owned();
                // git finds a branch by its short name only where the platform has it.
                let target = if update.creates() { update.name.clone() } else { branch.clone() };
                return Err(Refusal::Tag { tag, branch, target });
            }
            _ => return Err(Refusal::NoCommit { branch, id: update.new.clone(), kind }),
        }
    }
    Ok(())
}

/// All refs at once or none, by git's own rules.
async fn set_refs(git: &Git, updates: &[Update]) -> Result<(), Refusal> {
    let odd = updates.iter().find(|update| !update.name.starts_with("refs/"));
    if let Some(update) = odd {
        return Err(Refusal::Name(update.name.clone()));
    }
    let lines = updates.iter().map(|update| match (update.deletes(), update.creates()) {
        // git only warns of the deletion of what is not there.
        (true, true) => String::new(),
        (true, false) => format!("delete {} {}\n", update.name, update.old),
        (false, _) => format!("update {} {} {}\n", update.name, update.new, update.old),
    });
    let list: String = lines.collect();
    match git.output_of_input(&["update-ref", "--stdin"], list.as_bytes()).await {
        Ok(_) => Ok(()),
        Err(GitError::Failed { message, .. }) => {
            Err(Refusal::Refs(message.trim_start_matches("fatal: ").to_owned()))
        }
        Err(error) => Err(error.into()),
    }
}
