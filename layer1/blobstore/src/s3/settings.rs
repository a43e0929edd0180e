//! Changes where files belong. A bucket is accepted only after it has worked, and a refusal changes nothing.
//!
//! If the given bucket has a known directory, that gets the new credentials and address, as after a copy to another
//! provider. Unless the directory is foreign, files then stay where they are. Otherwise they move to a new one.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use controller_api::{BlobStorage, BlobStorageUpdate};
use kit_http::ApiError;
use kit_pg::{Json, PgError, Transaction};
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES, Bucket, StorageError};
use uuid::Uuid;

use super::{Directory, ENDPOINT, ownership, part_name};
use crate::contents::Backend;
use crate::server::Store;

/// One more than continuous database backups keep by default.
const DEFAULT_KEEP_DAYS: i32 = 8;
const MAX_KEEP_DAYS: u16 = 3650;
const MAX_URL: usize = 500;
/// Shorter than the time for which clients wait.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error(transparent)]
    Database(#[from] PgError),
    #[error("{0}")]
    Invalid(String),
    #[error("cannot use the bucket: {0}")]
    Bucket(#[from] StorageError),
    #[error("cannot use the bucket: the check timed out after {} s", CHECK_TIMEOUT.as_secs())]
    Timeout,
    #[error("cannot use the bucket: it does not return and list what was stored in it")]
    Inconsistent,
    #[error("cannot use the bucket: failed to {operation}: {cause}")]
    Operation { operation: &'static str, cause: StorageError },
    #[error(
        "cannot use the bucket: {0}. The blob store connects from inside the cluster: check the address in \
         AWS_ENDPOINT_URL, and whether it is http:// or https://"
    )]
    Unreachable(StorageError),
    #[error(
        "{location} is an incomplete copy: it lacks {missing} objects, such as {example}. Finish the copy, or use \
         another prefix"
    )]
    Incomplete { location: String, missing: usize, example: String },
}

impl From<SettingsError> for ApiError {
    fn from(error: SettingsError) -> Self {
        let SettingsError::Database(cause) = &error else {
            return Self::validation_plain(error.to_string());
        };
        match cause.is_transient() {
            true => Self::service_unavailable("the database is not available, try again"),
            false => Self::internal(cause),
        }
    }
}

/// A known directory that the given bucket has.
struct Found {
    /// The directory with the given address and credentials.
    directory: Directory,
    /// The generation in its marker.
    generation: Option<i64>,
    /// Its objects and their sizes, if its address has changed.
    listing: Option<HashSet<(String, u64)>>,
}

pub(crate) async fn change(store: &Store, update: BlobStorageUpdate) -> Result<(), SettingsError> {
    if store.backend != Backend::Postgres {
        return Err(invalid("the blob store has DEFAULT_BACKEND=fs, whose files cannot be moved"));
    }
    let keep_days = update.keep_days.map(i32::from);
    match validate(update)? {
        Some(given) => use_bucket(store, &given, keep_days).await?,
        None => {
            let query = "UPDATE buckets SET is_target = false WHERE is_target";
            store.pool.client().await?.execute(query, &[]).await.map_err(PgError::from)?;
        }
    }
    // These files are retried at once. The time still marks the damaged ones for the mover.
    let query =
        "UPDATE files SET move_error = NULL, move_failed_at = 'epoch' WHERE move_error IS NOT NULL";
    store.pool.client().await?.execute(query, &[]).await.map_err(PgError::from)?;
    store.contents.buckets.changed.notify_one();
    Ok(())
}

fn invalid(message: impl Into<String>) -> SettingsError {
    SettingsError::Invalid(message.into())
}

fn failed(operation: &'static str) -> impl FnOnce(StorageError) -> SettingsError {
    move |cause| match matches!(cause, StorageError::Unreachable(_)) {
        true => SettingsError::Unreachable(cause),
        false => SettingsError::Operation { operation, cause },
    }
}

