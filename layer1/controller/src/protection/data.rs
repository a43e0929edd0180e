//! Keeps the databases and volumes that system apps use.

use controller_api::{App, Resource};
use kit_ids::{AppId, VolumeId};
use kit_pg::GenericClient;

use super::required_types;
use super::scaling::data_paths;
use crate::error::{Error, Result};
use crate::{apps, releases, rows};

/// The variables that identify a database. Others, such as `PGHOST`, are the same for all databases.
pub(super) const DATABASE_VARIABLES: [&str; 2] = ["DATABASE_URL", "PGDATABASE"];

/// Refuses to remove a resource that a system app uses. The lookup is by external id, which also finds a second
/// record of the same database.
pub(crate) async fn check_resource_removal(
    db: &impl GenericClient,
    resource: &Resource,
) -> Result<()> {
    let query = "SELECT app_id::text AS app_id, env FROM resources \
         JOIN app_resources ON resource_id = resources.id \
         WHERE external_id = $1 AND deleted_at IS NULL";
    for row in db.query(query, &[&resource.external_id]).await? {
        let linked = Resource { env: rows::json(&row, "env")?, ..Resource::default() };
        check_resource_unlink(db, &linked, &rows::parsed(&row, "app_id")?).await?;
    }
    Ok(())
}

/// Refuses to take a resource from a system app, unless it is a database that the app's release does not refer to.
pub(crate) async fn check_resource_unlink(
    db: &impl GenericClient,
    resource: &Resource,
    app: &AppId,
) -> Result<()> {
    let app = apps::find(db, app.as_str()).await?;
    if !app.is_system() || !resource.env.is_empty() && !uses(db, &app, resource).await? {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot remove this resource: {} uses it and is part of the platform. To list the resources of your own \
         app, run `flynn -a APP resource`",
        app.name
    )))
}

async fn uses(db: &impl GenericClient, app: &App, resource: &Resource) -> Result<bool> {
    let Some(release) = &app.release else { return Ok(true) };
    let env = releases::find_any(db, release.as_str()).await?.env;
    let mut values: Vec<_> =
        DATABASE_VARIABLES.iter().filter_map(|key| resource.env.get(*key)).collect();
    if values.is_empty() {
        values.extend(resource.env.values());
    }
    Ok(env.values().any(|value| values.contains(&value)))
}

/// Refuses to remove the volumes that the current release of a platform app mounts.
pub(crate) async fn check_volume_removal(
    db: &impl GenericClient,
    app: &AppId,
    kind: &str,
    path: &str,
) -> Result<()> {
    let app = apps::find(db, app.as_str()).await?;
    let (Some(_), Some(release)) = (required_types(&app), &app.release) else { return Ok(()) };
    let release = releases::find_any(db, release.as_str()).await?;
    if !release
        .processes
        .get(kind)
        .is_some_and(|process| data_paths(process).any(|own| own == path))
    {
        return Ok(());
    }
    Err(volume_in_use(&app, path))
}

/// Refuses to decommission a platform app's volume, or to record it as destroyed, while a job uses it. A job that
/// its host restarted may not be recorded with the volume yet, so the only volume on a job's host counts as used.
pub(crate) async fn check_volume_unused(db: &impl GenericClient, id: &VolumeId) -> Result<()> {
    let query = "SELECT own.app_id::text AS app_id FROM volumes AS own \
         JOIN jobs ON jobs.app_id = own.app_id AND jobs.type = own.job_type AND jobs.host_id = own.host_id \
         JOIN apps ON apps.id = own.app_id AND apps.deleted_at IS NULL \
         WHERE own.id = $1::text::uuid AND NOT own.delete_on_stop AND own.state <> 'destroyed' \
           AND own.decommissioned_at IS NULL AND jobs.state = 'up' AND (jobs.uuid = own.job_id OR NOT EXISTS ( \
             SELECT 1 FROM volumes WHERE id <> own.id AND app_id = own.app_id AND host_id = own.host_id \
               AND job_type = own.job_type AND state <> 'destroyed' AND decommissioned_at IS NULL)) LIMIT 1";
    let Some(row) = db.query_opt(query, &[&id.as_str()]).await? else { return Ok(()) };
    let app = apps::find(db, &rows::text(&row, "app_id")?).await?;
    required_types(&app).map_or(Ok(()), |_| Err(volume_in_use(&app, id.as_str())))
}

fn volume_in_use(app: &App, volume: &str) -> Error {
    Error::invalid(format!(
        "cannot remove the volume {volume}: {} uses it and is part of the platform. To remove its host, run \
         `flynn-host drain` and `flynn-host forget`",
        app.name
    ))
}
