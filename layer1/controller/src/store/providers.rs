//! Queries of resource providers.

use controller_api::Provider;
use kit_pg::{PgError, Row};

use super::change::Change;
use super::encryption::columns::PROVIDER_URL;
use super::{Db, all, execute, one, rows};
use crate::error::{Error, Result};

/// Serializes the creation of providers.
const CREATION_LOCK: i64 = 0x7072_6f76_6964;
const COLUMNS: &str = "id::text AS id, url, name, created_at, updated_at";

pub(crate) async fn list(db: &impl Db) -> Result<Vec<Provider>> {
    let query = format!(
        "SELECT {COLUMNS} FROM providers WHERE deleted_at IS NULL ORDER BY created_at DESC"
    );
    all(db, &query, &[], from_row).await
}

pub(crate) async fn insert(change: &Change<'_>, provider: &Provider) -> Result<Provider> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&CREATION_LOCK]).await?;
    let query = format!("INSERT INTO providers (url, name) VALUES ($1, $2) RETURNING {COLUMNS}");
    let url = PROVIDER_URL.encrypt_text(change, &provider.url)?;
    let row = change.tx().query_one(&query, &[&url, &provider.name]).await?;
    // The unique index cannot compare encrypted URLs, and a duplicate could never be decrypted in place.
    if list(change.tx()).await?.iter().filter(|it| it.url == provider.url).count() > 1 {
        return Err(PgError::Unique { constraint: "providers_url".to_owned() }.into());
    }
    from_row(&row)
}

pub(crate) async fn find(db: &impl Db, id_or_name: &str) -> Result<Provider> {
    if id_or_name.contains('\0') {
        return Err(Error::NotFound);
    }
    let query = format!(
        "SELECT {COLUMNS} FROM providers WHERE deleted_at IS NULL \
         AND (name = $1 OR id = $2::text::uuid) ORDER BY name = $1 LIMIT 1"
    );
    one(db, &query, &[&id_or_name, &rows::uuid_form(id_or_name)], from_row).await
}

fn from_row(row: &Row) -> Result<Provider> {
    Ok(Provider {
        id: Some(rows::parsed(row, "id")?),
        url: PROVIDER_URL.text(row)?,
        name: rows::text(row, "name")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
    })
}
