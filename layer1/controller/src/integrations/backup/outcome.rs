//! `POST /backup/outcomes`: a client reports whether it has stored a backup. Only the client knows that.

use chrono::Utc;
use controller_api::{BackupOutcome, BackupStatus, ClusterBackup, Timestamp};
use kit_http::Json;

use super::announce;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Op;

pub(crate) async fn report(
    controller: Controller,
    JsonBody(BackupOutcome { id, location, missing, error }): JsonBody<BackupOutcome>,
) -> Result<Json<ClusterBackup>> {
    if error.is_empty() == location.is_empty() {
        return Err(Error::invalid("expected either a location or an error"));
    }
    let now = Some(Timestamp(Utc::now()));
    // A client can fail before it has started a backup, so a failure is a record of its own.
    let (backup, op) = if location.is_empty() {
        let (id, status) = (kit_ids::AppId::random().to_string(), Some(BackupStatus::Error));
        let failed = ClusterBackup { id, status, error, ..ClusterBackup::default() };
        (ClusterBackup { created_at: now, ..failed }, Op::Create)
    } else {
        let found = store::events::backup(&controller.client().await?, &id).await?;
        let mut backup = found
            .filter(|backup| backup.status == Some(BackupStatus::Complete))
            .ok_or_else(|| Error::field("id", "does not name a finished backup"))?;
        for message in missing {
            if !backup.failed_databases.contains(&message) {
                backup.failed_databases.push(message);
            }
        }
        let error = backup.failed_databases.join("\n");
        (ClusterBackup { awaits_outcome: false, location, error, ..backup }, Op::Update)
    };
    let backup = ClusterBackup { updated_at: now, ..backup };
    audit::note("backup", &backup.id);
    announce(&controller, &backup, op).await?;
    Ok(Json(backup))
}
