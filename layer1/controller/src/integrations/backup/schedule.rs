//! The endpoints of the cluster's backup schedule.
//!
//! It is a schedule of the app `controller`, so the worker starts, follows and retries its runs like any others. Drills
//! are runs of the same schedule with another command, so a drill and a backup never overlap.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use controller_api::{
    BackupSchedule, BackupScheduleUpdate, BackupSettings, NewSchedule, Run, RunState, short_id,
};
use kit_backup::age::{Identity, Recipient};
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES, Bucket, StorageError};

use super::repository::Location;
use crate::apps::cron::settings;
use crate::apps::hold;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store::backup_schedule::{self, Stored};
use crate::store::change::Change;
use crate::store::runs::{self, Order};
use crate::store::schedules::{self, StoredSchedule};
use crate::store::{self, backup_repository};

const HOUR: Duration = Duration::from_secs(3600);
/// In seconds. A run on a lost host is given up after this time, and so before the next night's run.
pub(crate) const TIME_LIMIT: u32 = 12 * 3600;
/// Half a day less than a week and than a day, so that the time that a nightly backup takes does not matter.
const DRILL_INTERVAL: Duration = HOUR.saturating_mul(7 * 24 - 12);
const DRILL_RETRY: Duration = HOUR.saturating_mul(24 - 12);
/// Shorter than the timeout of clients.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
const CHECK_ATTEMPTS: u32 = 2;
const MAX_RECIPIENTS: usize = 20;
/// The most bytes in the location and in each variable.
const MAX_TEXT: usize = 8192;

/// `GET /backup/schedule`
pub(crate) async fn get(controller: Controller) -> Result<Json<BackupSchedule>> {
    status(&controller.client().await?).await.map(Json)
}

/// `PUT /backup/schedule`
pub(crate) async fn set(
    controller: Controller,
    JsonBody(update): JsonBody<BackupScheduleUpdate>,
) -> Result<Json<BackupSchedule>> {
    Box::pin(apply(&controller, update)).await.map(Json)
}

/// `POST /backup/schedule/conversion`: the archives stay where they are.
pub(crate) async fn convert(controller: Controller) -> Result<Json<BackupSchedule>> {
    let stored = backup_schedule::find(&controller.client().await?).await?.ok_or_else(missing)?;
    let settings = BackupSettings { incremental: true, ..stored.settings };
    let update = BackupScheduleUpdate { settings, ..BackupScheduleUpdate::default() };
    Box::pin(apply(&controller, update)).await.map(Json)
}

async fn apply(
    controller: &Controller,
    mut update: BackupScheduleUpdate,
) -> Result<BackupSchedule> {
    update.settings.incremental |= update.settings.host().is_some();
    validate(&update)?;
    let mut given = NewSchedule {
        schedule: update.settings.schedule.clone(),
        timezone: Some(update.settings.timezone.clone()),
        command: BackupSchedule::BACKUP.to_owned(),
        time_limit: Some(TIME_LIMIT),
        retries: 1,
        ..NewSchedule::default()
    };
    let client = controller.client().await?;
    hold::refuse(&client, "set the backup schedule").await?;
    let app = store::apps::find_id(&client, BackupSchedule::APP).await?;
    (given, _) =
        settings::complete(given, schedules::now(&client).await?).map_err(Error::invalid)?;
    let stored = backup_schedule::find(&client).await?;
    let current = backup_repository::find(&client).await?;
    // The storage may be slow, and connections are few.
    drop(client);
    // A request that omits the field must not discard the repository and its password.
    update.settings.incremental |= current.is_some() && !update.settings.is_write_only();
    let is_moved = stored.as_ref().is_none_or(|it| {
        it.settings.location.trim_end_matches('/') != update.settings.location.trim_end_matches('/')
    });
    if update.settings.host().is_none() {
        // The endpoint is kept together with the key, so that no request can send a stored key to another server.
        if let Some(stored) = stored.filter(|_| update.variables.is_empty()) {
            update.variables = stored.variables;
        }
        check_bucket(&update).await?;
    }
    let known = current.as_ref().map(|it| it.password.as_str());
    let prepared = prepare_repository(controller, &update, known, is_moved);
    let repository = tokio::time::timeout(CHECK_TIMEOUT, prepared).await.map_err(|_| {
        Error::invalid(format!("cannot use {}: the request timed out", update.settings.location))
    })??;

    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::apps::lock(&change, &app).await?;
    let now = schedules::now(change.tx()).await?;
    let next_at = settings::timetable(&given, now).map_err(Error::invalid)?.next_after(now);
    let (schedule, key) = match backup_schedule::find(change.tx()).await? {
        Some(Stored { schedule, drill_key, settings, .. }) => {
            let old = schedules::lock(&change, &app, &schedule).await?;
            let new = StoredSchedule { settings: given, is_paused: false, next_at, ..old };
            schedules::update(&change, &new).await?;
            // A former recipient can read the key from an old backup, and would decrypt new ones with it.
            let keeps_all =
                settings.encrypt_to.iter().all(|key| update.settings.encrypt_to.contains(key));
            (schedule, drill_key.filter(|_| keeps_all))
        }
        None => (schedules::insert(&change, &app, &given, false, next_at).await?.id, None),
    };
    let now_current = backup_repository::find(change.tx()).await?.map(|it| it.password);
    let BackupScheduleUpdate { settings, variables, .. } = update;
    let new_key = Identity::generate().expose();
    let needs_key = settings.drill && !settings.encrypt_to.is_empty();
    let drill_key = needs_key.then(|| key.unwrap_or(new_key));
    backup_schedule::save(&change, &Stored { schedule, settings, variables, drill_key }).await?;
    if is_moved || now_current.as_ref() != repository.as_ref().map(|(password, _)| password) {
        backup_repository::delete(&change).await?;
        if let Some((password, is_new)) = &repository {
            backup_repository::insert(&change, password, *is_new).await?;
        }
    }
    let status = status(change.tx()).await?;
    audit::note("location", &status.settings.location);
    audit::note("expression", &status.settings.schedule);
    change.commit().await?;
    Ok(status)
}

