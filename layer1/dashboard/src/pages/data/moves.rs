//! Moves a database to another server, and undoes that. A move can take long, so its forms lead to its progress.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    AnyOperation, DatabaseEngine, KeptCopy, KeptReason, OperationKind, OperationRequest,
    OperationStatus, PurgeRequest, ServerOptions, duration,
};
use kit_http::routing::{get, post};
use kit_ids::{OperationId, ResourceId};

use super::attach::about;
use super::database::{Attached, command_for};
use super::if_available;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::pages::operations;
use crate::ui::{self, Command, Tone};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/databases/{id}/move", post(start))
        .route("/apps/{app}/data/databases/{id}/undo", post(check_undo))
        .route("/apps/{app}/data/databases/{id}/undo/{check}", get(show_undo).merge(post(undo)))
        .route("/apps/{app}/data/databases/{id}/copies/{server}/purge", post(purge))
}

/// The database's move, while one is running.
pub(super) async fn running(page: &AppPage, id: &ResourceId) -> Option<AnyOperation> {
    let mut all = if_available(page.api.operations(&page.app.name)).await?.into_iter();
    let found = all.find(|it| {
        it.kind == OperationKind::Move
            && it.status == OperationStatus::Running
            && it.resource.as_ref() == Some(id)
    })?;
    if_available(page.api.any_operation(&found.id)).await
}

/// The copy that the database's last move has kept, to which an undo returns.
pub(super) async fn old_copy(page: &AppPage, attached: &Attached) -> Option<KeptCopy> {
    let mut copies = if_available(page.api.kept_copies(&attached.provider)).await?.into_iter();
    copies
        .find(|it| it.reason == KeptReason::Moved && it.removed.id == attached.resource.external_id)
}

async fn start(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let max_pause = fields.optional("max_pause").map(duration::positive_seconds).transpose();
    let invalid = |_| Error::field("max_pause", "Enter a duration, such as 30s or 5m.");
    let options = ServerOptions {
        version: fields.optional("version").map(str::to_owned),
        dedicated: fields.has("dedicated"),
        ..ServerOptions::default()
    };
    let request = OperationRequest {
        options,
        max_pause: max_pause.map_err(invalid)?,
        dry_run: fields.has("dry_run"),
        ..about(&page, OperationKind::Move, &id).await?
    };
    let started = page.api.start_operation(&page.app.name, &request).await?;
    Ok(Done::default().go_to(operations::path(&started.id)))
}

/// An old copy on a shared server is on no page that a team can open.
async fn purge(
    page: AppPage,
    Path((_, id, server)): Path<(String, String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let Attached { provider, resource, .. } = Attached::find(&page, &id).await?;
    let request = PurgeRequest { id: resource.external_id, server: Some(server) };
    page.api.purge_copy(&provider, &request).await?;
    Ok(Done::notice("The old copy was purged."))
}

fn database_path(page: &AppPage, id: &str) -> String {
    page.link(format!("/data/databases/{}", ui::segment(id)))
}

/// Comparing both copies reads all rows, so it is an operation too.
async fn check_undo(page: AppPage, Path((_, id)): Path<(String, String)>) -> Result<Done> {
    let request = about(&page, OperationKind::Move, &id).await?;
    let request = OperationRequest { undo: true, dry_run: true, ..request };
    let started = page.api.start_operation(&page.app.name, &request).await?;
    Ok(Done::default().go_to(format!("{}/undo/{}", database_path(&page, &id), started.id)))
}

/// The operation that reports which writes an undo of this database's move would lose.
async fn find_check(page: &AppPage, id: &ResourceId, check: &str) -> Result<AnyOperation> {
    let check: OperationId = check.parse().map_err(|_| Error::NotFound)?;
    let found = page.api.operation(&page.app.name, &check).await?;
    if !(found.undo && found.dry_run) || found.resource.as_ref() != Some(id) {
        return Err(Error::NotFound);
    }
    Ok(page.api.any_operation(&check).await?)
}

#[derive(Template)]
#[template(path = "data/undo.html")]
struct UndoPage {
    page: AppPage,
    /// The path of the database's page.
    back: String,
    operation: AnyOperation,
    can_undo: bool,
    command: Command,
}

async fn show_undo(page: AppPage, Path((_, id, check)): Path<(String, String, String)>) -> View {
    let attached = Attached::find(&page, &id).await?;
    let engine = DatabaseEngine::find(&attached.provider).ok_or(Error::NotFound)?;
    let operation = find_check(&page, &attached.id, &check).await?;
    let command = command_for(&page, engine, &attached.resource).await.words("move --undo");
    let can_undo = super::can_manage(&page) && operation.status == OperationStatus::Complete;
    render(&UndoPage { back: database_path(&page, &id), page, operation, can_undo, command })
}

async fn undo(
    page: AppPage,
    Path((_, id, check)): Path<(String, String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let Attached { id, provider, .. } = Attached::find(&page, &id).await?;
    let check = find_check(&page, &id, &check).await?;
    // After a later move, an undo would return to another copy than the one that was compared.
    let all = page.api.operations(&page.app.name).await?;
    let latest = all.iter().find(|it| {
        let is_move = it.kind == OperationKind::Move && it.resource.as_ref() == Some(&id);
        it.id == check.id || (is_move && !it.dry_run && it.status != OperationStatus::Failed)
    });
    if check.status != OperationStatus::Complete || latest.is_none_or(|it| it.id != check.id) {
        return Err(Error::invalid(
            "This comparison is incomplete or out of date. Start the undo again on the database's page.",
        ));
    }
    let request = OperationRequest::for_resource(OperationKind::Move, &provider, &id);
    let request = OperationRequest { undo: true, ..request };
    let started = page.api.start_operation(&page.app.name, &request).await?;
    Ok(Done::default().go_to(operations::path(&started.id)))
}
