//! The continuous backup of PostgreSQL. It is a system app that has a job while it is on.

use std::collections::BTreeMap;

use axum::Router;
use controller_api::{
    AnyOperation, AppStatus, BackupSetupRequest, CONTINUOUS_BACKUP_APP as APP,
    CONTINUOUS_BACKUP_PROCESS as PROCESS, Client, DatabaseBackups, OperationStatus, ScaleRequest,
};
use kit_http::routing::post;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::pages::data::{backups, restorable};
use crate::pages::operations;
use crate::ui::{self, Badge, Tone, Unit};
use crate::visitor::Api;

/// The databases that the page links to.
const MAX_DATABASES: usize = 100;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/cluster/backups/continuous/on", post(turn_on))
        .route("/cluster/backups/continuous/off", post(turn_off))
}

#[derive(Default)]
pub(super) struct Continuous {
    pub(super) is_on: bool,
    /// `None` if the service does not respond.
    pub(super) backups: Option<DatabaseBackups>,
    pub(super) problems: Vec<String>,
    /// The name of an app, and the page that restores its database.
    pub(super) databases: Vec<(String, String)>,
}

impl Continuous {
    pub(super) async fn read(api: &Client) -> Self {
        let Ok(AppStatus { jobs, problems, .. }) = api.app_status(APP).await else {
            return Self::default();
        };
        if jobs.desired == 0 {
            return Self::default();
        }
        let (backups, databases) = tokio::join!(backups(api), databases(api));
        let problems = match &backups {
            Some(backups) => [backups.problems.clone(), backups.server_failures()].concat(),
            None => problems.into_iter().map(|problem| problem.cause).collect(),
        };
        Self { is_on: true, backups, problems, databases: databases.unwrap_or_default() }
    }

    pub(super) fn badge(&self) -> Badge {
        let drill = self.backups.as_ref().and_then(|backups| backups.drill.as_ref());
        let has_failed = !self.problems.is_empty() || drill.is_some_and(|it| it.error.is_some());
        match &self.backups {
            _ if !self.is_on => Tone::Warning.badge("Off"),
            _ if has_failed => Tone::Danger.badge("Failing"),
            None => Tone::Warning.badge("Not responding"),
            Some(_) if self.period().is_none() => Tone::Busy.badge("Starting"),
            Some(_) => Tone::Success.badge("On"),
        }
    }

    /// The times that can be restored.
    pub(super) fn period(&self) -> Option<String> {
        let (first, last) = restorable(self.backups.as_ref()?)?;
        Some(format!("From {} to {} UTC", first.replace('T', " "), last.replace('T', " ")))
    }
}

pub(super) fn stored(backups: &DatabaseBackups) -> String {
    let bases: u64 = backups.bases.iter().map(|base| base.bytes).sum();
    let [bases, wal] = [bases, backups.wal_bytes].map(|bytes| Unit::Bytes.format(bytes as f64));
    let count = ui::plural(backups.bases.len(), "base backup");
    format!("{count} ({bases}) and the WAL archive ({wal})")
}

async fn databases(api: &Client) -> Result<Vec<(String, String)>> {
    let (apps, resources) = tokio::try_join!(api.apps(), api.provider_resources("postgres"))?;
    let apps = apps.into_iter().filter(|app| !app.is_system());
    let names = BTreeMap::from_iter(apps.filter_map(|app| Some((app.id?, app.name))));
    let mut databases = Vec::from_iter(resources.iter().filter_map(|resource| {
        let (app, id) = (names.get(resource.apps.first()?)?, resource.id.as_ref()?);
        Some((app.clone(), format!("/apps/{}/data/databases/{id}", ui::segment(app))))
    }));
    databases.sort();
    databases.truncate(MAX_DATABASES);
    Ok(databases)
}

/// The latest setup, unless it is complete.
pub(super) async fn setup(api: &Client) -> Option<AnyOperation> {
    let mut operations = api.any_operations(None).await.ok()?.into_iter();
    operations
        .find(|it| it.kind == "backup-setup")
        .filter(|it| it.status != OperationStatus::Complete)
}

/// The stored keys stay, because earlier files need them.
async fn turn_on(Api(api): Api, fields: Fields) -> Result<Done> {
    let location = super::bucket_location(&fields)?.to_owned();
    super::require_credentials(&fields)?;
    let days: std::num::NonZeroU16 = fields.parse("days", "a number from 1 to 65535")?;
    let entered = fields.optional("identity").unwrap_or_default().split_whitespace();
    if !entered.clone().all(|key| key.starts_with("AGE-SECRET-KEY-1")) {
        return Err(Error::field("identity", "Enter the line that begins with AGE-SECRET-KEY-1."));
    }
    // A stale page must not replace settings that work.
    if api.app_status(APP).await?.jobs.desired > 0 {
        return Err(Error::invalid("Continuous backup is already on."));
    }
    let generated = fields.has("generate_key").then(super::generate_key);
    let generated = generated.map(|(private, _)| private);
    let request = BackupSetupRequest {
        location,
        variables: super::bucket_variables(&fields),
        keep_days: Some(days.get()),
        keys: generated.iter().cloned().chain(entered.map(str::to_owned)).collect(),
        replace_keys: false,
    };
    let operation = api.start_backup_setup(&request).await?;
    let Some(private) = generated else {
        return Ok(Done::default().go_to(operations::path(&operation.id)));
    };
    let notice = "Continuous backup is starting. This page shows whether the bucket works.";
    let advice = "Keep this private key outside the cluster: nothing can be restored without it.";
    Ok(Done::secret(format!("{notice} {advice}"), private))
}

async fn turn_off(Api(api): Api) -> Result<Done> {
    let release = api.app_release(APP).await?.id.ok_or(Error::NotFound)?;
    let request = ScaleRequest::pending(Some([(PROCESS.to_owned(), 0)].into()), None);
    api.put_scale(APP, &release, &request).await?;
    Ok(Done::notice("Continuous backup is off. The stored files stay."))
}
