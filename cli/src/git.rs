//! Runs `git` to read and change remotes and configuration, never through a shell.

pub(crate) mod setup;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("Executable 'git' was not found. Use --no-git to skip git configuration")]
    NotFound,
    #[error("could not run git")]
    Start(#[source] std::io::Error),
    #[error("git {action} failed: {message}")]
    Failed { action: &'static str, message: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub name: String,
    /// The URL for pushes.
    pub(crate) url: String,
}

/// git in one directory.
#[derive(Clone, Debug)]
pub struct Git {
    directory: PathBuf,
    home: Option<PathBuf>,
}

impl Git {
    pub fn new(directory: &Path, home: Option<&Path>) -> Self {
        Self { directory: directory.to_owned(), home: home.map(Path::to_owned) }
    }

    /// Whether the directory is in a repository; false if git is not installed.
    pub fn in_repository(&self) -> bool {
        self.run(&["rev-parse", "--git-dir"]).is_ok_and(|output| output.status.success())
    }

    /// Fails if git is not installed.
    pub(crate) fn check_installed(&self) -> Result<(), GitError> {
        self.expect("--version", &["--version"]).map(drop)
    }

    /// All remotes with a push URL.
    pub fn push_remotes(&self) -> Result<Vec<Remote>, GitError> {
        let output = self.expect("remote", &["remote", "-v"])?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(push_remote).collect())
    }

    /// The URL of the remote of this name.
    pub fn remote_url(&self, remote: &str) -> Option<String> {
        self.config_value(&format!("remote.{remote}.url"))
    }

    /// A value of the repository's or the user's configuration.
    pub fn config_value(&self, key: &str) -> Option<String> {
        let output = self.run(&["config", "--get", key]).ok()?;
        let value = String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned();
        (output.status.success() && !value.is_empty()).then_some(value)
    }

    /// Adds the remote, replacing one of the same name.
    pub fn set_remote(&self, remote: &str, url: &str) -> Result<(), GitError> {
        if self.remote_url(remote).is_some() {
            self.remove_remote(remote)?;
        }
        self.expect("remote add", &["remote", "add", "--", remote, url]).map(drop)
    }

    pub fn remove_remote(&self, remote: &str) -> Result<(), GitError> {
        self.expect("remote remove", &["remote", "remove", "--", remote]).map(drop)
    }

    /// Replaces one value of a key in the repository's configuration, and keeps its other values.
    pub(crate) fn replace_value(&self, key: &str, old: &str, new: &str) -> Result<(), GitError> {
        // `--fixed-value` would need git 2.30.
        let pattern = format!("^{}$", old.replace('.', "\\.").replace('[', "\\["));
        self.expect("config", &["config", "--replace-all", key, new, &pattern]).map(drop)
    }

    /// Sets a value of the user's configuration.
    pub fn set_global(&self, key: &str, value: &OsStr) -> Result<(), GitError> {
        let fixed = ["config", "--global", "--replace-all", key].map(OsStr::new);
        let output = self.start(&[&fixed[..], &[value]].concat())?;
        succeeded("config", output).map(drop)
    }

    /// Adds a value to a key of the user's configuration.
    pub(crate) fn add_global(&self, key: &str, value: &OsStr) -> Result<(), GitError> {
        let fixed = ["config", "--global", "--add", key].map(OsStr::new);
        succeeded("config", self.start(&[&fixed[..], &[value]].concat())?).map(drop)
    }

    /// Removes a section of the user's configuration if it exists.
    pub fn drop_global_section(&self, section: &str) {
        let _ = self.run(&["config", "--global", "--remove-section", section]);
    }

    fn expect(&self, action: &'static str, args: &[&str]) -> Result<Output, GitError> {
        succeeded(action, self.run(args)?)
    }

    pub fn run(&self, args: &[&str]) -> Result<Output, GitError> {
        self.start(&args.iter().map(OsStr::new).collect::<Vec<_>>())
    }

    fn start(&self, args: &[&OsStr]) -> Result<Output, GitError> {
        let mut command = Command::new("git");
        command.args(args).current_dir(&self.directory).stdin(Stdio::null());
        if let Some(home) = &self.home {
            command.env("HOME", home);
        }
        command.output().map_err(|error| {
            if error.kind() == std::io::ErrorKind::NotFound {
                GitError::NotFound
            } else {
                GitError::Start(error)
            }
        })
    }
}

fn succeeded(action: &'static str, output: Output) -> Result<Output, GitError> {
    if output.status.success() {
        return Ok(output);
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(GitError::Failed { action, message })
}

/// A line of `git remote -v`: `name<TAB>url (push)`.
fn push_remote(line: &str) -> Option<Remote> {
    let (name, rest) = line.split_once('\t')?;
    let url = rest.strip_suffix(" (push)")?;
    Some(Remote { name: name.to_owned(), url: url.to_owned() })
}
