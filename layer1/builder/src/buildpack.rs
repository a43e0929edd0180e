//! One buildpack: a folder with `bin/detect`, `bin/compile` and perhaps `bin/release`, run as the user of
//! builds.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use slug::Release;

use crate::build::Build;
use crate::error::BuildError;
use crate::memory;
use crate::process::{Ended, Program};

/// Sources a file, then becomes the rest of its arguments.
const WITH_EXPORT: &str = r#"source "$1" && shift && exec "$@""#;

/// A buildpack on this disk.
#[derive(Clone, Debug)]
pub(crate) struct Buildpack {
    /// What people call it.
    pub name: String,
    pub folder: PathBuf,
    /// Where it writes variables for later buildpacks.
    export: PathBuf,
    /// Whether the app asks for it by name. Ours then leave the app to no other one.
    is_selected: bool,
}

impl Buildpack {
    /// Checks that the folder is a buildpack.
    pub(crate) fn new(name: &str, folder: PathBuf) -> Result<Self, BuildError> {
        for script in ["bin/detect", "bin/compile"] {
            if !folder.join(script).is_file() {
                return Err(BuildError::NotABuildpack { name: name.to_owned(), script });
            }
        }
        let export = folder.join("export");
        Ok(Self { name: name.to_owned(), folder, export, is_selected: true })
    }

    /// The same buildpack as one of several that may recognize the app.
    pub(crate) fn into_candidate(self) -> Self {
        Self { is_selected: false, ..self }
    }

    /// One of ours, which cannot write into its own folder: $FLYNN_EXPORT tells it the file.
    pub(crate) fn ours(build: &Build<'_>, name: &str, folder: &str) -> Result<Self, BuildError> {
        let buildpack = Self::new(name, build.config.directories.buildpacks.join(folder))?;
        let export = build.layout.buildpacks.join(format!("{name}.export"));
        Ok(Self { export, ..buildpack })
    }

    /// Runs `bin/detect`. Returns its name for the app, or how it ended if it does not recognize it.
    pub(crate) async fn detect(
        &self,
        build: &Build<'_>,
    ) -> Result<Result<String, Ended>, BuildError> {
        let step = format!("bin/detect of {}", self.name);
        build.stage.at(&step);
        let detect = self.program(build, "bin/detect", &[&build.layout.app], &[]);
        let (ended, text) = detect.captured(&build.output).await.map_err(BuildError::io(step))?;
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        Ok(if ended.success() { Ok(text) } else { Err(ended) })
    }

    /// Compiles the app; `exports` are files that buildpacks before this one wrote for it.
    pub(crate) async fn compile(
        &self,
        build: &Build<'_>,
        exports: &[PathBuf],
    ) -> Result<(), BuildError> {
        let step = format!("bin/compile of {}", self.name);
        build.stage.at(&step);
        let layout = build.layout;
        let mut arguments: Vec<&Path> = vec![&layout.app, &layout.cache];
        if layout.env.is_dir() {
            arguments.push(&layout.env);
        }
        let compile = self.program(build, "bin/compile", &arguments, exports);
        let kills = memory::kills();
        let ended = compile.shown(&build.output).await.map_err(BuildError::io(&step))?;
        verdict(step, ended, kills)
    }

    /// What the buildpack says about the slug, kept in it as `.release`.
    pub(crate) async fn release(&self, build: &Build<'_>) -> Result<Release, BuildError> {
        let file = build.layout.app.join(".release");
        let writing = || BuildError::io("cannot write .release");
        // A file or link of the app with that name is replaced.
        drop(fs::remove_file(&file));
        if !self.folder.join("bin/release").is_file() {
            build.layout.replace_file(&file, b"--- {}\n").map_err(writing())?;
            return Ok(Release::default());
        }
        let step = format!("bin/release of {}", self.name);
        build.stage.at(&step);
        let layout = build.layout;
        let release = self.program(build, "bin/release", &[&layout.app, &layout.cache], &[]);
        let kills = memory::kills();
        let (ended, text) = release.captured(&build.output).await.map_err(BuildError::io(&step))?;
        verdict(step, ended, kills)?;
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
        argv.push(self.folder.join(script).into());
        argv.extend(arguments.iter().map(|argument| OsString::from(*argument)));
        // A folder that every script may be in; scripts change to where they work.
        let mut env = build.env.clone();
        env.insert("FLYNN_EXPORT".to_owned(), self.export.clone().into());
        env.insert("FLYNN_SELECTED".to_owned(), self.is_selected.to_string().into());
        Program::new(argv, &build.layout.home, env).user(build.layout.user)
    }
}

pub(crate) fn verdict(step: String, ended: Ended, kills_before: u64) -> Result<(), BuildError> {
    if ended.success() {
        return Ok(());
    }
    if memory::kills() > kills_before {
        return Err(BuildError::OutOfMemory { step, limit: memory::limit() });
    }
    Err(BuildError::Failed { step, ended })
}
