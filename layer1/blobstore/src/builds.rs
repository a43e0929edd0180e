//! The state behind build tokens: which app uploaded which file, how much a build has uploaded, and whether it has ended.

use kit_ids::{AppId, ArtifactId};
use kit_pg::{Client, PgError, Pool};

/// Uploads are charged in units of this many bytes, so the quota also limits the number of files.
pub(crate) const UNIT: u32 = 8 << 20;

/// The build that a path of the form `/builds/ARTIFACT` names.
pub(crate) fn of_path(path: &str) -> Option<ArtifactId> {
    path.strip_prefix("/builds/")?.parse().ok()
}

/// The app and the file that a path of the form `/uploads/APP/slugs/layers/ID.squashfs` names.
pub(crate) fn upload_of_path(path: &str) -> Option<(AppId, &str)> {
    let rest = path.strip_prefix("/uploads/")?;
    let (app, name) = rest.split_at(rest.find('/')?);
    crate::access::digest(name)?;
    Some((app.parse().ok()?, name))
}

/// Revokes the build's token.
pub(crate) async fn end(pool: &Pool, build: &ArtifactId) -> Result<(), PgError> {
    let query = "INSERT INTO builds (artifact_id, ended) VALUES ($1, true) \
                 ON CONFLICT (artifact_id) DO UPDATE SET ended = true";
    pool.client().await?.execute(query, &[&build.as_str()]).await?;
    Ok(())
}

pub(crate) async fn has_ended(pool: &Pool, build: &ArtifactId) -> Result<bool, PgError> {
    let query = "SELECT 1 FROM builds WHERE artifact_id = $1 AND ended";
    Ok(pool.client().await?.query_opt(query, &[&build.as_str()]).await?.is_some())
}

/// Charges the build one [`UNIT`] and returns its total in bytes.
pub(crate) async fn charge(pool: &Pool, build: &ArtifactId) -> Result<u64, PgError> {
    let query = "INSERT INTO builds (artifact_id, charged) VALUES ($1, $2) \
                 ON CONFLICT (artifact_id) DO UPDATE SET charged = builds.charged + $2 RETURNING charged";
    let row = pool.client().await?.query_one(query, &[&build.as_str(), &i64::from(UNIT)]).await?;
    Ok(u64::try_from(row.get::<_, i64>(0)).unwrap_or(u64::MAX))
}

pub(crate) async fn record_upload(pool: &Pool, app: &AppId, name: &str) -> Result<(), PgError> {
    let query = "INSERT INTO uploads (name, app_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";
    pool.client().await?.execute(query, &[&name, &app.as_str()]).await?;
    Ok(())
}

pub(crate) async fn has_uploaded(pool: &Pool, app: &AppId, name: &str) -> Result<bool, PgError> {
    let query = "SELECT 1 FROM uploads WHERE name = $1 AND app_id = $2";
    Ok(pool.client().await?.query_opt(query, &[&name, &app.as_str()]).await?.is_some())
}

/// Removes the rows of expired tokens and deleted files.
pub(crate) async fn sweep(client: &Client) -> Result<(), PgError> {
    let queries = "DELETE FROM builds WHERE created_at < now() - interval '1 day'; \
                   DELETE FROM uploads WHERE NOT EXISTS \
                   (SELECT 1 FROM files WHERE files.name COLLATE \"C\" = uploads.name AND deleted_at IS NULL)";
    Ok(client.batch_execute(queries).await?)
}
