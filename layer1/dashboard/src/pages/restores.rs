//! Restores of one app or compose project from the scheduled backups. The pages are not below `/apps`, because the app
//! may have been deleted.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    ClientError, DeletedSource, Denial, RestoreKind, RestoreRequest, RestoreSetting, StoredBackup,
};
use kit_http::routing::{get, post};
use serde::Deserialize;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Command};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/restores", get(list))
        .route("/restores/new", get(show_form).merge(post(start)))
        .route("/restores/{id}/undo", post(undo))
}

fn require_team_admin(page: &Page) -> Result<()> {
    let refusal = || Error::Refused("This page requires the role admin on a team.".to_owned());
    page.is_team_admin().then_some(()).ok_or_else(refusal)
}

/// A list for which the controller reads the bucket, or else why it cannot. The rest of the page still works then.
fn from_bucket<T>(
    response: std::result::Result<Vec<T>, ClientError>,
) -> Result<(Vec<T>, Option<String>)> {
    match response {
        Ok(list) => Ok((list, None)),
        Err(error) if error.api().is_some() && Denial::from_error(&error).is_none() => {
            Ok((Vec::new(), Some(Error::from(error).message())))
        }
        Err(error) => Err(error.into()),
    }
}

fn form_link(kind: &RestoreKind, name: &str) -> String {
    format!("/restores/new?kind={kind}&name={}", ui::segment(name))
}

#[derive(Template)]
#[template(path = "restores/list.html")]
struct ListPage {
    page: Page,
    deleted: Vec<DeletedSource>,
    problem: Option<String>,
}

async fn list(page: Page) -> View {
    require_team_admin(&page)?;
    let (deleted, problem) = from_bucket(page.api.deleted_in_backups().await)?;
    render(&ListPage { deleted, problem, page })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    kind: String,
    name: String,
    replace: bool,
}

#[derive(Template)]
#[template(path = "restores/new.html")]
struct FormPage {
    page: Page,
    kind: RestoreKind,
    name: String,
    replace: bool,
    backups: Vec<StoredBackup>,
    problem: Option<String>,
}

impl FormPage {
    fn link(&self) -> String {
        form_link(&self.kind, &self.name)
    }

    fn can_replace(&self) -> bool {
        self.backups.iter().any(|backup| !backup.is_deleted)
    }

    fn is_encrypted(&self) -> bool {
        self.backups.iter().any(|backup| backup.is_encrypted)
    }

    fn needs_identity(&self) -> bool {
        self.backups.iter().any(|backup| backup.needs_identity)
    }

    /// The value and the label of each backup.
    fn choices(&self) -> Vec<(String, String)> {
        let choice = |backup: &StoredBackup| {
            let mut label = backup.time.0.format("%Y-%m-%d %H:%M:%S UTC").to_string();
            if backup.name != self.name {
                label += &format!(", named {}", ui::plain(&backup.name));
            }
            label += if backup.is_deleted { ", deleted since" } else { "" };
            label += if backup.is_complete { "" } else { ", incomplete" };
            (backup.time.to_string(), label)
        };
        self.backups.iter().map(choice).collect()
    }

    fn command(&self) -> Command {
        let command = match self.kind {
            RestoreKind::App => Command::new("flynn -a").arg(&self.name).words("backup"),
            RestoreKind::Project => Command::new("flynn backup -p").arg(&self.name),
        };
        let command = command.words("restore").field("--from ", "from", "TIME");
        let mut command = match self.replace {
            true => command.words("--replace"),
            false => command.field("--name ", "name", "").field("--team ", "team", ""),
        };
        command = command.field("--only ", "only", "");
        for setting in RestoreSetting::ALL {
            command = command.field(format!("--with {setting}"), setting, "");
        }
        command = command.field("--allow-inconsistent", "allow_inconsistent", "");
        if self.needs_identity() { command.words("--identity KEY_FILE") } else { command }
    }
}

async fn show_form(page: Page, Query(selection): Query<Selection>) -> View {
    require_team_admin(&page)?;
    let kind: RestoreKind = selection.kind.parse().map_err(|_| Error::NotFound)?;
    let name = selection.name.trim().to_owned();
    let (backups, problem) = from_bucket(page.api.stored_backups(kind, &name).await)?;
    render(&FormPage { page, kind, name, replace: selection.replace, backups, problem })
}

async fn start(Api(api): Api, fields: Fields) -> Result<Done> {
    let (source, replace) = (fields.required("source")?, fields.has("replace"));
    if replace {
        fields.confirm(source)?;
    }
    let optional = |name: &str| fields.optional(name).map(str::to_owned);
    let only = fields.text("only").split(',').map(str::trim).filter(|item| !item.is_empty());
    let request = RestoreRequest {
        from: Some(fields.parse("from", "the time of a backup")?),
        only: only.map(str::to_owned).collect(),
        replace,
        name: optional("name"),
        team: optional("team"),
        with: RestoreSetting::ALL.iter().copied().filter(|it| fields.has(it.as_str())).collect(),
        allow_inconsistent: fields.has("allow_inconsistent"),
        identity: optional("identity"),
        ..RestoreRequest::new(fields.parse("kind", "app or project")?, source)
    };
    let restore = api.start_restore(&request).await?;
    Ok(Done::notice("The restore has started.").go_to(super::operations::path(&restore.id)))
}

async fn undo(Api(api): Api, Path(id): Path<String>) -> Result<Done> {
    let undo = api.undo_restore(&id.parse().map_err(|_| Error::NotFound)?).await?;
    Ok(Done::notice("The undo has started.").go_to(super::operations::path(&undo.id)))
}
