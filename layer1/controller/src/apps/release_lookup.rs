//! Finds the releases that an app may use. It is separate from `releases`, because jobs, volumes and formations need it.

use controller_api::{App, Release};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// The app's current release, or an empty one.
pub(crate) async fn current_or_empty(db: &impl GenericClient, app: &App) -> Result<Release> {
    match &app.release {
        Some(id) => store::releases::find_any(db, id.as_str()).await,
        None => Ok(Release::default()),
    }
}

/// The release that a request below an app refers to, by number or ID. Only cluster admins can name another app's.
pub(crate) async fn find_for(
    db: &impl GenericClient,
    caller: &Caller,
    app: &AppId,
    reference: &str,
) -> Result<Release> {
    let release = store::releases::find_in(db, app, reference).await?;
    if caller.is_cluster_admin()
        || belongs_to(&release, &store::apps::find(db, app.as_str()).await?)
    {
        return Ok(release);
    }
    Err(Error::NotFound)
}

/// Whether it is one of the app's releases, or another app's that a cluster admin has made its current one.
pub(crate) fn belongs_to(release: &Release, app: &App) -> bool {
    release.app_id == app.id || release.id == app.release
}

/// Whether the app runs database servers. Their image has the client programs, which any app may run.
pub(crate) fn has_console_image(app: &App) -> bool {
    app.database_process().is_some() || (app.is_system() && app.name == "postgres")
}

/// What other apps get of a release with a console image.
pub(crate) fn image_only(release: Release) -> Release {
    let Release { id, app_id, artifacts, .. } = release;
    Release { id, app_id, artifacts, ..Release::default() }
}

/// Replaces a release number in the member `release` of a body with the release's ID.
pub(crate) async fn resolve_member(
    controller: &Controller,
    app: &str,
    body: &mut Value,
) -> Result<()> {
    if let Some(Value::String(reference)) = body.get_mut("release")
        && controller_api::parse_release_number(reference).is_some()
    {
        let client = controller.client().await?;
        let app = store::apps::find_id(&client, app).await?;
        *reference = store::releases::resolve(&client, &app, reference).await?;
    }
    Ok(())
}
