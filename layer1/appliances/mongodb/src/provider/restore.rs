//! Replaces the data of a database with that of an archive, completely or not at all.
//!
//! The archive is loaded beside the data, into collections with a prefix, while the resource's record has a token in
//! `loading`. Then the app is locked out, and one write replaces the token with `swap`, the list of the new collections.
//! Before that write, an interrupted restore is undone by dropping the staged collections. After it, the restore is
//! completed by renaming them, which can be repeated. The app is let in only when `swap` is gone, so a restore that is
//! completed late cannot replace what the app has written in between.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use appliance_provider::{ApiError, CopyMode, Database, Progress, Result, Secret, empty_dump};
use serde_json::{Value, json};

use super::archive::{Collection, FUNCTIONS, Kind};
use super::load::{Loader, create_command, is_transient};
use super::source::Source;
use super::{MongoDb, RETRY_DELAY, records, server_version, update_record};
use crate::extjson::{self, items, text};
use crate::users::{self, LOCKED_OUT};
use crate::wire::{self, Connection, Cursor};

/// The prefix of the collections that a restore is loading.
pub(super) const STAGED: &str = "flynn_restore_";
/// The databases of a whole server's dump that hold no data of apps. The oplog has no database.
const SERVER_DATABASES: [&str; 4] = ["", "admin", "config", "local"];
const MAX_WARNINGS: usize = 100;
/// Each attempt waits for a primary, so together they outlast several minutes without one.
const SWAP_ATTEMPTS: usize = 20;
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// A primary whose host is lost does not close its connections.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    provider: &MongoDb,
    admin: &mut Connection,
    database: &Database,
    path: &Path,
    progress: &Progress,
) -> Result<Vec<String>> {
    let mut archive = Source::open(path).await?;
    let origin = newer_origin(&archive.server_version, &server_version(admin).await?);
    let (selected, mut warnings) = select(&archive)?;
    let omitted = archive.collections.iter().filter_map(|(database, one)| omission(database, one));
    progress.check_omissions(&Vec::from_iter(omitted))?;
    let (name, count) = (database.name.as_str(), selected.iter().flatten().count());
    {
        let _swapping = provider.swapping.lock().await;
        settle(admin, name).await?;
    }
    if count == 0 {
        let is_empty = list(admin, name).await?.iter().all(Collection::is_internal);
        return if is_empty { Ok(warnings) } else { Err(empty_dump("mongodb")) };
    }
    let token = Secret::random().0;
    update_record(admin, json!({"_id": name}), json!({"loading": token})).await?;

    let loaded = async {
        let mut loader = Loader::connect(provider, database, STAGED, CopyMode::Locked).await?;
        let loaded = progress.abortable(loader.load(&mut archive, selected, progress)).await;
        let checked =
            loaded.and_then(|loaded| progress.check_omissions(&loader.warnings).map(|()| loaded));
        warnings.extend(loader.warnings);
        checked
    };
    let loaded =
        loaded.await.map_err(|error| ApiError { message: error.message + &origin, ..error });

    progress.set("replacing the collections");
    let _swapping = provider.swapping.lock().await;
    let committed = async {
        let loaded = loaded?;
        commit(&mut provider.admin().await?, database, &token, &loaded).await
    };
    let committed = committed.await;
    let mut settled = Ok(None);
    for _ in 0..SWAP_ATTEMPTS {
        // The primary may have changed.
        settled = async { settle(&mut provider.admin().await?, name).await }.await;
        if settled.is_ok() {
            break;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    match (committed, settled) {
        // The response to the commit may have been lost.
        (_, Ok(Some(skipped))) => warnings.extend(skipped),
        (Ok(()), Ok(None)) => {}
        (Err(error), _) => return Err(error),
        (Ok(()), Err(error)) => {
            return Err(ApiError::service_unavailable(format!(
                "the archive is loaded, but has not replaced all data yet ({}): the app is locked out until that has \
                 been completed automatically",
                error.message
            )));
        }
    }
    Ok(limit_warnings(warnings))
}

pub(super) fn limit_warnings(mut warnings: Vec<String>) -> Vec<String> {
    if warnings.len() > MAX_WARNINGS {
        let more = warnings.drain(MAX_WARNINGS..).count();
        warnings.push(format!("{more} further warnings are not listed"));
    }
    warnings
}

/// Lets in the apps that an interrupted restore has locked out, after completing or undoing it. Never returns.
pub(super) async fn watch(provider: &MongoDb) {
    let mut connection = None;
    loop {
        let checked = async {
            let mut admin = match connection.take() {
                Some(admin) => admin,
                None => provider.admin().await?,
            };
            admin.timeout = WATCH_TIMEOUT;
            settle_locked_out(provider, &mut admin).await.map(|()| admin)
        };
        match checked.await {
            Ok(admin) => connection = Some(admin),
            Err(error) => {
                tracing::debug!(error = %error.message, "cannot check for interrupted restores")
            }
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// One database that cannot be settled does not stop the others.
async fn settle_locked_out(provider: &MongoDb, admin: &mut Connection) -> Result<()> {
    // A running restore holds this for as long as it locks an app out.
    let _swapping = provider.swapping.lock().await;
    let find =
        json!({"usersInfo": {"forAllDBs": true}, "filter": {"customData.restricted": LOCKED_OUT}});
    for user in items(&admin.admin(find).await?["users"]) {
        let database = text(&user["db"]);
        match settle(&mut provider.admin().await?, database).await {
            Ok(_) => tracing::info!(database, "cleaned up after an interrupted restore"),
            Err(error) => {
                tracing::warn!(database, error = %error.message, "cannot finish a restore")
            }
        }
    }
    Ok(())
}

/// What to add to an error, if the dump is from a newer server.
fn newer_origin(archive: &str, server: &str) -> String {
    let release = |version: &str| {
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
        (numbers.next(), numbers.next())
    };
    if release(archive) <= release(server) {
        return String::new();
    }
    format!(" (the dump is from MongoDB {archive:.20}, which is newer than this server's {server})")
}

/// The collections to load, at their positions in the archive, and warnings about the others.
pub(super) fn select(archive: &Source<'_>) -> Result<(Vec<Option<Collection>>, Vec<String>)> {
    let (mut selected, mut databases) = (Vec::new(), BTreeSet::new());
    let mut warnings = archive.warnings.clone();
    for (database, collection) in &archive.collections {
        let is_data = is_app_data(database, collection);
        if is_data {
            databases.insert(database.as_str());
        } else {
            let namespace = format!("{database}.{}", collection.name);
            let skipped = || format!("skipped {namespace:?}, which is not an app's data");
            warnings.push(omission(database, collection).unwrap_or_else(skipped));
        }
        selected.push(is_data.then(|| collection.clone()));
    }
    match databases.len() {
        0 if !archive.is_ours => Err(ApiError::validation_plain(
            "the archive has no collections to restore: check the database name that mongodump was given",
        )),
        0 | 1 => Ok((selected, warnings)),
        _ => Err(ApiError::validation_plain(format!(
            "the archive has several databases ({:.200}), but a resource is a single one: restore the directory \
             of one, or dump one with `mongodump --db NAME`",
            Vec::from_iter(databases).join(", ")
        ))),
    }
}

fn is_app_data(database: &str, collection: &Collection) -> bool {
    !SERVER_DATABASES.contains(&database)
        && !collection.is_internal()
        && !collection.name.starts_with('$')
        && !collection.name.starts_with(STAGED)
}

/// What a restore loses by skipping this collection. `None` if it is loaded, or if only its server needed it.
fn omission(database: &str, collection: &Collection) -> Option<String> {
    // `mongodump --dumpDbUsersAndRoles` gives a database's users and roles this prefix.
    let name = collection.name.strip_prefix("$admin.").unwrap_or(&collection.name);
    let is_of_server = matches!(database, "config" | "local")
        || collection.is_internal()
        || collection.name.starts_with('$');
    match name {
        _ if database.is_empty() => Some(
            "the oplog was not replayed, so the data may lack writes from the time of the dump"
                .to_owned(),
        ),
        "system.users" => {
            Some("the users were not restored: a resource has its own login".to_owned())
        }
        "system.roles" => {
            Some("the roles were not restored: a resource has its own login".to_owned())
        }
        _ if is_of_server || is_app_data(database, collection) => None,
        _ => Some(format!(
            "the collection {name:?} of {database:?} was not restored: its name or database is reserved"
        )),
    }
}

pub(super) async fn list(admin: &mut Connection, database: &str) -> Result<Vec<Collection>> {
    let entries = admin.query(database, json!({"listCollections": 1})).await?;
    Ok(entries.iter().map(Collection::listed).collect())
}

/// Decides that the `loaded` collections replace the data, unless someone has begun to undo the restore.
async fn commit(
    admin: &mut Connection,
    Database { name: database, user, .. }: &Database,
    token: &str,
    loaded: &[Collection],
) -> Result<()> {
    users::lock_out(admin, database, user).await?;
    let existing = list(admin, database).await?;
    let staged = loaded.iter().filter_map(|collection| {
        let name = collection.prefixed(STAGED);
        let staged = existing.iter().find(|one| one.name == name)?;
        Some(json!({"name": collection.name, "options": staged.options}))
    });
    let staged: Vec<_> = staged.collect();
    let is_complete = staged.len() == loaded.len();
    let decision = json!({"loading": null, "swap": Value::Array(staged).to_string()});
    if is_complete
        && update_record(admin, json!({"_id": database, "loading": token}), decision).await?
    {
        return Ok(());
    }
    Err(ApiError::conflict("the restore was interrupted: run it again"))
}

/// Completes or undoes a restore, and lets the app in. Returns warnings if it completed one. The caller holds
/// [`MongoDb::swapping`].
pub(super) async fn settle(admin: &mut Connection, database: &str) -> Result<Option<Vec<String>>> {
    // Without its token, a restore that is still loading can no longer commit.
    update_record(admin, json!({"_id": database}), json!({"loading": "cancelled"})).await?;
    let swapped = swap(admin, database).await?;
    for user in items(&admin.run(database, json!({"usersInfo": 1})).await?["users"]) {
        if users::restriction(user) == Some(LOCKED_OUT) {
            users::restrict(admin, database, text(&user["user"]), None).await?;
        }
    }
    for collection in list(admin, database).await? {
        if collection.name.starts_with(STAGED) {
            admin.run(database, json!({"drop": collection.name})).await?;
        }
    }
    update_record(
        admin,
        json!({"_id": database, "loading": "cancelled"}),
        json!({"loading": null}),
    )
    .await?;
    Ok(swapped)
}

/// Gives the staged collections of a committed restore their names. Returns warnings if there was one.
pub(super) async fn swap(admin: &mut Connection, database: &str) -> Result<Option<Vec<String>>> {
    let record = records(admin, json!({"_id": database, "swap": {"$ne": null}})).await?;
    let Some(record) = record.first() else { return Ok(None) };
    let wanted: Value = serde_json::from_str(text(&record["swap"]))
        .map_err(|_| wire::Error::from(extjson::Invalid))?;
    let wanted: Vec<_> = items(&wanted).iter().map(Collection::listed).collect();
    let existing = list(admin, database).await?;
    let is_staged = |new: &Collection| {
        let name = new.storage(STAGED);
        existing.iter().any(|one| one.name == name)
    };
    for old in existing.iter().filter(|old| !old.is_internal() && !old.name.starts_with(STAGED)) {
        let new = wanted.iter().find(|new| new.name == old.name && new.kind() == old.kind());
        // A collection is replaced by its renaming, and a time series without staged buckets is the new one.
        let stays = new.is_some_and(|new| match new.kind() {
            Kind::Collection => true,
            Kind::TimeSeries => !is_staged(new),
            Kind::View => false,
        });
        if !stays {
            admin.run(database, json!({"drop": old.name})).await?;
        }
    }
    let mut warnings = Vec::new();
    for new in &wanted {
        if new.name == FUNCTIONS && is_staged(new) {
            copy_functions(admin, database).await?;
        } else if new.kind() != Kind::View && is_staged(new) {
            let [from, to] =
                [STAGED, ""].map(|prefix| format!("{database}.{}", new.storage(prefix)));
            admin.admin(json!({"renameCollection": from, "to": to, "dropTarget": true})).await?;
        }
        if new.kind() == Kind::Collection {
            continue;
        }
        match admin.run(database, create_command(&new.name, &new.options)).await {
            // Under its own name, a view may form a cycle. That must not lock the app out for good.
            Err(error) if new.kind() == Kind::View && !is_transient(&error) => {
                tracing::warn!(database, view = new.name, %error, "a restore is incomplete");
                warnings.push(format!("the view {:?} was not restored: {error}", new.name));
            }
            created => drop(created?),
        }
    }
    update_record(admin, json!({"_id": database}), json!({"swap": null})).await?;
    Ok(Some(warnings))
}

/// The collection of stored functions cannot be the target of a renaming.
async fn copy_functions(admin: &mut Connection, database: &str) -> Result<()> {
    admin.run(database, json!({"drop": FUNCTIONS})).await?;
    let mut cursor = Cursor::new(database, json!({"find": format!("{STAGED}{FUNCTIONS}")}));
    while let Some(documents) = admin.next_batch(&mut cursor).await? {
        if !documents.is_empty() {
            admin.exchange(database, json!({"insert": FUNCTIONS}), &documents).await?;
        }
    }
    Ok(())
}
