//! The schedules of `app.json`. They are metadata of releases, so they change exactly when a release becomes current:
//! a failed deployment changes none, and rollbacks, promotions and imports bring their own.

use controller_api::{App, META_CRON, NewSchedule, Release};
use kit_clock::Wall;
use timetable::MAX_SCHEDULES;

use super::settings;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;
use crate::store::schedules::{self, StoredSchedule};

/// Settings with their first due time.
type Entry = (NewSchedule, Option<Wall>);

/// Refuses a new release with invalid entries.
pub(crate) async fn check(change: &Change<'_>, release: &Release, current: &Release) -> Result<()> {
    if release.meta.get(META_CRON) == current.meta.get(META_CRON) {
        return Ok(());
    }
    let entries = entries(release, schedules::now(change.tx()).await?);
    entries.map(drop).map_err(|reason| Error::invalid(format!("app.json: {reason}")))
}

/// Replaces the app's schedules from `app.json` with the release's. An entry whose command is unchanged keeps its ID and
/// history, and its runs do not overlap with those from before.
pub(crate) async fn apply(change: &Change<'_>, app: &App, release: &Release) -> Result<()> {
    let id = store::apps::id(app)?;
    let mut old = schedules::lock_from_app_json(change, &id).await?;
    if app.is_system() || (old.is_empty() && !release.meta.contains_key(META_CRON)) {
        return Ok(());
    }
    let entries = match entries(release, schedules::now(change.tx()).await?) {
        Ok(entries) => entries,
        // Another version accepted the release. Its jobs are already running, so the deployment must complete.
        Err(reason) => {
            tracing::error!(app = %app.name, reason, "keeping the previous schedules of app.json");
            return Ok(());
        }
    };
    let mut changed = Vec::new();
    for entry in entries {
        match old.iter().position(|stored| settings::is_same(&stored.settings, &entry.0)) {
            Some(index) => update(change, old.remove(index), entry).await?,
            None => changed.push(entry),
        }
    }
    for entry in changed {
        match old.iter().position(|stored| stored.settings.command == entry.0.command) {
            Some(index) => update(change, old.remove(index), entry).await?,
            None => drop(schedules::insert(change, &id, &entry.0, true, entry.1).await?),
        }
    }
    for stored in &old {
        schedules::delete(change, stored).await?;
    }
    Ok(())
}

/// Commands also pause and resume a schedule, so the file's value applies only when it changes.
async fn update(change: &Change<'_>, old: StoredSchedule, (new, first): Entry) -> Result<()> {
    let is_paused = if new.paused == old.settings.paused { old.is_paused } else { new.paused };
    let continues = !old.is_paused && settings::has_same_times(&old.settings, &new);
    let next_at = if continues { old.next_at } else { first };
    schedules::update(change, &StoredSchedule { settings: new, is_paused, next_at, ..old }).await
}

fn entries(release: &Release, now: Wall) -> Result<Vec<Entry>, String> {
    let Some(text) = release.meta.get(META_CRON) else { return Ok(Vec::new()) };
    let given: Vec<NewSchedule> = serde_json::from_str(text)
        .map_err(|error| format!("the metadata {META_CRON} is not a list of schedules: {error}"))?;
    if given.len() > MAX_SCHEDULES {
        return Err(format!("cron has more than {MAX_SCHEDULES} entries"));
    }
    let complete = |(index, entry)| {
        settings::complete(entry, now).map_err(|reason| format!("cron[{index}]: {reason}"))
    };
    given.into_iter().enumerate().map(complete).collect()
}
