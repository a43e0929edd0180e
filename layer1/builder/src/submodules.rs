//! Fetches the source's git submodules, including nested ones, before any build code runs.

use std::fs;
use std::io;
use std::path::Path;

use slug::Submodule;

use crate::context::Build;
use crate::environment::{self, Variables};
use crate::error::BuildError;
use crate::process::Program;

/// Files of git that are not part of a source.
const GIT_FILES: [&str; 3] = [".git", ".gitattributes", ".gitmodules"];
/// How many bytes of git's output are shown when it fails.
const OUTPUT_TAIL: usize = 2000;
/// In a Dockerfile build, `HOME` is not the home directory that ssh looks up.
const SSH: &str = r#"ssh -o BatchMode=yes -o ConnectTimeout=15 -o ServerAliveInterval=15 -o UserKnownHostsFile="$HOME/.ssh/known_hosts""#;

/// `env` is the environment of buildpacks.
pub(crate) async fn fetch(build: &Build<'_>, env: &Variables) -> Result<(), BuildError> {
    let mut env = environment::for_fetches(env, build.layout);
    env.insert("GIT_ALLOW_PROTOCOL".to_owned(), build.config.submodules.protocols.clone().into());
    env.insert("GIT_SSH_COMMAND".to_owned(), SSH.into());
    for module in &build.config.submodules.modules {
        build.stage.set(&format!("fetching the submodule {}", module.path));
        build.output.title(&format!("Fetching submodule {}", module.path));
        let action =
            format!("submodule {} cannot be fetched from {}", module.path, module.redacted_url());
        fetch_one(build, module, &env).await.map_err(BuildError::io(action))?;
    }
    Ok(())
}

async fn fetch_one(build: &Build<'_>, module: &Submodule, env: &Variables) -> io::Result<()> {
    let root = build.layout.app.canonicalize()?;
    let directory = root.join(&module.path).canonicalize()?;
    if !directory.starts_with(&root) || directory == root {
        return Err(io::Error::other("its path is not inside the repository"));
    }
    let git = async |arguments: &[&str]| {
        let argv = ["git"].iter().chain(arguments);
        let program = Program::new(argv, &directory, env.clone()).user(build.layout.user);
        let (status, text) = program.output().await?;
        if status.success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&text).replace(&module.url, &module.redacted_url());
        let tail = &text.as_bytes()[text.len().saturating_sub(OUTPUT_TAIL)..];
        Err(io::Error::other(String::from_utf8_lossy(tail).trim().to_owned()))
    };
    git(&["clone", "-q", "--no-checkout", "--", &module.url, "."]).await?;
    let checkout = ["checkout", "-q", "--force", "--detach", module.commit.as_str(), "--"];
    if git(&checkout).await.is_err() {
        // The commit may be on no branch.
        git(&["fetch", "-q", "--", "origin", &module.commit]).await?;
        git(&checkout).await?;
    }
    git(&["submodule", "-q", "update", "--init", "--checkout", "--recursive"]).await?;
    remove_git_files(&directory)
}

fn remove_git_files(directory: &Path) -> io::Result<()> {
    let mut pending = vec![directory.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let is_git_file = GIT_FILES.iter().any(|name| entry.file_name() == *name);
            match (is_git_file, entry.file_type()?.is_dir()) {
                (true, true) => fs::remove_dir_all(entry.path())?,
                (true, false) => fs::remove_file(entry.path())?,
                (false, true) => pending.push(entry.path()),
                (false, false) => reject_lfs_pointer(&entry)?,
            }
        }
    }
    Ok(())
}

/// The build would otherwise use the pointer as the file's contents.
fn reject_lfs_pointer(entry: &fs::DirEntry) -> io::Result<()> {
    let metadata = entry.metadata()?;
    let may_be_pointer = metadata.is_file() && metadata.len() <= 1024;
    if may_be_pointer
        && fs::read(entry.path())?.starts_with(b"version https://git-lfs.github.com/spec/v1\n")
    {
        let name = entry.file_name();
        return Err(io::Error::other(format!(
            "{} is in Git LFS, which is not supported in submodules",
            name.display()
        )));
    }
    Ok(())
}
