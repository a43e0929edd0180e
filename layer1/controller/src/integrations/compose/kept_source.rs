//! Keeps the files and options of each `up`, so that a project can be edited and compared without its directory.

use axum::extract::Path;
use controller_api::{ComposeAction, ComposeOperation, ComposeSource, REGISTRY_AUTH, Role};
use kit_http::{ApiError, Json, Query};
use kit_ids::GroupId;
use serde::Deserialize;

use super::project::Project;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::compose::sources::{self, LATEST};

#[derive(Deserialize)]
pub(crate) struct Selection {
    revision: Option<String>,
}

/// `GET /compose/P/source`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    Query(Selection { revision }): Query<Selection>,
) -> Result<Json<ComposeSource>> {
    let client = controller.client().await?;
    let project = Project::require(&client, &caller, &name, Role::Deployer).await?;
    let invalid = || Error::field("revision", "must be a number from 1");
    let (number, what) = match revision {
        Some(text) => {
            let number = text.parse::<u32>().ok().filter(|it| *it != LATEST).ok_or_else(invalid)?;
            (number, format!("revision {number}, which may also be missing or expired"))
        }
        None => (LATEST, "the project".to_owned()),
    };
    let source = sources::find(&client, &project.group.id, number).await?;
    source.map(Json).ok_or_else(|| {
        let text = format!(
            "no source is stored for {what}: sources are stored by each `flynn compose up` since version 0.5.0"
        );
        ApiError::conflict(text).into()
    })
}

/// Stores the source of an operation that starts. A rollback has that of the revision that it returns to.
pub(super) async fn record(
    change: &Change<'_>,
    group: &GroupId,
    operation: &ComposeOperation,
    mut source: Option<ComposeSource>,
    revision: Option<u32>,
) -> Result<()> {
    if let Some(source) = &mut source {
        // Both apply to one request only.
        source.variables.remove(REGISTRY_AUTH);
        source.pull = false;
        for path in source.env_files.iter().map(String::as_str).chain([".env"]) {
            if let Some(file) = source.files.get_mut(path) {
                let lines = file.data.split_inclusive(|byte| *byte == b'\n');
                file.data =
                    lines.filter(|line| !sets_registry_auth(line)).flatten().copied().collect();
            }
        }
    } else if let (ComposeAction::Rollback, Some(number)) = (operation.action, revision) {
        source = sources::find(change.tx(), group, number).await?;
    } else {
        return Ok(());
    }
    sources::put(change, (group, LATEST), &operation.id, source.as_ref()).await
}

fn sets_registry_auth(line: &[u8]) -> bool {
    let line = line.trim_ascii_start();
    let line = line.strip_prefix(b"export ").unwrap_or(line).trim_ascii_start();
    let rest = line.strip_prefix(REGISTRY_AUTH.as_bytes());
    rest.is_some_and(|rest| matches!(rest.trim_ascii_start(), [b'=' | b':', ..]))
}
