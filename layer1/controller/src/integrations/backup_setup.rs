//! Starts the operation that enables the continuous backup. The worker carries it out (`worker::backup_setup`).

use std::path::Path;

use controller_api::{
    AnyOperation, App, BackupSetupRequest, CONTINUOUS_BACKUP_APP as APP, OperationStatus, Timestamp,
};
use kit_backup::age::Identity;
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Json};
use kit_ids::OperationId;
use kit_storage::{BUCKET_SCHEME, Storage};

use super::backup::schedule::{check_variables, is_bucket, is_line};
use crate::apps::hold;
use crate::apps::releases::Author;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::integrations::operations;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::backup_setups::{self, Progress, Report, Unfinished};
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::queue::{self, Task};

/// `POST /backup/setups`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    author: Author,
    JsonBody(request): JsonBody<BackupSetupRequest>,
) -> Result<Json<AnyOperation>> {
    validate(&request)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    hold::refuse(change.tx(), "enable the continuous backup").await?;
    // Where the platform lacks the app, a user's app may have its name, and must not get the credentials.
    if !optional(store::apps::find(change.tx(), APP).await)?.as_ref().is_some_and(App::is_system) {
        return Err(Error::invalid(format!(
            "this cluster lacks the system app {APP}: update it with `flynn-host update`"
        )));
    }
    audit::note("location", &request.location);
    store::operations::lock_starts(&change).await?;
    let id = match backup_setups::unfinished(change.tx()).await? {
        None => {
            let author = Some(author.name()).filter(|it| !it.is_empty());
            let author = author.unwrap_or_else(|| caller.name());
            create(&change, Principal::new(&caller), author, request).await?
        }
        Some(Unfinished { report, progress, .. }) => {
            let is_ending = progress.error.is_some()
                || store::cancellations::requester(change.tx(), &report.id).await?.is_some();
            if is_ending || progress.request != request {
                let Report { id, location, .. } = report;
                let text = format!(
                    "the setup of backups to {location} has not finished: wait for it with `flynn operation {id}`, and try again"
                );
                return Err(ApiError::conflict(text).into());
            }
            report.id
        }
    };
    audit::note("operation", &id);
    let operation = operations::describe(change.tx(), &caller, &id).await?;
    change.commit().await?;
    Ok(Json(operation))
}

async fn create(
    change: &Change<'_>,
    principal: Principal,
    author: String,
    request: BackupSetupRequest,
) -> Result<OperationId> {
    let id = OperationId::random();
    let report = Report {
        id: id.clone(),
        location: request.location.clone(),
        status: OperationStatus::Running,
        author,
        messages: Vec::new(),
        error: None,
        created_at: Timestamp(chrono::Utc::now()),
        finished_at: None,
    };
    let progress = Progress { request, ..Progress::default() };
    backup_setups::insert(change, &Unfinished { principal, report, progress }).await?;
    queue::add_operation(change, &Task::BackupSetup { id: id.clone() }).await?;
    Ok(id)
}

/// No error quotes a key or an access key.
fn validate(request: &BackupSetupRequest) -> Result<()> {
    let BackupSetupRequest { location, variables, keep_days, keys, replace_keys: _ } = request;
    let is_directory = location.starts_with('/') && is_line(location);
    if !is_directory && !is_bucket(location) {
        return Err(Error::invalid(format!(
            "invalid backup location {location:?}: expected the absolute path of a directory on the hosts, or \
             {BUCKET_SCHEME}BUCKET/PREFIX"
        )));
    }
    if is_directory && !variables.is_empty() {
        return Err(Error::field("variables", "apply only to a bucket"));
    }
    check_variables(variables)?;
    Storage::new(location, Path::new("/"), |name| variables.get(name).cloned())
        .map_err(|error| Error::invalid(with_causes(&error)))?;
    if *keep_days == Some(0) {
        return Err(Error::field("keep_days", "must be at least 1"));
    }
    for key in keys {
        key.parse::<Identity>().map_err(|error| Error::invalid(error.to_string()))?;
    }
    Ok(())
}
