//! Passes requests about a database's continuous backup on to the service that makes it.

use axum::extract::{Path, State};
use controller_api::{DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest};
use kit_http::{ApiError, ClientError, Json, encode_component};

use crate::error::{Error, Result};
use crate::state::Controller;

/// `GET /databases/S/backups`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path(service): Path<String>,
) -> Result<Json<DatabaseBackups>> {
    pass_on(controller.http().get_json(&url(&service, "backups")?).await)
}

/// `POST /databases/S/restores`
pub(crate) async fn begin_restore(
    State(controller): State<Controller>,
    Path(service): Path<String>,
    Json(request): Json<DatabaseRestoreRequest>,
) -> Result<Json<DatabaseRestore>> {
    pass_on(controller.http().post_json(&url(&service, "restores")?, &request).await)
}

/// `GET /databases/S/restores/:id`
pub(crate) async fn get_restore(
    State(controller): State<Controller>,
    Path((service, id)): Path<(String, String)>,
) -> Result<Json<DatabaseRestore>> {
    let path = format!("restores/{}", encode_component(&id));
    pass_on(controller.http().get_json(&url(&service, &path)?).await)
}

fn url(service: &str, path: &str) -> Result<String> {
    if !service.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(Error::NotFound);
    }
    Ok(format!("http://{service}-backup.discoverd/{path}"))
}

fn pass_on<T>(answer: Result<T, ClientError>) -> Result<Json<T>> {
    answer.map(Json).map_err(|error| {
        let silent = || {
            format!("the backup service does not answer: {}", kit_diagnostics::with_causes(&error))
        };
        error.api().cloned().unwrap_or_else(|| ApiError::service_unavailable(silent())).into()
    })
}
