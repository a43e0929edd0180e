//! An app's configuration files. A file's content enters the page only on request, because it may have secrets.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::files::{self, FilesChange};
use controller_api::{Client, ReleaseFile, Role};
use kit_http::routing::{get, post};
use serde::Deserialize;

use super::{app_path, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui;
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/files", get(show).merge(post(add)))
        .route("/apps/{app}/files/{path}/save", post(save))
        .route("/apps/{app}/files/{path}/remove", post(remove))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    /// The path of the file to edit.
    edit: String,
}

struct Row {
    path: String,
    /// Its size and mode. Empty for viewers, who get only the paths.
    facts: String,
    is_text: bool,
}

#[derive(Template)]
#[template(path = "apps/files.html")]
struct FilesPage {
    page: AppPage,
    rows: Vec<Row>,
    /// The file that is being edited, and its text.
    edited: Option<(ReleaseFile, String)>,
}

impl FilesPage {
    fn action(&self, path: &str, name: &str) -> String {
        self.page.link(format!("/files/{}/{name}", ui::segment(path)))
    }

    /// `file add` replaces the mode and the owner too.
    fn save_command(&self, file: &ReleaseFile) -> ui::Command {
        let group = file.gid.map(|gid| format!(":{gid}")).unwrap_or_default();
        let options = [
            file.mode.map(|mode| format!("--mode {mode:03o}")),
            file.uid.map(|uid| format!("--owner {uid}{group}")),
            file.writable.then(|| "--writable".to_owned()),
        ];
        let command = self.page.command("file add FILE").arg(&file.path);
        options.into_iter().flatten().fold(command, ui::Command::words)
    }
}

/// `None` for a directory or a binary file.
fn text(file: &ReleaseFile) -> Option<&str> {
    let text = std::str::from_utf8(&file.content).ok()?;
    (!file.is_directory && !text.contains('\0')).then_some(text)
}

fn facts(file: &ReleaseFile) -> String {
    let size = match file.is_directory {
        true => "Directory".to_owned(),
        false => ui::Unit::Bytes.format(file.content.len() as f64),
    };
    let writable = if file.writable { " · writable" } else { "" };
    format!("{size} · mode {:03o}{writable}", file.effective_mode())
}

async fn show(page: AppPage, Query(selection): Query<Selection>) -> View {
    let release = release::current(&page.api, &page.app).await?;
    let row = |path: &str| {
        let file = files::get(&release, path);
        Row {
            path: path.to_owned(),
            facts: file.as_ref().map(facts).unwrap_or_default(),
            is_text: file.as_ref().and_then(text).is_some(),
        }
    };
    let rows = files::paths(&release).map(row).collect();
    let mut edited = None;
    if !selection.edit.is_empty() {
        page.require(Role::Deployer)?;
        let file = files::get(&release, &selection.edit).ok_or(Error::NotFound)?;
        let binary = || Error::invalid("This is not a text file. Replace it with flynn file add.");
        let content = text(&file).ok_or_else(binary)?.to_owned();
        edited = Some((file, content));
    }
    render(&FilesPage { page, rows, edited })
}

/// Browsers send every line break as CRLF. A file keeps the line breaks that it has.
fn with_content(file: ReleaseFile, fields: &Fields) -> FilesChange {
    let content = match text(&file).is_some_and(|text| text.contains("\r\n")) {
        true => fields.raw("content").to_owned(),
        false => fields.raw("content").replace("\r\n", "\n"),
    };
    let set = vec![ReleaseFile { content: content.into_bytes(), ..file }];
    FilesChange { set, ..FilesChange::default() }
}

async fn find(api: &Client, app: &str, path: &str) -> Result<Option<ReleaseFile>> {
    Ok(files::get(&release::current(api, &api.app(app).await?).await?, path))
}

async fn deploy(api: &Client, app: &str, change: &FilesChange) -> Result<Done> {
    let changed = api.change_files(app, change).await.map_err(release::refusal)?;
    Ok(release::changed(&changed).go_to(app_path(app, "/files")))
}

async fn add(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let file = ReleaseFile { path: fields.required("path")?.to_owned(), ..ReleaseFile::default() };
    if find(&api, &app, &file.path).await?.is_some() {
        return Err(Error::field(
            "path",
            "The app already has this file. Choose Edit in the list.",
        ));
    }
    deploy(&api, &app, &with_content(file, &fields)).await
}

type FilePath = Path<(String, String)>;

/// The file keeps its mode and its owner.
async fn save(Api(api): Api, Path((app, path)): FilePath, fields: Fields) -> Result<Done> {
    let file = find(&api, &app, &path).await?.ok_or(Error::NotFound)?;
    let change = with_content(file.clone(), &fields);
    if change.set.iter().all(|new| new.content == file.content) {
        return Ok(Done::notice("Nothing differs from the current release."));
    }
    deploy(&api, &app, &change).await
}

async fn remove(Api(api): Api, Path((app, path)): FilePath) -> Result<Done> {
    deploy(&api, &app, &FilesChange { remove: vec![path], ..FilesChange::default() }).await
}
