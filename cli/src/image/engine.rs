//! Runs the local Docker or Podman.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::NamedTempFile;

use super::Archive;
use crate::environment::Environment;
use crate::error::Error;

/// Engines with compatible commands, in order of preference.
const NAMES: [&str; 2] = ["docker", "podman"];

/// An installed container engine.
#[derive(Debug)]
pub(crate) struct Engine {
    name: &'static str,
    program: PathBuf,
}

impl Engine {
    pub(crate) fn installed(environment: &Environment) -> Vec<Self> {
        let find = |name| Some(Self { name, program: environment.find_program(name)? });
        NAMES.into_iter().filter_map(find).collect()
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the engine has this image. `false` if the engine is not running.
    pub(crate) fn has(&self, image: &str) -> bool {
        let mut command = self.command(&["image", "inspect", image]);
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        !image.starts_with('-') && status.is_ok_and(|status| status.success())
    }

    /// Exports the image to a temporary archive. The engine's stderr is passed through.
    pub(crate) fn save(&self, image: &str) -> Result<Archive, Error> {
        if image.starts_with('-') {
            return Err(Error::msg(format!("invalid image name {image:?}")));
        }
        let failed = || Error::io(format!("cannot export the image with {}", self.name));
        let file = NamedTempFile::new().map_err(failed())?;
        let output = file.reopen().map_err(failed())?;
        let status = self.command(&["save", image]).stdout(output).status().map_err(failed())?;
        if !status.success() {
            let error = Error::msg(format!("`{} save {image}` failed", self.name));
            return Err(error.hint(format!("run `{} images` to list the local images", self.name)));
        }
        Archive::from_temporary(image.to_owned(), file)
    }

    /// Logs in to a registry. The password is sent on stdin, because other users can see arguments.
    pub(crate) fn login(&self, host: &str, user: &str, password: &str) -> Result<(), Error> {
        use std::io::Write as _;
        let failed = || Error::io(format!("cannot run {} login", self.name));
        let mut command = self.command(&["login", "--username", user, "--password-stdin", host]);
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(failed())?;
        if let Some(mut input) = child.stdin.take() {
            // If the engine exits early, it prints its own error.
            let _ = input.write_all(password.as_bytes());
        }
        self.succeeded("login", child.wait().map_err(failed())?)
    }

    pub(crate) fn logout(&self, host: &str) -> Result<(), Error> {
        let status = self.command(&["logout", host]).status();
        self.succeeded("logout", status.map_err(Error::io(format!("cannot run {}", self.name)))?)
    }

    fn succeeded(&self, action: &str, status: std::process::ExitStatus) -> Result<(), Error> {
        if status.success() {
            return Ok(());
        }
        Err(Error::msg(format!("{} {action} failed: see its output above", self.name)))
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).stdin(Stdio::null());
        command
    }
}
