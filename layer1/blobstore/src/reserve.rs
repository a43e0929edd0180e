//! Keeps uploads from filling the disk of the database, which would stop the platform and all apps' databases.
//!
//! The database server sets `flynn.disk_reserve` when its disk is nearly full. From then on, an upload of more than one
//! chunk may only use the space of deleted files.

use kit_pg::{Client, PgError};

/// The size of all chunks on disk, if only the reserve is left.
pub(crate) async fn size_if_reached(client: &Client) -> Result<Option<i64>, PgError> {
    let query = "SELECT pg_total_relation_size('file_chunks') FROM pg_db_role_setting \
                 JOIN pg_database ON oid = setdatabase \
                 WHERE datname = current_database() AND setrole = 0 \
                 AND 'flynn.disk_reserve=on' = ANY (setconfig)";
    Ok(client.query_opt(query, &[]).await?.map(|row| row.get(0)))
}

/// How much one upload has taken of the reserve.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    first_size: Option<i64>,
}

impl Growth {
    /// Leaves room for indexes.
    const ALLOWED: i64 = 768 << 10;

    pub(crate) async fn is_too_large(&mut self, client: &Client) -> Result<bool, PgError> {
        let size = size_if_reached(client).await?;
        Ok(size.is_some_and(|size| size - *self.first_size.get_or_insert(size) > Self::ALLOWED))
    }
}
