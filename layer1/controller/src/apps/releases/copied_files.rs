//! The files that a release copies into its volumes. Unless a job has changed them, a starting job replaces the earlier
//! copies with those of its release, and deletes those that its release lacks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use controller_api::{Release, ReleaseFile, VolumeReq, files};

use crate::error::{Error, Result};

/// How many files a message names.
const MAX_NAMED: usize = 10;

/// The copies in one volume, by their paths in it.
type Copies = BTreeMap<PathBuf, ReleaseFile>;

/// By the owner and name of each writable volume that the release copies files into.
fn by_volume(release: &Release) -> BTreeMap<(&str, &str), Copies> {
    let all = Vec::from_iter(files::paths(release).filter_map(|path| files::get(release, path)));
    let mut volumes = BTreeMap::<_, Copies>::new();
    for process in release.processes.values() {
        let innermost = |file: &ReleaseFile| {
            let contains = |it: &&VolumeReq| Path::new(&file.path).starts_with(&it.path);
            process.volumes.iter().filter(contains).max_by_key(|it| it.path.len())
        };
        for file in all.iter().filter(|it| it.is_copy || it.is_directory) {
            let Some(volume) = innermost(file).filter(|it| !it.read_only) else { continue };
            let Ok(path) = Path::new(&file.path).strip_prefix(&volume.path) else { continue };
            if file.is_directory && file.path != volume.path {
                continue;
            }
            let copies = volumes.entry((volume.app.as_str(), volume.name.as_str())).or_default();
            if !file.is_directory {
                copies.insert(path.to_owned(), file.clone());
            }
        }
    }
    volumes
}

pub(super) fn has_copies(release: &Release, volume: &VolumeReq) -> bool {
    by_volume(release).contains_key(&(volume.app.as_str(), volume.name.as_str()))
}

/// Refuses a rollback that would delete files from a volume. They may be data that only the volume has.
pub(super) fn check_rollback(current: &Release, target: &Release) -> Result<()> {
    let before = by_volume(current);
    let mut deleted = Vec::new();
    for (volume, copies) in by_volume(target) {
        let old = before.get(&volume).into_iter().flatten();
        deleted.extend(
            old.filter(|(path, _)| !copies.contains_key(*path)).map(|(_, it)| it.path.clone()),
        );
    }
    if deleted.is_empty() {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot roll back to {}: it would delete these files from their volume, unless a job has changed them: {}\n\
         hint: to accept that, roll back the project with `flynn compose rollback --allow-detach`",
        target.label(),
        list(&deleted)
    )))
}

/// The files that a job of `new` would write in volumes that `current` also copies files into, if there are any.
pub(crate) fn changed(current: &Release, new: &Release) -> Option<String> {
    let before = by_volume(current);
    let mut changed = Vec::new();
    for (volume, copies) in by_volume(new) {
        let Some(old) = before.get(&volume) else { continue };
        for (path, file) in copies {
            if old.get(&path).is_none_or(|it| it.content != file.content || it.mode != file.mode) {
                changed.push(file.path);
            }
        }
    }
    (!changed.is_empty()).then(|| list(&changed))
}

/// Joins the first paths, and counts the others.
pub(crate) fn list(paths: &[String]) -> String {
    match paths.split_at_checked(MAX_NAMED) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", named.join(", "), more.len()),
        Some(_) | None => paths.join(", "),
    }
}
