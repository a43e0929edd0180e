//! Forwards requests about a database's continuous backup to its backup service.

use axum::extract::Path;
use controller_api::{DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest};
use kit_http::{ApiError, ClientError, Json, encode_component};

use crate::error::{Error, Result};
use crate::state::Controller;

/// `GET /databases/S/backups`
pub(crate) async fn get(
    controller: Controller,
    Path(service): Path<String>,
) -> Result<Json<DatabaseBackups>> {
    forward(controller.http().get_json(&url(&service, "backups")?).await)
}

/// `POST /databases/S/restores`
pub(crate) async fn begin_restore(
    controller: Controller,
    Path(service): Path<String>,
    Json(request): Json<DatabaseRestoreRequest>,
) -> Result<Json<DatabaseRestore>> {
    forward(controller.http().post_json(&url(&service, "restores")?, &request).await)
}

/// `GET /databases/S/restores/:id`
pub(crate) async fn get_restore(
    controller: Controller,
    Path((service, id)): Path<(String, String)>,
) -> Result<Json<DatabaseRestore>> {
    let path = format!("restores/{}", encode_component(&id));
    forward(controller.http().get_json(&url(&service, &path)?).await)
}

fn url(service: &str, path: &str) -> Result<String> {
    if !service.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(Error::NotFound);
    }
    Ok(format!("http://{service}-backup.discoverd/{path}"))
}

fn forward<T>(response: Result<T, ClientError>) -> Result<Json<T>> {
    response.map(Json).map_err(|error| {
        let silent = || {
            format!("the backup service is unavailable: {}", kit_diagnostics::with_causes(&error))
        };
        error.api().cloned().unwrap_or_else(|| ApiError::service_unavailable(silent())).into()
    })
}
