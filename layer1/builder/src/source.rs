//! Prepares the source for buildpacks: selects the app's directory and converts small text files to plain UTF-8.

use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use controller_api::PROJECT_PATH;
use kit_archive::{Limits, Links};

use crate::contents::Contents;
use crate::context::{Build, blocking};
use crate::error::BuildError;
use crate::layout::Layout;

/// Hand-written files that the platform parses. A file in an unknown encoding fails the build.
const PLATFORM_FILES: [&str; 11] = [
    ".buildpacks",
    ".node-version",
    ".nvmrc",
    ".python-version",
    ".ruby-version",
    ".slugignore",
    "Aptfile",
    "Procfile",
    "Staticfile",
    "runtime.txt",
    "static.json",
];
/// Hand-written files of package managers. Some of those accept other encodings, so the build only warns.
const MANIFESTS: [&str; 7] = [
    "Pipfile",
    "composer.json",
    "package.json",
    "pyproject.toml",
    "requirements.txt",
    "system.properties",
    "go.mod",
];
const LIMITS: Limits = Limits { bytes: 4 << 30, entries: 500_000 };

/// Unpacks the source tar and extracts the app's environment from it.
pub(crate) async fn unpack(
    build: &Build<'_>,
    source: impl Read + Send + 'static,
) -> Result<(), BuildError> {
    build.stage.set("reading the source");
    let layout = build.layout.clone();
    blocking(move || {
        kit_archive::unpack(source, &layout.app, LIMITS, Links::Inside)?;
        layout.take_environment().map_err(BuildError::io("cannot read the app's environment"))?;
        layout
            .chown_tree(&layout.app)
            .map_err(BuildError::io("cannot change the owner of the source"))
    })
    .await
}

pub(crate) fn prepare(build: &Build<'_>) -> Result<(), BuildError> {
    choose_directory(build)?;
    rename_procfile(build)?;
    for name in PLATFORM_FILES.into_iter().chain(MANIFESTS) {
        match rewrite(build.layout, name) {
            Err(error)
                if error.kind() == io::ErrorKind::InvalidData && MANIFESTS.contains(&name) =>
            {
                build.output.warning(&format!("{name}: {error}"));
            }
            result => result.map_err(BuildError::io(format!("cannot read {name}")))?,
        }
    }
    crate::volumes::create(build);
    Ok(())
}

/// Applies `PROJECT_PATH`, if the app sets it.
pub(crate) fn choose_directory(build: &Build<'_>) -> Result<(), BuildError> {
    let directory = project_path(build.layout);
    if !directory.is_empty() {
        keep_directory(build.layout, &directory)?;
        build.output.title(&format!("Building the directory {directory} ({PROJECT_PATH})"));
    }
    Ok(())
}

/// Empty for the repository's root.
fn project_path(layout: &Layout) -> String {
    let stated = layout.variable(PROJECT_PATH).unwrap_or_default();
    let parts = stated.trim().split('/').filter(|part| !part.is_empty() && *part != ".");
    Vec::from_iter(parts).join("/")
}

/// Replaces the source with one of its subdirectories. The rest moves to `$TMPDIR/repository`, where buildpacks find
/// the other members of a workspace.
fn keep_directory(layout: &Layout, directory: &str) -> Result<(), BuildError> {
    let failed = || BuildError::io("cannot extract the app's directory from the source");
    let root = layout.app.canonicalize().map_err(failed())?;
    let path = Path::new(directory);
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let found = root.join(path).canonicalize().ok();
    let found = found.filter(|found| is_plain && found.is_dir() && found.starts_with(&root));
    let Some(found) = found.filter(|found| *found != root) else {
        return Err(BuildError::NoDirectory {
            directory: directory.to_owned(),
            contents: Box::new(Contents::read(&root, "")),
        });
    };
    let kept = layout.work.join("directory");
    fs::rename(found, &kept).map_err(failed())?;
    let rest = layout.tmp.join("repository");
    drop(fs::remove_dir_all(&rest));
    fs::rename(&root, rest).map_err(failed())?;
    fs::rename(&kept, &root).map_err(failed())
}

/// Renames a misspelled Procfile, such as `procfile.txt`.
fn rename_procfile(build: &Build<'_>) -> Result<(), BuildError> {
    let failed = || BuildError::io("cannot check for a Procfile");
    let app = &build.layout.app;
    if fs::symlink_metadata(app.join("Procfile")).is_ok() {
        return Ok(());
    }
    for entry in fs::read_dir(app).map_err(failed())? {
        let entry = entry.map_err(failed())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        if is_file && matches!(name.to_ascii_lowercase().as_str(), "procfile" | "procfile.txt") {
            build.output.warning(&format!("Using {name} as the Procfile: rename it to Procfile"));
            return fs::rename(entry.path(), app.join("Procfile")).map_err(failed());
        }
    }
    Ok(())
}

/// Converts a file to plain UTF-8. Links are left alone.
fn rewrite(layout: &Layout, name: &str) -> io::Result<()> {
    let path = layout.app.join(name);
    if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_file()) {
        return Ok(());
    }
    let bytes = fs::read(&path)?;
    let text = slug::decode(&bytes)?;
    if text.as_bytes() != bytes { fs::write(&path, text) } else { Ok(()) }
}

/// The contents of the directory that is being built.
pub(crate) fn describe(layout: &Layout) -> Box<Contents> {
    Box::new(Contents::read(&layout.app, &project_path(layout)))
}

/// Makes a path relative to the app's root.
pub(crate) fn relative_to_app(layout: &Layout, path: &Path) -> PathBuf {
    path.strip_prefix(&layout.app).unwrap_or(path).to_owned()
}