/// A new directory in the given bucket. None for the database.
fn validate(update: BlobStorageUpdate) -> Result<Option<Directory>, SettingsError> {
    let BlobStorageUpdate { location, mut variables, keep_days } = update;
    if location == BlobStorage::POSTGRES {
        let is_plain = variables.is_empty() && keep_days.is_none();
        let refusal = || invalid("credentials and the days to keep apply only to a bucket");
        return is_plain.then_some(None).ok_or_else(refusal);
    }
    let url = location.trim_end_matches('/');
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_segment = |it: &str| !matches!(it, "" | "." | "..") && it.bytes().all(is_safe);
    let place = url.strip_prefix(BUCKET_SCHEME).filter(|_| url.len() <= MAX_URL);
    if !place.is_some_and(|place| place.split('/').all(is_segment)) {
        return Err(invalid(format!(
            "invalid location {location:?}: expected postgres, or s3://BUCKET/PREFIX with letters, digits and ._-"
        )));
    }
    if keep_days.is_some_and(|days| !(1..=MAX_KEEP_DAYS).contains(&days)) {
        return Err(invalid(format!("the days to keep must be from 1 to {MAX_KEEP_DAYS}")));
    }
    variables.retain(|_, value| !value.is_empty());
    for (name, value) in &variables {
        if name == "AWS_SESSION_TOKEN" {
            let reason = "AWS_SESSION_TOKEN is set: use permanent credentials, because the files become unreadable \
                          when temporary ones expire";
            return Err(invalid(reason));
        }
        if !BUCKET_VARIABLES.contains(&name.as_str()) {
            return Err(invalid(format!("unknown variable {name:?}")));
        }
        // The endpoint is shown in the status.
        if value.contains(char::is_control) || (name == ENDPOINT && value.contains('@')) {
            return Err(invalid(format!("invalid character in {name}")));
        }
        if value.trim() != value {
            return Err(invalid(format!("{name} begins or ends with a space")));
        }
        if name == ENDPOINT && !["http://", "https://"].iter().any(|it| value.starts_with(it)) {
            return Err(invalid(format!("{name} must begin with https:// or http://")));
        }
    }
    let required = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    if let Some(name) = required.into_iter().find(|name| !variables.contains_key(*name)) {
        return Err(invalid(format!("{name} is required for {url}")));
    }
    Ok(Some(Directory { id: Uuid::new_v4(), url: url.to_owned(), variables }))
}

async fn use_bucket(
    store: &Store,
    given: &Directory,
    keep_days: Option<i32>,
) -> Result<(), SettingsError> {
    let known = Directory::all(&store.pool.client().await?).await?;
    let bucket = given.open()?;
    let checked = tokio::time::timeout(CHECK_TIMEOUT, check(&bucket, given, &known)).await;
    let found = checked.map_err(|_| SettingsError::Timeout)??;
    let saved = save(store, given, &found, keep_days).await;
    // After a database error, the directory may have been saved.
    if !matches!(saved, Ok(true) | Err(SettingsError::Database(_))) {
        drop(bucket.delete(ownership::MARKER).await);
    }
    saved.map(drop)
}

/// Uses every permission that is needed later, looks for the known directories, and creates the new one.
async fn check(
    bucket: &Bucket,
    given: &Directory,
    known: &[Directory],
) -> Result<Vec<Found>, SettingsError> {
    let (name, content) = ("check", Bytes::from(given.id.to_string()));
    bucket.put(name, content.clone()).await.map_err(failed("write (s3:PutObject)"))?;
    let (read, listed) = (bucket.get(name, content.len()).await, bucket.list().await);
    bucket.delete(name).await.map_err(failed("delete (s3:DeleteObject)"))?;
    let read = read.map_err(failed("read (s3:GetObject)"))?;
    let listed = listed.map_err(failed("list (s3:ListBucket)"))?;
    if read != Some(content) || !listed.iter().any(|(listed, _)| listed == name) {
        return Err(SettingsError::Inconsistent);
    }
    // Amazon responds with 403 instead of 404 to those who may not list. A lost object would then look like an outage.
    let missing = ownership::read_marker(bucket).await;
    missing.map_err(failed("find that an object is missing (s3:ListBucket without conditions)"))?;
    let mut found = Vec::new();
    for old in known {
        let directory = Directory { id: old.id, ..given.clone() };
        let bucket = directory.open()?;
        let generation = ownership::read_marker(&bucket).await?;
        if old.is_at_same_address(given) {
            // Some providers have separate buckets of the same name for each account.
            if generation.is_none()
                && matches!(ownership::read_marker(&old.open()?).await, Ok(Some(_)))
            {
                let location = old.location();
                return Err(invalid(format!(
                    "these credentials do not show {location}, as the present ones do: use another prefix"
                )));
            }
            found.push(Found { directory, generation, listing: None });
        } else if generation.is_some() {
            let listing = Some(bucket.list().await?.into_iter().collect());
            found.push(Found { directory, generation, listing });
        }
    }
    ownership::write_marker(bucket, 0).await?;
    Ok(found)
}