/// Returns the password of an incremental schedule's repository, and whether that is new.
async fn prepare_repository(
    controller: &Controller,
    update: &BackupScheduleUpdate,
    known: Option<&str>,
    is_moved: bool,
) -> Result<Option<(String, bool)>> {
    let BackupScheduleUpdate { settings, variables, identity } = update;
    let location = Location::new(controller, settings, variables).await?;
    let app = store::apps::find(&controller.client().await?, BackupSchedule::APP).await?;
    if settings.incremental {
        return location.prepare(known, identity.as_deref(), &app).await.map(Some);
    }
    // The cluster is about to forget the password, and the repository's backups stay for the new recipients.
    if known.is_some() && !is_moved {
        location.prepare(known, None, &app).await?;
    }
    Ok(None)
}

/// `DELETE /backup/schedule`: also deletes the credentials. The stored backups stay.
pub(crate) async fn delete(controller: Controller) -> Result<Json<BackupSchedule>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let (schedule, status) = (lock(&change).await?, status(change.tx()).await?);
    schedules::delete(&change, &schedule).await?;
    audit::note("location", &status.settings.location);
    change.commit().await?;
    Ok(Json(status))
}

/// `POST /backup/schedule/runs`
pub(crate) async fn run_backup(controller: Controller) -> Result<Json<Run>> {
    queue(&mut controller.client().await?, BackupSchedule::BACKUP).await.map(Json)
}

/// `POST /backup/schedule/drills`
pub(crate) async fn run_drill(controller: Controller) -> Result<Json<Run>> {
    queue(&mut controller.client().await?, BackupSchedule::DRILL).await.map(Json)
}

/// Queues a drill if one is due. The worker calls this when a run of a due time has finished. A drill follows only a
/// run that has stored a backup, even an incomplete one, so that it always has a fresh one.
pub(crate) async fn queue_due_drill(client: &mut kit_pg::Client, run: &Run) -> Result<()> {
    let Some(Stored { schedule, settings, .. }) = backup_schedule::find(client).await? else {
        return Ok(());
    };
    if settings.drill
        && run.schedule.as_ref() == Some(&schedule)
        && has_stored(client, run, &settings).await?
        && !backup_schedule::has_recent_drill(client, &schedule, DRILL_RETRY, DRILL_INTERVAL)
            .await?
    {
        queue(client, BackupSchedule::DRILL).await?;
    }
    Ok(())
}

async fn has_stored(client: &kit_pg::Client, run: &Run, settings: &BackupSettings) -> Result<bool> {
    if run.state != RunState::Failed {
        return Ok(run.state == RunState::Succeeded);
    }
    let newest = optional(store::events::newest_backup(client).await)?;
    Ok(newest.is_some_and(|backup| {
        backup.location.starts_with(settings.location.trim_end_matches('/'))
            && backup.updated_at >= Some(run.created_at)
    }))
}

async fn queue(client: &mut kit_pg::Client, command: &str) -> Result<Run> {
    let change = Change::begin(client).await?;
    let schedule = lock(&change).await?;
    hold::refuse(change.tx(), "use the bucket of the backups").await?;
    if let Some(active) = status(change.tx()).await?.active {
        let (id, command) = (short_id(&active.id), active.command);
        let text = format!(
            "run {id} ({command}) has not finished: wait for it, or use `flynn -a controller cron cancel {id}`"
        );
        return Err(ApiError::conflict(text).into());
    }
    let order = settings::order(&schedule, schedules::now(change.tx()).await?);
    let order = Order { command: command.to_owned(), retries: 0, ..order };
    let run = runs::insert(&change, &order).await?.ok_or(Error::NotFound)?;
    runs::trim(&change, &order.app, order.schedule.as_deref()).await?;
    audit::note("run", &run.id);
    change.commit().await?;
    Ok(run)
}

