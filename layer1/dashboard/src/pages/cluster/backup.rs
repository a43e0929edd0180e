//! The Backups page: the schedule of cluster backups, their history, and the continuous backup of PostgreSQL.

mod continuous;
mod download;
mod history;
mod schedule;

use std::collections::BTreeMap;

use askama::Template;
use axum::Router;
use controller_api::{
    AnyOperation, BackupResult, BackupSchedule, Client, RestoreKind, Run, Timestamp,
};
use kit_backup::age::Identity;
use kit_http::routing::get;

use self::continuous::Continuous;
use self::history::Entry;
use crate::Routes;
use crate::action::Fields;
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::pages::{operations, schedules};
use crate::ui::{self, Badge, Tone};

const PATH: &str = "/cluster/backups";
const REGION: &str = "AWS_REGION";
const ENDPOINT: &str = "AWS_ENDPOINT_URL";
/// The fields of `cluster/bucket_fields.html`, and the variables that they set.
const BUCKET_FIELDS: [(&str, &str); 4] = [
    ("key", "AWS_ACCESS_KEY_ID"),
    ("secret", "AWS_SECRET_ACCESS_KEY"),
    ("region", REGION),
    ("endpoint", ENDPOINT),
];

pub(super) fn routes() -> Routes {
    let page = Router::new().route(PATH, get(show));
    page.merge(continuous::routes()).merge(download::routes()).merge(schedule::routes())
}

#[derive(Template)]
#[template(path = "cluster/backups.html")]
struct BackupsPage {
    page: Page,
    schedule: Option<BackupSchedule>,
    history: Vec<Entry>,
    continuous: Continuous,
    setup: Option<AnyOperation>,
}

fn schedule_badge(schedule: &BackupSchedule) -> Badge {
    match schedule.backup_error().or(schedule.drill_error()).or(schedule.repository_error()) {
        Some(_) => Tone::Danger.badge("Failing"),
        None if has_failed_apps(schedule) => Tone::Danger.badge("Failing"),
        None if schedule.next_run_at.is_none() => Tone::Warning.badge("Paused"),
        None => Tone::Success.badge("On"),
    }
}

fn has_failed_apps(schedule: &BackupSchedule) -> bool {
    schedule.repository.as_ref().is_some_and(|repository| !repository.failures.is_empty())
}

fn backups_path(result: &BackupResult) -> String {
    match result.kind {
        Some(RestoreKind::Project) => format!("/projects/{}/backups", ui::segment(&result.name)),
        Some(RestoreKind::App) => format!("/apps/{}/data/backups", ui::segment(&result.name)),
        None => PATH.to_owned(),
    }
}

/// The page with a backup's or drill's output, where it can also be canceled.
fn run_path(run: &Run) -> String {
    format!("/apps/{}/schedules/runs/{}", BackupSchedule::APP, ui::segment(&run.id))
}

fn bucket_location(fields: &Fields) -> Result<&str> {
    let location = fields.required("location")?;
    let is_bucket = location.strip_prefix("s3://").is_some_and(|rest| !rest.is_empty());
    is_bucket
        .then_some(location)
        .ok_or_else(|| Error::field("location", "Enter s3://BUCKET/PREFIX."))
}

fn bucket_variables(fields: &Fields) -> BTreeMap<String, String> {
    let given =
        |(field, name): (_, &str)| Some((name.to_owned(), fields.optional(field)?.to_owned()));
    BUCKET_FIELDS.into_iter().filter_map(given).collect()
}

fn require_credentials(fields: &Fields) -> Result<()> {
    fields.required("key").and(fields.required("secret")).map(drop)
}

/// A new age key pair: the private key, and the public one.
fn generate_key() -> (String, String) {
    let identity = Identity::generate();
    (identity.expose(), identity.recipient().to_string())
}

/// The start of the last stored backup, and whether it or a later attempt has an error.
pub(super) async fn latest(api: &Client) -> Result<(Option<Timestamp>, bool)> {
    let (schedule, entries) = tokio::try_join!(schedule::find(api), history::read(api, None))?;
    let stored = entries.iter().position(|entry| entry.restore.is_some());
    let mut since = entries.iter().take(stored.map_or(entries.len(), |index| index + 1));
    let has_failed = since.any(|entry| !entry.error.is_empty())
        || schedule.is_some_and(|it| it.backup_error().is_some() || has_failed_apps(&it));
    Ok((stored.and_then(|index| entries[index].started_at), has_failed))
}

async fn show(page: Page) -> View {
    page.require_cluster_admin()?;
    let schedule = schedule::find(&page.api).await?;
    let (history, continuous) =
        tokio::join!(history::read(&page.api, schedule.as_ref()), Continuous::read(&page.api));
    let setup = continuous::setup(&page.api).await;
    render(&BackupsPage { page, schedule, history: history?, continuous, setup })
}