/// Returns whether the new directory is used.
async fn save(
    store: &Store,
    new: &Directory,
    found: &[Found],
    keep_days: Option<i32>,
) -> Result<bool, SettingsError> {
    let mut client = store.pool.client().await?;
    let tx = client.transaction().await.map_err(PgError::from)?;
    // No object is published until the end of the transaction.
    tx.batch_execute("LOCK buckets IN EXCLUSIVE MODE").await.map_err(PgError::from)?;
    for Found { directory, listing, .. } in found {
        let Some(listing) = listing else { continue };
        let mut missing = needed_parts(&tx, directory.id).await?;
        missing.retain(|part| !listing.contains(part));
        if let Some((example, _)) = missing.first().cloned() {
            let (location, missing) = (directory.location(), missing.len());
            return Err(SettingsError::Incomplete { location, missing, example });
        }
    }
    let target = set_target(&tx, new, found, keep_days).await?;
    tx.commit().await.map_err(PgError::from)?;
    Ok(target == new.id)
}

async fn needed_parts(
    tx: &Transaction<'_>,
    directory: Uuid,
) -> Result<Vec<(String, u64)>, PgError> {
    let query = "SELECT object_id, at, object_parts.size FROM object_parts JOIN objects USING (object_id) \
                 JOIN files USING (object_id) WHERE bucket_id = $1 AND deleted_at IS NULL";
    let rows = tx.query(query, &[&directory]).await?;
    let size = |row: &kit_pg::Row| u64::try_from(row.get::<_, i32>(2)).unwrap_or(0);
    Ok(rows.iter().map(|row| (part_name(row.get(0), row.get(1)), size(row))).collect())
}

async fn set_target(
    tx: &Transaction<'_>,
    new: &Directory,
    found: &[Found],
    keep_days: Option<i32>,
) -> Result<Uuid, PgError> {
    let query =
        "UPDATE buckets SET is_target = false WHERE is_target RETURNING bucket_id, keep_days";
    let before: Option<(Uuid, i32)> =
        tx.query_opt(query, &[]).await?.map(|row| (row.get(0), row.get(1)));
    let mut target = None;
    for Found { directory: Directory { id, url, variables }, generation, listing } in found {
        let query = "UPDATE buckets SET url = $2, variables = $3, revision = revision + $4, problem = NULL \
                     WHERE bucket_id = $1";
        tx.execute(query, &[id, url, &Json(variables), &i32::from(listing.is_some())]).await?;
        if let Some(generation) = *generation
            && ownership::claim(tx, *id, generation).await?.is_some()
            && (target.is_none() || before.is_some_and(|(before, _)| before == *id))
        {
            target = Some(*id);
        }
    }
    if target.is_none() {
        let query = format!(
            "INSERT INTO buckets (bucket_id, url, variables, keep_days, owner) VALUES ($1, $2, $3, $4, {})",
            ownership::THIS_DATABASE
        );
        let days = before.map_or(DEFAULT_KEEP_DAYS, |(_, days)| days);
        tx.execute(&query, &[&new.id, &new.url, &Json(&new.variables), &days]).await?;
    }
    let target = target.unwrap_or(new.id);
    let query = "UPDATE buckets SET is_target = true, keep_days = coalesce($2, keep_days) WHERE bucket_id = $1";
    tx.execute(query, &[&target, &keep_days]).await?;
    Ok(target)
}
