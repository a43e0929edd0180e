//! docker and podman on this machine, which may have the image that is meant.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::NamedTempFile;

use super::Archive;
use crate::environment::Environment;
use crate::error::Error;

/// Programs with the same commands, the better known one first.
const NAMES: [&str; 2] = ["docker", "podman"];

/// A container engine's program.
#[derive(Debug)]
pub(crate) struct Engine {
    name: &'static str,
    program: PathBuf,
}

impl Engine {
    /// All that are installed.
    pub(crate) fn installed(environment: &Environment) -> Vec<Self> {
        let find = |name| Some(Self { name, program: environment.find_program(name)? });
        NAMES.into_iter().filter_map(find).collect()
    }

    /// The word it is called by.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Whether it has an image of that name. An engine that does not answer has none.
    pub(crate) fn has(&self, image: &str) -> bool {
        let mut command = self.command(&["image", "inspect", image]);
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        !image.starts_with('-') && status.is_ok_and(|status| status.success())
    }

    /// Has it write the image into an archive. What it says meanwhile is for the person.
    pub(crate) fn save(&self, image: &str) -> Result<Archive, Error> {
        if image.starts_with('-') {
            return Err(Error::msg(format!("{image:?} is no name of an image")));
        }
        let failed = || Error::io(format!("could not export the image with {}", self.name));
        let file = NamedTempFile::new().map_err(failed())?;
        let output = file.reopen().map_err(failed())?;
        let status = self.command(&["save", image]).stdout(output).status().map_err(failed())?;
        if !status.success() {
            return Err(Error::msg(format!(
                "{name} did not export {image}: see {name} images for those it has",
                name = self.name
            )));
        }
        Archive::of_written(image.to_owned(), file)
    }

    /// Has it remember a login of a registry. The password is not among the arguments, which others can see.
    pub(crate) fn login(&self, host: &str, user: &str, password: &str) -> Result<(), Error> {
        use std::io::Write as _;
        let failed = || Error::io(format!("could not run {} login", self.name));
        let mut command = self.command(&["login", "--username", user, "--password-stdin", host]);
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(failed())?;
        if let Some(mut input) = child.stdin.take() {
            // An engine that ends early says why itself.
            let _ = input.write_all(password.as_bytes());
        }
        self.succeeded("login", child.wait().map_err(failed())?)
    }

    /// Has it forget the login of a registry.
    pub(crate) fn logout(&self, host: &str) -> Result<(), Error> {
        let status = self.command(&["logout", host]).status();
        self.succeeded("logout", status.map_err(Error::io(format!("could not run {}", self.name)))?)
    }

    fn succeeded(&self, action: &str, status: std::process::ExitStatus) -> Result<(), Error> {
        if status.success() {
            return Ok(());
        }
        Err(Error::msg(format!("{} {action} failed: its message is above", self.name)))
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).stdin(Stdio::null());
        command
    }
}
