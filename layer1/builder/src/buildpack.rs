//! One buildpack: a directory with `bin/detect`, `bin/compile` and optionally `bin/release`, run as the build user.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use slug::Release;

use crate::context::Build;
use crate::error::BuildError;
use crate::memory;
use crate::process::{ExitInfo, Program};

/// Sources a file, then executes the remaining arguments.
const WITH_EXPORT: &str = r#"source "$1" && shift && exec "$@""#;

#[derive(Clone, Debug)]
pub(crate) struct Buildpack {
    /// The name shown in messages.
    pub name: String,
    pub directory: PathBuf,
    /// Where it writes variables for later buildpacks.
    export: PathBuf,
    /// Whether the app selects it explicitly. A built-in buildpack then never defers to another one.
    is_selected: bool,
}

impl Buildpack {
    /// Checks that the directory is a buildpack.
    pub(crate) fn new(name: &str, directory: PathBuf) -> Result<Self, BuildError> {
        for script in ["bin/detect", "bin/compile"] {
            if !directory.join(script).is_file() {
                return Err(BuildError::NotABuildpack { name: name.to_owned(), script });
            }
        }
        let export = directory.join("export");
        Ok(Self { name: name.to_owned(), directory, export, is_selected: true })
    }

    /// Marks the buildpack as a candidate for automatic detection.
    pub(crate) fn into_candidate(self) -> Self {
        Self { is_selected: false, ..self }
    }

    /// A built-in buildpack. Its directory is read-only, so `$FLYNN_EXPORT` names its export file.
    pub(crate) fn built_in(
        build: &Build<'_>,
        name: &str,
        directory: &str,
    ) -> Result<Self, BuildError> {
        let buildpack = Self::new(name, build.config.directories.buildpacks.join(directory))?;
        let export = build.layout.buildpacks.join(format!("{name}.export"));
        Ok(Self { export, ..buildpack })
    }

    /// Runs `bin/detect`. Returns the detected framework, or the exit status if the app is not recognized.
    pub(crate) async fn detect(
        &self,
        build: &Build<'_>,
    ) -> Result<Result<String, ExitInfo>, BuildError> {
        let step = format!("bin/detect of {}", self.name);
        build.stage.set(&step);
        let detect = self.program(build, "bin/detect", &[&build.layout.app], &[]);
        let (status, text) =
            detect.capture_stdout(&build.output).await.map_err(BuildError::io(step))?;
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        Ok(if status.success() { Ok(text) } else { Err(status) })
    }

    /// Compiles the app. `exports` are the export files of earlier buildpacks.
    pub(crate) async fn compile(
        &self,
        build: &Build<'_>,
        exports: &[PathBuf],
    ) -> Result<(), BuildError> {
        let step = format!("bin/compile of {}", self.name);
        build.stage.set(&step);
        let layout = build.layout;
        let arguments: [&Path; 3] = [&layout.app, &layout.cache, &layout.env];
        let compile = self.program(build, "bin/compile", &arguments, exports);
        let kills = memory::kills();
        let status = compile.run(&build.output).await.map_err(BuildError::io(&step))?;
        check_status(step, status, kills)
    }

    /// Runs `bin/release` and saves its output in the slug as `.release`.
    pub(crate) async fn release(&self, build: &Build<'_>) -> Result<Release, BuildError> {
        let file = build.layout.app.join(".release");
        let writing = || BuildError::io("cannot write .release");
        // A file or link of the app with that name is replaced.
        drop(fs::remove_file(&file));
        if !self.directory.join("bin/release").is_file() {
            build.layout.replace_file(&file, b"--- {}\n").map_err(writing())?;
            return Ok(Release::default());
        }
        let step = format!("bin/release of {}", self.name);
        build.stage.set(&step);
        let layout = build.layout;
        let release = self.program(build, "bin/release", &[&layout.app, &layout.cache], &[]);
        let kills = memory::kills();
        let (status, text) =
            release.capture_stdout(&build.output).await.map_err(BuildError::io(&step))?;
        check_status(step, status, kills)?;
        layout.replace_file(&file, &text).map_err(writing())?;
        Release::parse(&String::from_utf8_lossy(&text))
            .map_err(|source| BuildError::Release { name: self.name.clone(), source })
    }

    /// The file with variables for later buildpacks, if this one wrote it.
    pub(crate) fn export(&self) -> Option<PathBuf> {
        Some(self.export.clone()).filter(|export| export.is_file())
    }

    fn program(
        &self,
        build: &Build<'_>,
        script: &str,
        arguments: &[&Path],
        exports: &[PathBuf],
    ) -> Program {
        let mut argv: Vec<OsString> = Vec::new();
        for export in exports {
            argv.extend(["bash", "-c", WITH_EXPORT, "export"].map(OsString::from));
            argv.push(export.into());
        }
        argv.push(self.directory.join(script).into());
        argv.extend(arguments.iter().map(|argument| OsString::from(*argument)));
        let mut env = build.env.clone();
        env.insert("FLYNN_EXPORT".to_owned(), self.export.clone().into());
        env.insert("FLYNN_SELECTED".to_owned(), self.is_selected.to_string().into());
        // As on Heroku, whose buildpacks name their own files by relative paths.
        Program::new(argv, &self.directory, env).user(build.layout.user)
    }
}

pub(crate) fn check_status(
    step: String,
    status: ExitInfo,
    kills_before: u64,
) -> Result<(), BuildError> {
    if status.success() {
        return Ok(());
    }
    if memory::kills() > kills_before {
        if !memory::has_reached_limit() {
            return Err(BuildError::HostOutOfMemory { step });
        }
        return Err(BuildError::OutOfMemory { step, limit: memory::limit() });
    }
    Err(BuildError::Failed { step, status })
}
