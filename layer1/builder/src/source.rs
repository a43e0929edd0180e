//! Prepares the source for buildpacks: selects the app's directory and converts small text files to plain UTF-8.

use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use crate::archive::{self, Limits, Links};
use crate::context::{Build, blocking};
use crate::error::BuildError;
use crate::layout::Layout;

/// The app's variable that names the directory of the repository to build.
const PROJECT_PATH: &str = "PROJECT_PATH";
/// Hand-written files that buildpacks parse line by line or as JSON.
const TEXT_FILES: [&str; 18] = [
    ".buildpacks",
    ".node-version",
    ".nvmrc",
    ".python-version",
    ".ruby-version",
    ".slugignore",
    "Aptfile",
    "Pipfile",
    "Procfile",
    "Staticfile",
    "composer.json",
    "package.json",
    "pyproject.toml",
    "requirements.txt",
    "runtime.txt",
    "static.json",
    "system.properties",
    "go.mod",
];
/// Files that mark a directory as an app.
const APP_MARKERS: [&str; 15] = [
    "Dockerfile",
    "package.json",
    "requirements.txt",
    "pyproject.toml",
    "Pipfile",
    "manage.py",
    "Gemfile",
    "go.mod",
    "composer.json",
    "index.php",
    "pom.xml",
    "build.gradle",
    "Cargo.toml",
    "Procfile",
    "index.html",
];
/// How many directory entries a message lists.
const SHOWN: usize = 12;
const LIMITS: Limits = Limits { bytes: 4 << 30, entries: 500_000 };

/// Unpacks the source tar and extracts the app's environment from it.
pub(crate) async fn unpack(
    build: &Build<'_>,
    source: impl Read + Send + 'static,
) -> Result<(), BuildError> {
    build.stage.set("reading the source");
    let layout = build.layout.clone();
    blocking(move || {
        archive::unpack(source, &layout.app, LIMITS, Links::Inside)?;
        layout.take_environment().map_err(BuildError::io("cannot read the app's environment"))?;
        let source = layout.app.canonicalize().and_then(|source| layout.chown_tree(&source));
        source.map_err(BuildError::io("cannot change the owner of the source"))
    })
    .await
}

pub(crate) fn prepare(build: &Build<'_>) -> Result<(), BuildError> {
    choose_directory(build)?;
    rename_procfile(build)?;
    for name in TEXT_FILES {
        rewrite(build.layout, name).map_err(BuildError::io(format!("cannot rewrite {name}")))?;
    }
    Ok(())
}

/// Applies `PROJECT_PATH`, if the app sets it.
pub(crate) fn choose_directory(build: &Build<'_>) -> Result<(), BuildError> {
    let layout = build.layout;
    if let Some(directory) = layout.variable(PROJECT_PATH) {
        let directory = directory.trim().trim_matches('/').to_owned();
        if !directory.is_empty() {
            keep_directory(layout, &directory)?;
            build.output.title(&format!("Building the directory {directory} ({PROJECT_PATH})"));
        }
    }
    Ok(())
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
            contents: describe(&root),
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
    let text = slug::text(&bytes);
    let is_text = !text.contains(char::REPLACEMENT_CHARACTER);
    if is_text && text.as_bytes() != bytes { fs::write(&path, text) } else { Ok(()) }
}

/// Lists the top level of a source and the directories that look like apps, for error messages.
pub(crate) fn describe(app: &Path) -> String {
    let Ok(entries) = fs::read_dir(app) else { return "the repository cannot be read".to_owned() };
    let (mut names, mut apps) = (Vec::new(), Vec::new());
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            let marker = APP_MARKERS.iter().find(|marker| entry.path().join(marker).is_file());
            apps.extend(marker.map(|marker| (name.clone(), marker)));
            names.push(format!("{name}/"));
        } else {
            names.push(name);
        }
    }
    names.sort();
    apps.sort();
    let rest = names.len().saturating_sub(SHOWN);
    names.truncate(SHOWN);
    let more = if rest > 0 { format!(" and {rest} more") } else { String::new() };
    let mut top = match names.is_empty() {
        true => "the repository is empty".to_owned(),
        false => format!("the repository's root contains: {}{more}", names.join(", ")),
    };
    if let Some(file) = slug::COMPOSE_FILES.iter().find(|file| app.join(file).is_file()) {
        top.push_str(&format!("\n{file} is not read: deploy it with `flynn compose up`"));
    }
    let directory = match apps.as_slice() {
        [] => return top,
        [(only, _)] => only.as_str(),
        _ => "DIRECTORY",
    };
    let apps: Vec<_> =
        apps.iter().map(|(name, marker)| format!("{name} (contains {marker})")).collect();
    let apps = apps.join(", ");
    format!(
        "{top}\nto build a subdirectory, run `flynn env set {PROJECT_PATH}={directory}` and push again. Candidates: {apps}"
    )
}

/// Makes a path relative to the app's root.
pub(crate) fn relative_to_app(layout: &Layout, path: &Path) -> PathBuf {
    let root = layout.app.canonicalize().unwrap_or_else(|_| layout.app.clone());
    path.strip_prefix(&root).or_else(|_| path.strip_prefix(&layout.app)).unwrap_or(path).to_owned()
}
