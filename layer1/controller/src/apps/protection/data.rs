//! Keeps the databases and volumes that system apps use.

use controller_api::{App, OperationKind, OperationStatus, Resource};
use kit_http::ApiError;
use kit_ids::{AppId, VolumeId};
use kit_pg::GenericClient;

use super::required_types;
use super::scaling::data_paths;
use crate::error::{Error, Result};
use crate::store;

/// The variables that identify a database. Others, such as `PGHOST`, are the same for all databases.
pub(super) const DATABASE_VARIABLES: [&str; 2] = ["DATABASE_URL", "PGDATABASE"];

/// Refuses to remove a resource that a system app uses. The lookup is by external id, which also finds a second
/// record of the same database.
pub(crate) async fn check_resource_removal(
    db: &impl GenericClient,
    resource: &Resource,
) -> Result<()> {
    for (app, env) in store::resources::users(db, &resource.external_id).await? {
        check_resource_unlink(db, &Resource { env, ..Resource::default() }, &app).await?;
    }
    Ok(())
}

/// Refuses to replace the data of a resource that a system app uses.
pub(crate) async fn check_resource_overwrite(
    db: &impl GenericClient,
    resource: &Resource,
) -> Result<()> {
    refuse_during_move(db, resource).await?;
    for (app, _) in store::resources::users(db, &resource.external_id).await? {
        let app = store::apps::find(db, app.as_str()).await?;
        if app.is_system() {
            return Err(Error::invalid(format!(
                "cannot replace the data of this resource: {} uses it and is part of the platform",
                app.name
            )));
        }
    }
    Ok(())
}

/// Refuses to take a resource from a system app, unless it is a database that the app's release does not refer to.
pub(crate) async fn check_resource_unlink(
    db: &impl GenericClient,
    resource: &Resource,
    app: &AppId,
) -> Result<()> {
    let app = store::apps::find(db, app.as_str()).await?;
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
    let env = store::releases::find_any(db, release.as_str()).await?.env;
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
    let app = store::apps::find(db, app.as_str()).await?;
    let (Some(_), Some(release)) = (required_types(&app), &app.release) else { return Ok(()) };
    let release = store::releases::find_any(db, release.as_str()).await?;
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
    let Some(app) = store::volumes::app_using(db, id).await? else { return Ok(()) };
    let app = store::apps::find(db, &app).await?;
    required_types(&app).map_or(Ok(()), |_| Err(volume_in_use(&app, id.as_str())))
}

fn volume_in_use(app: &App, volume: &str) -> Error {
    Error::invalid(format!(
        "cannot remove the volume {volume}: {} uses it and is part of the platform. To remove its host, run \
         `flynn-host drain` and `flynn-host forget`",
        app.name
    ))
}

/// Fails while a resource is being moved, because a change of the source would be lost.
pub(crate) async fn refuse_during_move(db: &impl GenericClient, resource: &Resource) -> Result<()> {
    let id = store::rows::texts(resource.id.as_slice());
    match store::operations::latest_of(db, &id).await? {
        Some(it) if it.kind == OperationKind::Move && it.status == OperationStatus::Running => {
            let text = "a database is being moved: try again when `flynn resource operations` shows that it has finished";
            Err(ApiError::conflict(text).into())
        }
        Some(_) | None => Ok(()),
    }
}
