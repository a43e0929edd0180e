//! Turns a build's error and output into the cause that gitreceive passes on.

use controller_api::{Failure, FailureKind, PROJECT_PATH, error_line};
use kit_artifact::Architecture;

use crate::architecture;
use crate::contents::Contents;
use crate::error::BuildError;
use crate::memory;
use crate::transcript::Transcript;

const MORE_MEMORY: &str = "raise the build's memory limit";
const PULL: &str =
    "check the image's name and tag. For a private registry, set the variable BUILD_REGISTRY_AUTH";

pub(crate) fn from_error(error: &BuildError, transcript: &Transcript) -> Failure {
    use FailureKind as Kind;
    let of_step = |failure| Failure {
        step: transcript.step.clone(),
        lines: transcript.tail.iter().cloned().collect(),
        ..failure
    };
    let exhausted = |kind, summary: &str, hint, limit| {
        of_step(Failure { limit, ..Failure::new(kind, summary, hint) })
    };
    match error {
        BuildError::NoBuildpack { contents } => {
            from_contents("no buildpack recognizes this app", contents)
        }
        BuildError::NoDockerfile { path, contents } => {
            from_contents(&format!("the repository has no {path}"), contents)
        }
        BuildError::NoDirectory { directory, contents } => {
            let summary = format!("the repository has no directory {directory:?}");
            let hint = format!("correct or remove the variable {PROJECT_PATH}");
            let directories = contents.directories();
            Failure { directories, ..Failure::new(Kind::WrongDirectory, summary, hint) }
        }
        BuildError::SourceServed { file, hint, .. } => {
            let summary =
                format!("the site would publish source files, such as {}", file.display());
            Failure::new(Kind::InvalidSettings, summary, hint.clone())
        }
        BuildError::Pull { .. } => Failure::new(Kind::ImageNotPulled, error.report(), ""),
        BuildError::Failed { .. } => of_step(from_output(error, transcript)),
        BuildError::OutOfMemory { limit, .. } => {
            let summary = "a process was killed at the build's memory limit";
            exhausted(Kind::BuildOutOfMemory, summary, MORE_MEMORY, *limit)
        }
        BuildError::HostOutOfMemory { .. } => {
            of_step(Failure::host_out_of_memory(&error.to_string()))
        }
        BuildError::DiskFull { size, .. } => {
            let hint = "raise the build's limit of temporary disk space";
            exhausted(Kind::BuildDiskFull, "the build's disk is full", hint, Some(*size))
        }
        BuildError::Timeout { .. } => of_step(Failure::new(Kind::BuildTimeout, error.report(), "")),
        BuildError::AppJson(_)
        | BuildError::Dockerfile { .. }
        | BuildError::NotDetected { .. }
        | BuildError::NotABuildpack { .. }
        | BuildError::BuildpackUrl { .. }
        | BuildError::TooManyBuildpacks { .. } => {
            Failure::new(Kind::InvalidSettings, error.report(), "")
        }
        BuildError::Io { source, .. } if source.kind() == std::io::ErrorKind::InvalidData => {
            Failure::new(Kind::InvalidSettings, error.report(), "")
        }
        BuildError::Source(_)
        | BuildError::Unreachable { .. }
        | BuildError::Fetch { .. }
        | BuildError::Release { .. }
        | BuildError::Runtime { .. }
        | BuildError::Outside(_)
        | BuildError::Store(_)
        | BuildError::Cache(_)
        | BuildError::Io { .. } => Failure::new(Kind::Other, error.report(), ""),
    }
}

fn from_contents(what: &str, contents: &Contents) -> Failure {
    let directories = contents.directories();
    let (kind, hint) = match contents.compose_file {
        Some(file) => (FailureKind::ComposeFile, format!("deploy {file} as a compose project")),
        None if directories.is_empty() => {
            let hint = "add a Dockerfile, a Procfile, or a file such as package.json, requirements.txt or index.html";
            (FailureKind::NotRecognized, hint.to_owned())
        }
        None => {
            let hint =
                format!("set {PROJECT_PATH} to the app's directory: {}", directories.join(", "));
            (FailureKind::WrongDirectory, hint)
        }
    };
    Failure { directories, ..Failure::new(kind, format!("{what}: {}", contents.listing()), hint) }
}

/// The cause of a buildpack's or Dockerfile's failure is only in its output.
fn from_output(error: &BuildError, transcript: &Transcript) -> Failure {
    if let Some((kind, line)) = transcript.cause() {
        let (hint, limit) = if kind == FailureKind::BuildOutOfMemory {
            (MORE_MEMORY, memory::limit())
        } else if kind == FailureKind::ImageNotPulled {
            (PULL, None)
        } else if kind == FailureKind::StaleLockFile {
            ("install the dependencies on your computer, and commit the updated lock file", None)
        } else {
            ("check the dependency's name and version. A private package needs credentials", None)
        };
        return Failure { limit, ..Failure::new(kind, line, hint) };
    }
    let message = transcript.message.join(" ").replace(" (see above)", "");
    let tail = Vec::from(transcript.tail.clone());
    let (summary, hint) = match (&transcript.first_error, error_line(&tail)) {
        (Some(line), _) => (line.clone(), message),
        (None, _) if !message.is_empty() => (message, String::new()),
        (None, Some(line)) => (format!("{error} after printing: {line}"), message),
        (None, None) => (format!("{error}, without any output"), message),
    };
    let hint = architecture::hint(Architecture::NATIVE, &transcript.tail).unwrap_or(hint);
    Failure::new(FailureKind::BuildError, summary, hint)
}
