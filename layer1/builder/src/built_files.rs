//! Records which of a static site's file names the build created. The file server needs this to tell a bundler's
//! hashed names from similar ones that were copied from the source, and that keep their name when they change.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::error::BuildError;
use crate::layout::Layout;

/// The list in the slug's root, with one name per line. The crate `site` reads it.
const LIST: &str = ".built-files";

pub(crate) type FileNames = BTreeSet<String>;

/// The names of all files below a directory. Links are not followed.
pub(crate) fn file_names(directory: &Path) -> FileNames {
    let mut names = FileNames::new();
    let mut pending = vec![directory.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(entry.path());
            } else {
                names.insert(entry.file_name().to_string_lossy().into_owned());
            }
        }
    }
    names
}

/// `roots` are the published directories, relative to the app. `sources` are the file names from before the build.
pub(crate) fn record(
    layout: &Layout,
    roots: &[PathBuf],
    sources: &FileNames,
) -> Result<(), BuildError> {
    let failed = || BuildError::io(format!("cannot write {LIST}"));
    let app = layout.app.canonicalize().map_err(failed())?;
    let roots = roots.iter().filter_map(|root| app.join(root).canonicalize().ok());
    let published: FileNames =
        roots.filter(|root| root.starts_with(&app)).flat_map(|root| file_names(&root)).collect();
    let built: Vec<&str> = published.difference(sources).map(String::as_str).collect();
    if built.is_empty() {
        return Ok(());
    }
    layout.replace_file(&app.join(LIST), built.join("\n").as_bytes()).map_err(failed())
}
