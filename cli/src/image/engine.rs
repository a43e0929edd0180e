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

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).stdin(Stdio::null());
        command
    }
}
