//! The configuration files of an app's release.

use axum::extract::Path;
use controller_api::files::{self, FileError, FilesChange};
use controller_api::{Release, ReleaseChange, ReleaseFile};
use kit_http::Json;

use super::Author;
use super::edit::Edit;
use super::kept::Kept;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `GET /apps/A/files`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<ReleaseFile>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let mut release = super::current_or_empty(&client, &app).await?;
    // As in an edit, an app without code has the files of its kept build.
    if release.artifacts.is_empty()
        && let Some(kept) = Kept::find(&client, &app, &release).await?
    {
        release = kept.release;
    }
    files::all(&release).map(Json).map_err(|error| invalid(&error))
}

/// `PATCH /apps/A/files`
pub(crate) async fn change(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    JsonBody(FilesChange { set, remove }): JsonBody<FilesChange>,
) -> Result<Json<ReleaseChange>> {
    if set.is_empty() && remove.is_empty() {
        return Err(Error::invalid("the request names no file: use set or remove"));
    }
    files::check(&set).map_err(|error| invalid(&error))?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    let name = &edit.app.name;
    if edit.app.is_system() {
        let text = format!("cannot change the files of {name}: it is part of the platform");
        return Err(Error::invalid(text));
    }
    for path in &remove {
        if !files::paths(&edit.base).any(|known| known == path) {
            return Err(Error::invalid(format!(
                "{name} has no file {path:?}\nhint: list its files with `flynn -a {name} file`"
            )));
        }
        files::remove(&mut edit.release, path);
    }
    set.iter().for_each(|file| files::set(&mut edit.release, file));
    let part =
        |release: &Release| Vec::from_iter(set.iter().map(|it| files::get(release, &it.path)));
    super::changes::deploy(change, edit, part, (&caller, &author), Vec::new()).await
}

/// Checks the files of a new release, unless they are the current ones.
pub(super) fn check(release: &Release, current: &Release) -> Result<()> {
    if entries(release).eq(entries(current)) {
        return Ok(());
    }
    files::all(release).and_then(|all| files::check(&all)).map_err(|error| invalid(&error))
}

/// Refuses a volume and a file at the same path, unless the volume is meant to hold that file.
pub(super) fn check_volumes(release: &Release) -> Result<()> {
    let volumes = release.processes.values().flat_map(|process| &process.volumes);
    for volume in volumes.map(|volume| std::path::Path::new(&volume.path)) {
        let is_file = |path: &&str| {
            let is_held = |file: &ReleaseFile| file.is_copy && volume.as_os_str() == *path;
            !files::get(release, path).is_some_and(|it| it.is_directory || is_held(&it))
        };
        if let Some(file) =
            files::paths(release).filter(|file| volume.starts_with(file)).find(is_file)
        {
            return Err(Error::invalid(format!(
                "{file} cannot be a file, because the volume at {} needs a directory there",
                volume.display()
            )));
        }
    }
    Ok(())
}

/// The metadata entries that hold files.
pub(super) fn entries(release: &Release) -> impl Iterator<Item = (&String, &String)> {
    release.meta.iter().filter(|(key, _)| key.starts_with(files::META_PREFIX))
}

fn invalid(error: &FileError) -> Error {
    Error::invalid(error.to_string())
}
