//! The actions that change which databases an app uses, and with which credentials. Each is an operation of the
//! controller, and continues if the visitor leaves.

use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use chrono::{NaiveDateTime, Utc};
use controller_api::resource_variables as variables;
use controller_api::{
    KeptReason, Operation, OperationKind, OperationRequest, PurgeRequest, Timestamp,
};
use kit_http::routing::post;
use tokio::time::timeout;

use super::database::Attached;
use super::{steps, title};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::AppPage;
use crate::pages::operations;
use crate::ui;

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/providers/{provider}", post(add))
        .route("/apps/{app}/data/providers/{provider}/removed/{id}", post(restore_removed))
        .route("/apps/{app}/data/providers/{provider}/removed/{id}/purge", post(purge_removed))
        .route("/apps/{app}/data/databases/{id}/use", post(start_using))
        .route("/apps/{app}/data/databases/{id}/recover", post(recover))
        .route("/apps/{app}/data/databases/{id}/remove", post(remove))
}

/// Starts an operation and waits for it. `done` describes its success, on the page `next` or else the form's. One that
/// fails or takes long is shown on its own page.
pub(super) async fn run(
    page: AppPage,
    request: OperationRequest,
    next: Option<String>,
    done: impl FnOnce(&Operation) -> String + Send + 'static,
) -> Result<Done> {
    steps::run(page, |page| async move {
        let started = page.api.start_operation(&page.app.name, &request).await?;
        let progress = Done::default().go_to(operations::path(&started.id));
        let followed = timeout(WAIT_TIMEOUT, page.api.follow_operation(started, |_| {})).await;
        let Some(operation) = followed.ok().transpose()?.filter(|it| it.error.is_none()) else {
            return Ok(progress);
        };
        let warnings = operation.messages.iter().filter(|message| message.is_warning);
        let warnings = warnings.map(|message| ui::plain(&message.text));
        let done =
            Done::notice(Vec::from_iter([done(&operation)].into_iter().chain(warnings)).join(" "));
        Ok(next.into_iter().fold(done, Done::go_to))
    })
    .await
}

pub(super) fn where_url_is(operation: &Operation) -> String {
    match operation.variables.as_slice() {
        [] => "Its variables are set.".to_owned(),
        urls => format!("Its URL is in {}.", urls.join(" and ")),
    }
}

pub(super) fn name(fields: &Fields) -> Result<Option<String>> {
    let invalid =
        |_| Error::field("name", "Enter a letter followed by letters, digits or underscores.");
    fields.optional("name").map(variables::parse_name).transpose().map_err(invalid)
}

pub(super) async fn about(
    page: &AppPage,
    kind: OperationKind,
    id: &str,
) -> Result<OperationRequest> {
    let Attached { id, provider, .. } = Attached::find(page, id).await?;
    Ok(OperationRequest::for_resource(kind, &provider, &id))
}

async fn add(
    page: AppPage,
    Path((_, provider)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let request = OperationRequest::new(OperationKind::Add, &provider);
    let request = OperationRequest { name: name(&fields)?, ..request };
    run(page, request, None, |it| {
        format!("{} was added. {}", title(&it.provider), where_url_is(it))
    })
    .await
}

async fn restore_removed(
    page: AppPage,
    Path((_, provider, id)): Path<(String, String, String)>,
) -> Result<Done> {
    let request = OperationRequest::new(OperationKind::Restore, &provider);
    let request = OperationRequest { removed: Some(id), ..request };
    run(page, request, None, |it| format!("The database was restored. {}", where_url_is(it))).await
}

async fn purge_removed(
    page: AppPage,
    Path((_, provider, id)): Path<(String, String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    // An earlier move may have left a copy with the same ID on another server.
    let mut copies = page.api.kept_copies(&provider).await?.into_iter();
    let copy = copies.find(|copy| copy.removed.id == id && copy.reason != KeptReason::Moved);
    let server = Some(copy.ok_or(Error::NotFound)?.server);
    page.api.purge_copy(&provider, &PurgeRequest { id, server }).await?;
    Ok(Done::notice("The removed database was purged."))
}

async fn start_using(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let request = about(&page, OperationKind::Attach, &id).await?;
    run(page, OperationRequest { name: name(&fields)?, ..request }, None, where_url_is).await
}

async fn remove(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let request = about(&page, OperationKind::Remove, &id).await?;
    let data = page.link("/data");
    run(page, request, Some(data), |_| "The database was removed.".to_owned()).await
}

/// A point-in-time restore into a new database, which takes the place of this one in the app's variables.
async fn recover(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let Attached { id, provider, resource: old } = Attached::find(&page, &id).await?;
    let text = fields.required("time")?;
    let time = ["%Y-%m-%dT%H:%M:%S", "%Y-%m-%dT%H:%M"]
        .into_iter()
        .find_map(|form| NaiveDateTime::parse_from_str(text, form).ok());
    let at =
        Timestamp(time.ok_or_else(|| Error::field("time", "Enter a date and a time."))?.and_utc());
    if at.0 > Utc::now() {
        return Err(Error::field("time", "This time is in the future. Enter it in UTC."));
    }
    if old.created_at.is_some_and(|created| at < created) {
        return Err(Error::field(
            "time",
            "This database did not exist yet. Restore the one that the app used then.",
        ));
    }
    let request = OperationRequest {
        database: Some(old.env.get("PGDATABASE").cloned().ok_or(Error::NotFound)?),
        at: Some(at),
        replace: Some(id),
        ..OperationRequest::new(OperationKind::Recover, &provider)
    };
    let done = "The app now uses the restored copy. The previous database is kept.";
    let data = page.link("/data");
    run(page, request, Some(data), |_| done.to_owned()).await
}
