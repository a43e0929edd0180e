//! Queries of resource providers.

use controller_api::Provider;
use kit_pg::Row;

use super::change::Change;
use super::{Db, all, one, rows};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, url, name, created_at, updated_at";

pub(crate) async fn list(db: &impl Db) -> Result<Vec<Provider>> {
    let query = format!(
        "SELECT {COLUMNS} FROM providers WHERE deleted_at IS NULL ORDER BY created_at DESC"
    );
    all(db, &query, &[], from_row).await
}

pub(crate) async fn insert(change: &Change<'_>, provider: &Provider) -> Result<Provider> {
    let query = format!("INSERT INTO providers (url, name) VALUES ($1, $2) RETURNING {COLUMNS}");
    let row = change.tx().query_one(&query, &[&provider.url, &provider.name]).await?;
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
        url: rows::text(row, "url")?,
        name: rows::text(row, "name")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
    })
}