async fn status(db: &impl GenericClient) -> Result<BackupSchedule> {
    backup_schedule::status(db).await?.ok_or_else(missing)
}

async fn lock(change: &Change<'_>) -> Result<StoredSchedule> {
    let stored = backup_schedule::find(change.tx()).await?.ok_or_else(missing)?;
    let app = store::apps::find_id(change.tx(), BackupSchedule::APP).await?;
    schedules::lock(change, &app, &stored.schedule).await
}

fn missing() -> Error {
    ApiError::object_not_found("the cluster has no backup schedule").into()
}

/// No error quotes a key or a variable's value.
fn validate(BackupScheduleUpdate { settings, variables, .. }: &BackupScheduleUpdate) -> Result<()> {
    let BackupSettings { location, keep, encrypt_to, .. } = settings;
    if !is_bucket(location) && settings.host().is_none() {
        return Err(Error::invalid("invalid location: expected s3://BUCKET/PREFIX or host://HOST"));
    }
    if settings.host().is_some() && !variables.is_empty() {
        return Err(Error::field("variables", "apply only to a bucket"));
    }
    if settings.incremental && settings.is_write_only() {
        return Err(Error::invalid(
            "a schedule that is encrypted and has no drills cannot be incremental, because the cluster would be able to \
             read its backups: enable drills, or keep writing archives to a bucket",
        ));
    }
    if *keep == 0 {
        return Err(Error::field("keep", "must be at least 1"));
    }
    if encrypt_to.len() > MAX_RECIPIENTS {
        return Err(Error::field("encrypt_to", format!("can have at most {MAX_RECIPIENTS} keys")));
    }
    for key in encrypt_to {
        key.parse::<Recipient>().map_err(|error| Error::invalid(error.to_string()))?;
    }
    check_variables(variables)?;
    if variables.get("AWS_SESSION_TOKEN").is_some_and(|token| !token.is_empty()) {
        return Err(Error::invalid(
            "a schedule cannot use temporary credentials, because they expire: use a permanent access key, and unset \
             AWS_SESSION_TOKEN",
        ));
    }
    Ok(())
}

pub(crate) fn is_line(text: &str) -> bool {
    text.len() <= MAX_TEXT && !text.contains(char::is_control)
}

pub(crate) fn is_bucket(location: &str) -> bool {
    let place = location.strip_prefix(BUCKET_SCHEME).filter(|place| is_line(place));
    let bucket = place.and_then(|place| place.split('/').next()).unwrap_or_default();
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !bucket.is_empty() && bucket.bytes().all(is_name)
}

pub(crate) fn check_variables(variables: &BTreeMap<String, String>) -> Result<()> {
    if variables.iter().all(|(name, value)| BUCKET_VARIABLES.contains(&&**name) && is_line(value)) {
        return Ok(());
    }
    let names = BUCKET_VARIABLES.join(", ");
    Err(Error::field("variables", format!("can only be {names}, each one line")))
}

/// The bucket as the jobs of the schedule see it. They have the controller's other variables too, such as those of a proxy.
pub(crate) fn bucket(
    settings: &BackupSettings,
    variables: &BTreeMap<String, String>,
) -> Result<Bucket> {
    let variable = |name: &str| match BUCKET_VARIABLES.contains(&name) {
        true => variables.get(name).cloned().filter(|value| !value.is_empty()),
        false => std::env::var(name).ok(),
    };
    let bucket = Bucket::new(settings.location.trim_start_matches(BUCKET_SCHEME), variable);
    bucket.map_err(|error| Error::invalid(with_causes(&error)))
}

/// Tries everything that backups, retention and drills need: to write, read, list and delete.
async fn check_bucket(
    BackupScheduleUpdate { settings, variables, .. }: &BackupScheduleUpdate,
) -> Result<()> {
    let (location, bucket) = (&settings.location, bucket(settings, variables)?);
    let bucket = bucket.with_attempts(CHECK_ATTEMPTS);
    let name = format!("flynn-write-check-{}", hex::encode(rand::random::<[u8; 8]>()));
    let failed = |action: &'static str| {
        move |error: StorageError| format!("cannot {action} {location}: {}", with_causes(&error))
    };
    let check = async {
        let content = Bytes::from(name.clone());
        bucket.put(&name, content.clone()).await.map_err(failed("write to"))?;
        let (read, listed) = (bucket.get(&name, content.len()).await, bucket.list().await);
        bucket.delete(&name).await.map_err(failed("delete from"))?;
        if listed.map_err(failed("list"))?.iter().all(|(listed, _)| *listed != name) {
            return Err(format!("the listing of {location} lacks a file that was just stored"));
        }
        let is_same = read.map_err(failed("read from"))? == Some(content);
        is_same.then_some(()).ok_or_else(|| format!("{location} did not return a file it stored"))
    };
    let checked = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    let timed_out = |_| Err(format!("cannot write to {location}: the request timed out"));
    checked.unwrap_or_else(timed_out).map_err(Error::invalid)
}
